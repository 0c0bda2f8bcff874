-- Decides whether all writes of a transaction went to the tables in the setting bookkeeping_tables.
-- Such a transaction counts as a read, so idempotency_mark does not mark its key. The extension and
-- the SQL-only installation share this file.
--
-- A write keeps its lock on the table until the commit, or until its savepoint is rolled back, even
-- if a trigger, a rule or a foreign key has made the write. So the locks name each table that was
-- written. They can name more tables, as after an UPDATE of no rows, which at worst causes a
-- needless mark.

-- path is the caller's search path, so that a table's name means what it means to the application.
CREATE FUNCTION @extschema@.idempotency_wrote_only(
  tables text, path name[] DEFAULT pg_catalog.current_schemas(false))
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  first_user_object CONSTANT oid := 16384;
  listed oid[];
  has_only_listed_locks boolean;
BEGIN
  IF to_regclass('pg_catalog.pg_dist_object') IS NOT NULL THEN
    RETURN false; -- a write on a Citus worker takes its locks on that worker
  END IF;

  -- We look up the listed tables in the catalogs by hand, because to_regclass would raise an error
  -- for a schema that the role of the handler cannot use.
  listed := ARRAY(
    SELECT (
      SELECT c.oid
      FROM unnest(CASE cardinality(parts) WHEN 1 THEN path ELSE parts[1:1] END)
        WITH ORDINALITY AS candidate (schema, place)
      JOIN pg_namespace AS n ON n.nspname = candidate.schema
      JOIN pg_class AS c ON c.relnamespace = n.oid AND c.relname = parts[cardinality(parts)]
      ORDER BY candidate.place
      LIMIT 1)
    FROM string_to_table(tables, ',') AS entry, CAST(parse_ident(entry) AS name[]) AS parts);

  -- Locks on indexes, TOAST tables, sequences and views are ignored, because a write that stores a
  -- row also locks the table itself.
  SELECT bool_and(
    l.mode = 'RowExclusiveLock'
    AND listed && (l.relation || ARRAY(SELECT pg_partition_ancestors(l.relation)::oid)))
  INTO has_only_listed_locks
  FROM pg_locks AS l
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation'
  AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')
  AND (l.mode = 'RowExclusiveLock' AND (
    SELECT relkind IN ('i', 'I', 't', 'S', 'v') FROM pg_class WHERE oid = l.relation)) IS NOT TRUE;
  IF has_only_listed_locks IS NOT TRUE THEN
    RETURN false;
  END IF;

  -- The transaction may also have written to a system catalog, as GRANT does. Such a write keeps no
  -- lock, so we look for it in the row counters, pg_stat_get_xact_tuples_*. They can include the
  -- session's transactions of the last seconds, which at worst causes a needless mark.
  RETURN current_setting('track_counts')::boolean AND NOT EXISTS (
    SELECT FROM pg_class
    WHERE oid < first_user_object AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_wrote_only(text, name[]) IS
'Internal: whether this transaction has written to some of these tables, and to nothing else.';
