-- The functions of the extension, and a safe owner for the tables. Then give your service access: SELECT idempotency_grant('ROLE');
-- On a server without the extension, run `migrate portable` in place of this migration.

-- +goose Up
CREATE EXTENSION IF NOT EXISTS pg_idempotency;
SELECT idempotency_install();

-- +goose Down
DROP EXTENSION IF EXISTS pg_idempotency;
