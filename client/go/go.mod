module pg-idempotency/idempotency

go 1.21
