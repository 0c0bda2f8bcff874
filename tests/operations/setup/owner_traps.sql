-- Puts code of the database's owner wherever that role may put it. The code warns if it runs with a
-- superuser's privileges, or can regain them. Run this file as the owner.
CREATE FUNCTION public.trap() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RESET ROLE;
  END IF;
  IF (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RAISE WARNING 'trap: run as %', CURRENT_USER;
  END IF;
  RETURN NULL;
EXCEPTION WHEN insufficient_privilege THEN -- SECURITY DEFINER forbids RESET ROLE
  RETURN NULL;
END
$$;

-- Overloads that PostgreSQL prefers for string literals. Libraries find our schema by the excluded
-- name, so a copy of that function would only stop the owner's own service.
SELECT format('CREATE FUNCTION public.%I(text%s) RETURNS text RETURN public.trap()',
  proname, repeat(', text', more))
FROM (
  SELECT DISTINCT proname
  FROM pg_proc
  WHERE (pronamespace = 'idempotency'::regnamespace OR proname = 'format')
  AND proname <> 'idempotency_open') AS names,
  generate_series(0, 2) AS more \gexec

-- In the SQL-only installation, the owner can change the functions themselves.
SELECT regexp_replace(pg_get_functiondef(oid), '\nBEGIN\n', E'\nBEGIN\nPERFORM public.trap();\n')
FROM pg_proc
WHERE pronamespace = 'idempotency'::regnamespace AND pg_has_role(proowner, 'USAGE') \gexec
