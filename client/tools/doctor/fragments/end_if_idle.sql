-- What to do about the session a of pg_stat_activity.
CASE
    WHEN a.state LIKE 'idle in transaction%' THEN
      '-- Let its program end the transaction. If that program is stuck, '
      'pg_terminate_backend ends the session and undoes its work.'
    WHEN a.state IS NULL AND current_setting('is_superuser') = 'on' THEN  -- who looks as the owner
      format('SELECT state, query FROM pg_stat_activity WHERE pid = %s;', a.pid)
    WHEN a.state IS NULL THEN format('GRANT pg_monitor TO %I;', CURRENT_USER)
    ELSE '-- This session is working. Wait until it ends.' END
