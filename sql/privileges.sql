-- Says who may call each routine, in both installations. It leaves alone the routines whose oids
-- are in the setting idempotency_migrate.keep_privileges.
--
-- idempotency_install grants the restricted routines to our roles. Every role may call the others.
-- Most of those run with their caller's privileges, so the caller still needs access to our tables.
-- The few that run as the owner ask for something else: idempotency_mark, for example, needs the id
-- of the attempt, because a handler can change its role. The GRANT is explicit because default
-- privileges may withhold EXECUTE from PUBLIC.
DO $$
DECLARE
  restricted name[] := '{
    idempotency_add_own_principal,
    idempotency_begin,
    idempotency_begin_request,
    idempotency_cleanup,
    idempotency_complete,
    idempotency_delete_expired,
    idempotency_end_request,
    idempotency_fingerprint,
    idempotency_key,
    idempotency_lookup,
    idempotency_open_cases,
    idempotency_resolve,
    idempotency_save_final,
    idempotency_schedule_cleanup,
    idempotency_stats,
    idempotency_stored_secrets}';
  routine record;
BEGIN
  FOR routine IN
    SELECT oid::regprocedure AS signature, proname = ANY (restricted) AS is_restricted
    FROM pg_proc
    WHERE pronamespace = '@extschema@'::regnamespace
    AND starts_with(proname, 'idempotency_')
    AND oid <> ALL (current_setting('idempotency_migrate.keep_privileges')::oid[])
  LOOP
    IF routine.is_restricted THEN
      EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', routine.signature);
    ELSE
      EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', routine.signature);
    END IF;
  END LOOP;
END
$$;
