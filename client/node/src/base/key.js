'use strict';
// Converts the user id and the key of a request to the values that PostgreSQL gets, and derives
// keys from other values.
const { isUtf8 } = require('node:buffer');
const { createHash } = require('node:crypto');

const NIL = '00000000-0000-0000-0000-000000000000';

/**
 * @param {unknown} value
 * @returns {value is string}
 */
const isUuid = (value) =>
  typeof value === 'string' && /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(value);

/**
 * The same as idempotency_key in SQL.
 * @param {string[]} parts
 */
function derivedKey(...parts) {
  const joined = parts.map((part) => `${Buffer.byteLength(part)}:${part}`).join('');
  const hash = createHash('sha256').update(joined).digest().subarray(0, 16);
  hash[6] = (hash[6] & 0x0f) | 0x80; // version 8 (RFC 9562 section 5.8)
  hash[8] = (hash[8] & 0x3f) | 0x80;
  return hash.toString('hex').replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/**
 * Whether the text of an id tells its user from others.
 * @param {unknown} id
 */
function hasOwnText(id) {
  if (typeof id === 'string') return !/^\[object \w+\]$/.test(id); // as from String(req.user)
  if (typeof id === 'bigint') return true;
  if (typeof id === 'number') return Number.isFinite(id);
  if (typeof id !== 'object' || typeof id?.toString !== 'function') return false;
  if (Buffer.isBuffer(id)) return isUtf8(id); // all other bytes become the same character
  return !/\[object \w+\]/.test(String(id));
}

/**
 * The id of a user or a tenant as a text that the server takes, or nothing if there is none.
 * @param {unknown} id
 * @param {'principal' | 'guest' | 'tenant'} option that has returned it
 */
function textOfId(id, option) {
  if (id === undefined || id === null || id === false) return undefined;
  if (!hasOwnText(id)) {
    const owner = option === 'principal' ? 'user' : option;
    throw new TypeError(
      `pg-idempotency: ${option}() returned a value whose text is the same for ` +
        `different ${owner}s. ` +
        `Return the id of the ${owner}, such as req.${owner}.id.`,
    );
  }
  const text = String(id);
  // All visitors would be one user, and get each other's responses. An empty tenant only names a
  // space of keys.
  if (text === '' && option !== 'tenant') return undefined;
  const isRefusedByServer = text === '' || text.includes('\0') || /\p{Surrogate}/u.test(text);
  return isRefusedByServer ? principalOf(text) : text;
}

/**
 * The id of a visitor can be a credential, so the server gets its hash.
 * @param {unknown} id
 */
function guestOf(id) {
  const text = textOfId(id, 'guest');
  return text && createHash('sha256').update(text).digest('hex');
}

/** @param {string} [tenant] */
function principalOfGuests(tenant) {
  return tenant === undefined ? derivedKey('guests') : derivedKey('guests', tenant);
}

/**
 * The principal as the server makes it.
 * @param {string} user
 * @param {string} [tenant]
 */
function principalOf(user, tenant) {
  const id = isUuid(user) ? user.toLowerCase() : user;
  if (tenant !== undefined) return derivedKey('user', tenant, id);
  return isUuid(user) ? id : derivedKey('user', id);
}

const LONGEST_HEADER = 1024;

/**
 * JSON in PostgreSQL has no NUL, and a key that is far too long need not get there whole. The
 * server refuses the result as it would the original.
 * @param {unknown} key
 */
const passable = (key) =>
  typeof key === 'string'
    ? key.slice(0, LONGEST_HEADER + 1).replace(/\0|\P{ASCII}/gu, '\ufffd')
    : '\ufffd';

module.exports = {
  NIL,
  derivedKey,
  guestOf,
  isUuid,
  passable,
  principalOf,
  principalOfGuests,
  textOfId,
};
