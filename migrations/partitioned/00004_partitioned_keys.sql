-- Opt-in: idempotency_keys partitioned by the time in its keys, so that expired keys go with a partition instead of row by row. The rows stay
-- where they are: the table becomes the first partition, for keys up to the end of tomorrow (UTC). Run it as the role that has installed. From
-- then on idempotency_cleanup adds partitions, so call it at least once a day. The new table gets the grants and the policies of the old one.
-- Triggers and indexes of your own must be created again.

-- +goose Up
-- +goose StatementBegin
DO $$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') THEN
    RAISE feature_not_supported USING MESSAGE = 'only the extension maintains partitions', HINT = 'Run migrations/migrate extension first.';
  ELSIF pg_catalog.to_regproc('idempotency_install_copy_access') IS NULL THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the extension pg_idempotency needs an update', HINT = 'Run migrations/migrate up first.';
  END IF;
END
$$;
-- +goose StatementEnd

LOCK TABLE idempotency_keys IN ACCESS EXCLUSIVE MODE;

ALTER TABLE idempotency_keys RENAME TO idempotency_keys_first;
ALTER INDEX idempotency_keys_pkey RENAME TO idempotency_keys_first_pkey;
ALTER INDEX idempotency_keys_expires_at_idx RENAME TO idempotency_keys_first_expires_at_idx;

CREATE TABLE idempotency_keys (
  principal_id    uuid        NOT NULL CONSTRAINT idempotency_keys_principal_id_fkey REFERENCES principals (id) ON DELETE CASCADE,
  key             uuid        NOT NULL,
  action          text        NOT NULL,
  request_sha256  bytea       NOT NULL,
  state           text        NOT NULL DEFAULT 'in_progress' CONSTRAINT idempotency_keys_state_check CHECK (state IN ('in_progress', 'completed')),
  response_status smallint,
  response_body   jsonb,
  resource_id     uuid,
  created_at      timestamptz NOT NULL DEFAULT now(),
  expires_at      timestamptz NOT NULL,
  PRIMARY KEY (principal_id, key)
) PARTITION BY RANGE (key);

CREATE INDEX ON idempotency_keys (expires_at);

COMMENT ON TABLE idempotency_keys IS 'Idempotency keys with the final response to each request. Written by the functions of pg_idempotency.';

-- +goose StatementBegin
DO $$
BEGIN
  ALTER TABLE idempotency_keys ALTER response_body SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
  NULL;
END
$$;
-- +goose StatementEnd

-- Keys with odd clocks. The end of the first partition is the least key of a time: 48 bits of milliseconds, then zeros.
CREATE TABLE idempotency_keys_default PARTITION OF idempotency_keys DEFAULT;

-- +goose StatementBegin
DO $$
DECLARE
  midnight timestamptz := (date_trunc('day', now() AT TIME ZONE 'UTC') + interval '2 days') AT TIME ZONE 'UTC';
  until    uuid        := rpad(lpad(to_hex((extract(epoch FROM midnight) * 1000::numeric)::bigint), 12, '0'), 32, '0');
BEGIN
  WITH moved AS (DELETE FROM idempotency_keys_first WHERE key >= until RETURNING *)
  INSERT INTO idempotency_keys_default SELECT * FROM moved;
  EXECUTE pg_catalog.format('ALTER TABLE idempotency_keys ATTACH PARTITION idempotency_keys_first FOR VALUES FROM (MINVALUE) TO (%L)', until);
END
$$;
-- +goose StatementEnd

SELECT idempotency_install_copy_access('idempotency_keys_first'::regclass, 'idempotency_keys'::regclass);
SELECT idempotency_install();

-- +goose Down
ALTER TABLE idempotency_keys RENAME TO idempotency_keys_partitioned;
ALTER INDEX idempotency_keys_pkey RENAME TO idempotency_keys_partitioned_pkey;
ALTER INDEX idempotency_keys_expires_at_idx RENAME TO idempotency_keys_partitioned_expires_at_idx;

CREATE TABLE idempotency_keys (
  principal_id    uuid        NOT NULL CONSTRAINT idempotency_keys_principal_id_fkey REFERENCES principals (id) ON DELETE CASCADE,
  key             uuid        NOT NULL,
  action          text        NOT NULL,
  request_sha256  bytea       NOT NULL,
  state           text        NOT NULL DEFAULT 'in_progress' CONSTRAINT idempotency_keys_state_check CHECK (state IN ('in_progress', 'completed')),
  response_status smallint,
  response_body   jsonb,
  resource_id     uuid,
  created_at      timestamptz NOT NULL DEFAULT now(),
  expires_at      timestamptz NOT NULL,
  PRIMARY KEY (principal_id, key)
);

INSERT INTO idempotency_keys SELECT * FROM idempotency_keys_partitioned;
SELECT idempotency_install_copy_access('idempotency_keys_partitioned'::regclass, 'idempotency_keys'::regclass);
DROP TABLE idempotency_keys_partitioned;

CREATE INDEX ON idempotency_keys (expires_at);

COMMENT ON TABLE idempotency_keys IS 'Idempotency keys with the final response to each request. Written by the functions of pg_idempotency.';
