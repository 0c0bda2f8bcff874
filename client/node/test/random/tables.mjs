// The tables to which random handlers write, and the queries that read or take their rows.

export const tablesWith = (constraint) => `SET client_min_messages = warning;
  CREATE UNLOGGED TABLE rows (name text, id integer UNIQUE, parent integer ${constraint},
    author text DEFAULT current_user, flag text DEFAULT nullif(current_setting('app.flag', true), ''));
  CREATE SCHEMA other;
  CREATE UNLOGGED TABLE other.rows (LIKE public.rows INCLUDING DEFAULTS);
  GRANT USAGE ON SCHEMA other TO PUBLIC;
  GRANT ALL ON rows, other.rows TO PUBLIC`;

const ROWS = `SELECT coalesce(array_agg(row ORDER BY row), '{}') AS rows FROM (
  SELECT concat_ws(' ', name, 'public', author, flag) FROM one UNION ALL
  SELECT concat_ws(' ', name, 'other', author, flag) FROM two) AS all_rows (row)`;
export const READ = {
  name: 'read',
  text: `WITH one AS (TABLE public.rows), two AS (TABLE other.rows) ${ROWS}`,
};
export const TAKE = {
  name: 'take',
  text: `WITH one AS (DELETE FROM public.rows RETURNING *), two AS (DELETE FROM other.rows RETURNING *) ${ROWS}`,
};
