-- The key store. The table is not a member of the extension, so that dumps carry it like any other table.

-- +goose Up
CREATE TABLE idempotency_keys (
  principal_id    uuid        NOT NULL REFERENCES principals (id) ON DELETE CASCADE,
  key             uuid        NOT NULL,
  action          text        NOT NULL,
  request_sha256  bytea       NOT NULL,
  state           text        NOT NULL DEFAULT 'in_progress' CHECK (state IN ('in_progress', 'completed')),
  response_status smallint,
  response_body   jsonb,
  resource_id     uuid,
  created_at      timestamptz NOT NULL DEFAULT now(),
  expires_at      timestamptz NOT NULL,
  PRIMARY KEY (principal_id, key)
);

CREATE INDEX ON idempotency_keys (expires_at);

-- Long responses take less time with lz4 than with PostgreSQL's own compression. Some servers are built without it.
-- +goose StatementBegin
DO $$
BEGIN
  ALTER TABLE idempotency_keys ALTER response_body SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
  NULL;
END
$$;
-- +goose StatementEnd

COMMENT ON TABLE idempotency_keys IS 'Idempotency keys with the final response to each request. Written by the functions of pg_idempotency.';

-- Default privileges are meant for the application's tables, and would open the stored responses to other roles.
-- +goose StatementBegin
DO $$
DECLARE
  held record;
BEGIN
  FOR held IN
    SELECT DISTINCT oid::regclass AS relation, coalesce(nullif(grantee, 0::oid)::regrole::text, 'PUBLIC') AS role
    FROM pg_catalog.pg_class, pg_catalog.aclexplode(relacl)
    WHERE grantee <> relowner
    AND (oid = 'idempotency_keys'::regclass::oid
      OR oid = 'principals'::regclass::oid AND pg_catalog.obj_description(oid, 'pg_class') LIKE 'Who sends requests; idempotency keys %')
  LOOP
    EXECUTE pg_catalog.format('REVOKE ALL ON %s FROM %s', held.relation, held.role);
  END LOOP;
END
$$;
-- +goose StatementEnd

-- +goose Down
DROP TABLE idempotency_keys;
