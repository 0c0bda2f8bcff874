-- Says which server, database and role this is.
SELECT 'ok',
  format('PostgreSQL %s, database %I, role %I%s', current_setting('server_version'),
    current_database(), CURRENT_USER,
  CASE WHEN pg_is_in_recovery() THEN '; a standby, on which idempotency_begin raises 25006' END), ''
