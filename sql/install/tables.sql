-- Creates our tables. They are not members of the extension, so that dumps include their rows.

-- Default privileges are meant for the application's tables. On ours, they would let an analyst
-- read the responses, or let another role add a trigger.
CREATE FUNCTION @extschema@.idempotency_install_revoke(new_table regclass)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
BEGIN
  FOR role IN
    SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')
    FROM pg_class, aclexplode(relacl)
    WHERE oid = new_table AND grantee <> relowner
  LOOP
    EXECUTE format('REVOKE ALL ON %s FROM %s', new_table, role);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_revoke(regclass) IS
'Internal: revokes what default privileges have granted on a new table.';

CREATE FUNCTION @extschema@.idempotency_install_tables(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys text := home || '.idempotency_keys';
  principals text := home || '.principals';
  add_constraint text := format(
    'ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency CHECK (true) NOT VALID', principals);
  revoke_defaults text := format('SELECT %s.idempotency_install_revoke($1)', home);
  create_keys text;
  readers text;
  missing text;
BEGIN
  -- Migration 00001 marks the table principals as ours with a COMMENT ON TABLE. We add the
  -- constraint made_by_pg_idempotency as a second sign, because a constraint survives a changed
  -- comment and a dump without comments.
  IF obj_description(to_regclass(principals), 'pg_class')
      LIKE 'Who sends requests; idempotency keys %'
    AND NOT EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = to_regclass(principals) AND conname = 'made_by_pg_idempotency')
  THEN
    BEGIN
      EXECUTE add_constraint;
      RETURN NEXT 'added the constraint made_by_pg_idempotency to ' || principals;
    EXCEPTION WHEN insufficient_privilege THEN
      NULL; -- the COMMENT ON TABLE of principals still shows that we have created the table
    END;
  END IF;

  IF to_regclass(keys) IS NOT NULL THEN
    SELECT string_agg(name, ', ') INTO missing
    FROM unnest('{principal_id, key, action, request_sha256, state, response_status, response_body,
      resource_id, created_at, expires_at}'::name[]) AS name
    WHERE name NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = keys::regclass);
    IF missing IS NOT NULL THEN
      RAISE SQLSTATE 'IK005' USING
        MESSAGE = 'table idempotency_keys has an unexpected definition',
        DETAIL = format('%s lacks these columns: %s.', keys, missing),
        HINT = 'If the table belongs to your application, install pg_idempotency in a schema of '
          'its own, which you choose with --schema. If you have created the extension, drop it '
          'first.';
    END IF;
    RETURN;
  END IF;

  -- The tables get the same comments as in migrations 00001 and 00002, because our SQL recognizes
  -- its own tables by those comments.
  IF to_regclass(principals) IS NULL THEN
    EXECUTE format('CREATE TABLE %s (id uuid PRIMARY KEY)', principals);
    EXECUTE format('COMMENT ON TABLE %s IS %L', principals,
      'Who sends requests; idempotency keys are valid per principal.');
    EXECUTE add_constraint;
    EXECUTE revoke_defaults USING principals::regclass;
    RETURN NEXT 'created the table ' || principals;
  END IF;

  create_keys := $table$
    CREATE TABLE %s (
      principal_id    uuid        NOT NULL %s,
      key             uuid        NOT NULL,
      action          text        NOT NULL,
      request_sha256  bytea       NOT NULL,
      state           text        NOT NULL DEFAULT 'in_progress'
                                  CHECK (state IN ('in_progress', 'completed')),
      response_status smallint,
      response_body   jsonb,
      resource_id     uuid,
      created_at      timestamptz NOT NULL DEFAULT now(),
      expires_at      timestamptz NOT NULL,
      PRIMARY KEY (principal_id, key)
    )$table$;
  -- We simply try the foreign key, because PostgreSQL knows best whether the application's table
  -- principals fits. The foreign key is part of CREATE TABLE, because adding it later would read
  -- principals, and so run code of that table's owner with our privileges.
  BEGIN
    EXECUTE format(create_keys, keys, format('REFERENCES %s (id) ON DELETE CASCADE', principals));
  EXCEPTION WHEN undefined_column OR datatype_mismatch OR invalid_foreign_key OR wrong_object_type
  THEN
    EXECUTE format(create_keys, keys, '');
    RAISE WARNING '% has no foreign key to %, so it accepts every principal', keys, principals
      USING DETAIL = 'The table of your application has no unique column id of the type uuid.',
      HINT = 'In a schema of its own, pg_idempotency has its own table of principals.';
  END;
  SELECT string_agg(coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), ', ') INTO readers
  FROM pg_class, aclexplode(relacl)
  WHERE oid = keys::regclass AND privilege_type = 'SELECT' AND grantee <> relowner;
  EXECUTE revoke_defaults USING keys::regclass;
  EXECUTE format('CREATE INDEX ON %s (expires_at)', keys);
  EXECUTE format('COMMENT ON TABLE %s IS %L', keys,
    'Idempotency keys with the final response to each request. '
    'Written by the functions of pg_idempotency.');
  RETURN NEXT 'created the table ' || keys;

  BEGIN
    EXECUTE format('ALTER TABLE %s ALTER response_body SET COMPRESSION lz4', keys);
  EXCEPTION WHEN feature_not_supported THEN
    NULL; -- this server is built without lz4
  END;

  IF readers IS NOT NULL THEN
    RAISE WARNING 'default privileges do not let % read the stored responses', readers USING
      DETAIL = 'pg_dump fails for a role that cannot read every table.',
      HINT = format('If such a role makes your backups, run: GRANT SELECT ON %s, %s TO ROLE;',
        principals, keys);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_tables(regnamespace) IS
'Internal: creates the tables that are missing.';
