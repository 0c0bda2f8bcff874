-- Drops the roles that setup has created, unless the server has begun to use them. Runs last.
DO $$
DECLARE
  created regrole;
BEGIN
  FOR created IN SELECT name::regrole FROM created_roles LOOP
    CONTINUE WHEN EXISTS (SELECT FROM pg_auth_members WHERE roleid = created);
    CONTINUE WHEN EXISTS (
      SELECT FROM pg_shdepend
      WHERE refobjid = created
        AND dbid <> (SELECT oid FROM pg_database WHERE datname = current_database()));
    EXECUTE format('REASSIGN OWNED BY %s TO CURRENT_USER', created);
    EXECUTE format('DROP OWNED BY %s', created);
    EXECUTE format('DROP ROLE %s', created);
  END LOOP;
END
$$;
