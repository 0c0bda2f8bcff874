-- Compares fingerprints. That of a body with long numbers is the first half of the hash in which
-- they are rounded, a marker, and the end of a hash that has all their digits. Before format 6 such
-- a request stored the rounded hash, so we accept that hash too. A plain row also has the marker
-- for a wide number, where a library that seals sends the hash without it. docs/formats.md has the
-- format, and client/core/long_numbers.cpp has this function for C++.

CREATE FUNCTION @extschema@.idempotency_is_same_request(stored bytea, given bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE CALLED ON NULL INPUT PARALLEL SAFE
RETURN stored = given
  OR pg_catalog.substr(given, 17, 4) = pg_catalog.decode('ff494b4e', 'hex')
  AND pg_catalog.substr(stored, 17, 4) <> pg_catalog.decode('ff494b4e', 'hex')
  AND pg_catalog.substr(stored, 1, 16) = pg_catalog.substr(given, 1, 16)
  OR stored = pg_catalog.overlay(given, pg_catalog.decode('ff494b4e', 'hex'), 17);

COMMENT ON FUNCTION @extschema@.idempotency_is_same_request(bytea, bytea) IS
'Internal: whether a request with the second fingerprint is a retry of one with the first.';
