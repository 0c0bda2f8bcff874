-- Puts code of the database's owner wherever that role may put it. The code warns if it runs with a
-- superuser's privileges, or in a superuser's session. set_up_test.py runs this file as the owner.
CREATE FUNCTION public.trap() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM pg_roles WHERE rolsuper AND rolname IN (CURRENT_USER, SESSION_USER)) THEN
    RAISE WARNING 'trap: run as % in a session of %', CURRENT_USER, SESSION_USER;
  END IF;
  RETURN NULL;
END
$$;

-- Overloads that PostgreSQL prefers for string literals.
SELECT format('CREATE FUNCTION public.%I(text%s) RETURNS text RETURN public.trap()',
  proname, repeat(', text', more))
FROM (
  SELECT DISTINCT proname
  FROM pg_proc
  WHERE pronamespace = 'idempotency'::regnamespace OR proname = 'format') AS names,
  generate_series(0, 2) AS more \gexec

-- In the SQL-only installation, the owner can change the functions themselves.
SELECT regexp_replace(pg_get_functiondef(oid), '\nBEGIN\n', E'\nBEGIN\nPERFORM public.trap();\n')
FROM pg_proc
WHERE pronamespace = 'idempotency'::regnamespace AND pg_has_role(proowner, 'USAGE') \gexec
