-- Settings that are stored for this database and for roles.
stored AS (
  SELECT s.setdatabase, s.setrole, r.rolname, split_part(c, '=', 1) AS name,
    substr(c, strpos(c, '=') + 1) AS value,
    format(
      CASE WHEN s.setrole = 0 AND s.setdatabase = 0 THEN 'ROLE ALL'
        WHEN s.setrole = 0 THEN 'DATABASE %2$I'
      WHEN s.setdatabase = 0 THEN 'ROLE %1$I' ELSE 'ROLE %1$I IN DATABASE %2$I' END, r.rolname,
      current_database()) AS scope
  FROM pg_db_role_setting AS s
  CROSS JOIN unnest(s.setconfig) AS c
  LEFT JOIN pg_roles AS r ON r.oid = s.setrole
  WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
)
