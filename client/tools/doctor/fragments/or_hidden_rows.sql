-- For a check that reads rows.
UNION ALL
SELECT 'unknown', format('row-level security hides rows of %s from %I', name, CURRENT_USER),
  format('CREATE POLICY %I ON %s FOR SELECT TO %I USING (true);', CURRENT_USER || '_sees_all', name,
    CURRENT_USER)
FROM key_table WHERE hidden
