module pg-idempotency/idempotency

go 1.27.0
