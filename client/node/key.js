'use strict';
// Keys that are made from other values, as idempotency_key does it in SQL.
const { isUtf8 } = require('node:buffer');
const { createHash, randomUUID } = require('node:crypto');

const NIL = '00000000-0000-0000-0000-000000000000';

const isUuid = (value) => /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(value);

function derivedKey(...parts) {
  const joined = parts.map((part) => `${Buffer.byteLength(part)}:${part}`).join('');
  const hash = createHash('sha256').update(joined).digest().subarray(0, 16);
  hash[6] = (hash[6] & 0x0f) | 0x80; // version 8 (RFC 9562 section 5.8)
  hash[8] = (hash[8] & 0x3f) | 0x80;
  return hash.toString('hex').replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

const principals = new Map(); // those that were derived of late

/** Whether the text of an id tells its user from others. */
function hasOwnText(id) {
  if (typeof id === 'string' || typeof id === 'bigint') return true;
  if (typeof id === 'number') return Number.isFinite(id);
  if (typeof id !== 'object' || typeof id.toString !== 'function') return false;
  if (Buffer.isBuffer(id)) return isUtf8(id); // all other bytes become the same character
  return !/\[object \w+\]/.test(String(id));
}

/** The principal of a user with any kind of id. */
function principalOf(id) {
  if (id === undefined || id === null || id === false) return undefined;
  if (!hasOwnText(id)) {
    throw new TypeError('pg-idempotency: principal() returned a value whose text is the same for different users. Return the id of the user, such as req.user.id.');
  }
  const text = String(id);
  if (isUuid(text)) return text.toLowerCase();
  let principal = principals.get(text);
  if (!principal) {
    if (principals.size === 1000) principals.clear();
    principals.set(text, (principal = derivedKey('user', text)));
  }
  return principal;
}

/** Becomes request.idempotency in a handler. */
class Idempotency {
  attempt = 0;
  hasSecret = false;
  #principal;
  #key;

  constructor(principal, onCommit) {
    this.#principal = principal ?? NIL;
    this.onCommit = onCommit;
  }

  /** The key that the server makes of the header. It is the same for every spelling. Without one, it is a new one each time. */
  useKey(key) { this.#key = key; }

  start() {
    this.attempt++;
    this.hasSecret = false;
  }

  /** The exchange replaces both if it runs the handler in a transaction. */
  beginSteps() { throw Object.assign(new Error('This operation needs the header Idempotency-Key.'), { status: 400, statusCode: 400, expose: true }); }
  step = () => { throw new Error('pg-idempotency: this handler has steps, so wrap it in inSteps()'); };

  // Handlers may take them out of their object.
  key = (purpose) => derivedKey(this.#principal, (this.#key ??= randomUUID()), purpose);
  oneTimeSecret = () => { this.hasSecret = true; };
}

module.exports = { Idempotency, isUuid, principalOf };
