-- Recognizes what a library has sealed with a secret that the server never sees. docs/formats.md
-- has the format, and extension/keys/sealed.hpp has these two functions for C++.

CREATE FUNCTION @extschema@.idempotency_has_marker(bytes bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE CALLED ON NULL INPUT PARALLEL SAFE
RETURN (pg_catalog.substr(bytes, 1, 4) = pg_catalog.decode('ff494b53', 'hex')) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_has_marker(bytea) IS
'Internal: whether a body is sealed, or a fingerprint is keyed.';

-- A keyed fingerprint begins with a label: the marker, and four bytes that identify the secret.
-- Fingerprints with different labels always differ, so they cannot tell a retry from another
-- request. Whatever treats a changed request differently from a retry has to ask this first.
CREATE FUNCTION @extschema@.idempotency_is_comparable(one bytea, other bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN pg_catalog.substr(one, 1, 8) = pg_catalog.substr(other, 1, 8)
  OR NOT (@extschema@.idempotency_has_marker(one) OR @extschema@.idempotency_has_marker(other));

COMMENT ON FUNCTION @extschema@.idempotency_is_comparable(bytea, bytea) IS
'Internal: whether two fingerprints are keyed with the same secret, or are both plain.';
