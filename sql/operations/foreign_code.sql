-- A trigger runs with the privileges of the role that writes. Operators often are superusers, and
-- GRANT ALL lets any role add a trigger. So each function for operators calls this one first.
CREATE FUNCTION @extschema@.idempotency_refuse_foreign_code(home regnamespace)
RETURNS void
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := to_regclass(home || '.idempotency_keys');
  code record;
BEGIN
  IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RETURN;
  END IF;
  -- A default, a constraint or an index can call a function too. No policy applies to a superuser.
  SELECT pg_describe_object(part.classid, part.objid, 0) AS part,
    p.oid::regprocedure AS routine, proowner::regrole AS owner
  INTO code
  FROM pg_depend AS part
  JOIN pg_depend AS called USING (classid, objid)
  JOIN pg_proc AS p ON (p.tableoid, p.oid) = (called.refclassid, called.refobjid)
  JOIN pg_roles AS r ON r.oid = proowner
  WHERE part.refclassid = 'pg_class'::regclass AND part.deptype = 'a'
  AND part.refobjid = ANY (ARRAY(
    SELECT unnest(ARRAY[keys, to_regclass(home || '.idempotency_settings')])::oid
    UNION ALL
    SELECT relid FROM pg_partition_tree(keys)
    UNION ALL
    SELECT conrelid FROM pg_constraint
    WHERE conname = 'made_by_pg_idempotency' AND connamespace = home))
  AND part.classid <> 'pg_policy'::regclass AND NOT prosecdef AND NOT rolsuper
  LIMIT 1;
  IF FOUND THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('this would run code of the role %s as a superuser', code.owner),
      DETAIL = format('The %s calls %s.', code.part, code.routine),
      HINT = 'Log in as the owner of the database instead. Or drop that object, or make its '
        'function SECURITY DEFINER.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_refuse_foreign_code(regnamespace) IS
'Internal: stops a superuser whose write to our tables would run a function of another role.';
