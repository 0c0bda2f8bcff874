-- The tables of random_handlers.py.
\set ON_ERROR_STOP on
CREATE ROLE clerk ROLE service; -- it has no privileges on the keys
CREATE SCHEMA law;

CREATE TABLE law.notes (
  name text PRIMARY KEY,
  author text DEFAULT current_user,
  path text DEFAULT current_setting('search_path')
);
CREATE TABLE law.children (parent text REFERENCES law.notes DEFERRABLE INITIALLY DEFERRED);

-- Fails in the service unless its session holds an advisory lock.
CREATE FUNCTION law.require_lock() RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  ASSERT current_setting('application_name') = 'plain'
    OR EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid());
END $$;

GRANT USAGE ON SCHEMA law TO PUBLIC;
GRANT ALL ON law.notes, law.children TO PUBLIC;
