-- Step 3 of setup, in the application's database: lets the restricted role run the cleanup.
DO $$
BEGIN
  EXECUTE format('SELECT %s.idempotency_grant($1, $2)', current_setting('idempotency_migrate.home'))
  USING quote_ident(current_setting('idempotency_migrate.cleaner'))::regrole, 'worker'::text;
END
$$;
