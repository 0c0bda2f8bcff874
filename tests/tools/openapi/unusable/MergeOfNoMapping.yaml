openapi: 3.1.0
x-keys: &keys [Idempotency-Key]
paths:
  <<: *keys
