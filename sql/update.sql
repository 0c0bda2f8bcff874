-- From version 1.11 to 2.0. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build adds each CREATE and COMMENT that has changed. Only a DROP, and the privileges of a new
-- function, are written by hand: before and after the changes.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

-- @changes@
