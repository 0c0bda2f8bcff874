-- Runs a check with the privileges of this function's owner. SET ROLE would not do, because the
-- code that it calls could undo that.
CREATE FUNCTION pg_temp.as_owner(before text, statement text, first text, second text)
RETURNS TABLE (status text, finding text, remedy text) LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  EXECUTE before;
  RETURN QUERY EXECUTE statement USING first, second;
END $$
