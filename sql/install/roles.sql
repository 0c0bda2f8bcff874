-- Creates our two group roles.

CREATE FUNCTION @extschema@.idempotency_install_roles()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
BEGIN
  FOREACH role IN ARRAY ARRAY['idempotency_app', 'idempotency_worker'] LOOP
    CONTINUE WHEN to_regrole(role) IS NOT NULL;
    BEGIN
      EXECUTE format('CREATE ROLE %I NOLOGIN', role);
      RETURN NEXT 'created the role ' || role;
    EXCEPTION
      WHEN duplicate_object OR unique_violation THEN
        NULL; -- roles belong to the cluster, and another database was faster
      WHEN insufficient_privilege THEN
        RAISE WARNING 'the role % does not exist, and you may not create it', role
          USING DETAIL = 'Only the owner of the table can use the functions.',
          HINT = 'If another role needs them, let an administrator create our roles, and then '
            'install again. See docs/setup.md#without-the-extension.';
    END;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_roles() IS
'Internal: creates the roles that are missing.';
