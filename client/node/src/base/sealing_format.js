'use strict';
// The format of sealed responses and keyed fingerprints, which mean nothing to somebody who has the
// database but not the secret. All libraries share it and its test cases in
// tests/vectors/sealing.json, and stored rows depend on it, so it must never change.
const crypto = require('node:crypto');
const { deflateRawSync, inflateRawSync } = require('node:zlib');

/**
 * What a sealed value belongs to. It cannot be unsealed for another row.
 * @typedef {object} Row
 * @property {string} owner the principal, followed by the hash of the id for a guest
 * @property {string} fingerprint as idempotency_open has got it
 * @property {number} status 200 for a step
 * @property {string} [step] the name of the step, if the value is the result of one
 */
/**
 * The names of headers are in lower case, and each character of a value is one byte.
 * @typedef {{ headers: [string, string][], body: Buffer }} Content
 */

/** It begins each label. It is not UTF-8, so PostgreSQL stores a sealed value as bytes. */
const MARKER = Buffer.from('ff494b53', 'hex');
const SALT = 'pg_idempotency 1';
const CIPHER = 'aes-256-gcm';

const LABEL_SIZE = 8;
const FINGERPRINT_SIZE = 32;
const NONCE_SIZE = 12;
const TAG_SIZE = 16;
const SECRET_SIZE_MIN = 32;
const DEFLATE_SIZE_MIN = 512;

const PLAIN = 'p';
const DEFLATED = 'z';

/**
 * Splits the text of a setting into its secrets. Returns nothing if one of them is too short.
 * @param {string} text
 */
function secretsIn(text) {
  const secrets = text
    .split(',')
    .map((entry) => entry.replace(/^[\t-\r ]+|[\t-\r ]+$/g, ''))
    .filter((entry) => entry !== '');
  const areLongEnough = secrets.every((secret) => Buffer.byteLength(secret) >= SECRET_SIZE_MIN);
  return areLongEnough ? secrets : undefined;
}

/**
 * The label of the secret that has made a fingerprint or a body, in hexadecimal. Plain ones have no
 * label.
 * @param {Buffer} bytes
 */
function labelOf(bytes) {
  const hasMarker = MARKER.equals(bytes.subarray(0, MARKER.length));
  return hasMarker ? bytes.toString('hex', 0, LABEL_SIZE) : undefined;
}

class Secret {
  /** The pseudorandom key of HKDF (RFC 5869). */
  #key;
  #label;

  /** @param {string} text */
  constructor(text) {
    this.#key = crypto.createHmac('sha256', SALT).update(text).digest();
    this.#label = Buffer.concat([MARKER, this.#derive('id')], LABEL_SIZE);
    /** It names the secret, and reveals nothing about it. */
    this.label = this.#label.toString('hex');
  }

  /**
   * Returns the keyed fingerprint, in hexadecimal.
   * @param {string} owner
   * @param {string} hash of the request, in hexadecimal
   */
  fingerprint(owner, hash) {
    const keyed = this.#derive('fingerprint', owner, hash);
    return Buffer.concat([this.#label, keyed], FINGERPRINT_SIZE).toString('hex');
  }

  /**
   * @param {Row} row
   * @param {Content} content
   */
  seal(row, { headers, body }) {
    // Headers are never deflated, because the size of a row could then reveal a token in them.
    const deflated = body.length >= DEFLATE_SIZE_MIN ? deflateRawSync(body, { level: 1 }) : body;
    const [form, stored] = deflated.length < body.length ? [DEFLATED, deflated] : [PLAIN, body];
    const nonce = crypto.randomBytes(NONCE_SIZE);
    const cipher = crypto.createCipheriv(CIPHER, this.#keyOf(row), nonce);
    cipher.setAAD(this.#associatedDataOf(row));
    return Buffer.concat([
      this.#label,
      nonce,
      cipher.update(`${form}${JSON.stringify(headers)}\n`),
      cipher.update(stored),
      cipher.final(),
      cipher.getAuthTag(),
    ]);
  }

  /**
   * Returns nothing if the value has been changed, or belongs to another row or secret.
   * @param {Row} row
   * @param {Buffer} sealed
   * @returns {Content | undefined}
   */
  unseal(row, sealed) {
    try {
      const plain = this.#decrypt(row, sealed);
      const form = plain.toString('latin1', 0, 1);
      const lineEnd = plain.indexOf('\n');
      const headers = JSON.parse(plain.toString('utf8', 1, lineEnd));
      const stored = plain.subarray(lineEnd + 1);
      if (form === PLAIN) return { headers, body: stored };
      return form === DEFLATED ? { headers, body: inflateRawSync(stored) } : undefined;
    } catch {
      return undefined;
    }
  }

  /**
   * Throws unless the tag is right.
   * @param {Row} row
   * @param {Buffer} sealed
   */
  #decrypt(row, sealed) {
    const nonce = sealed.subarray(LABEL_SIZE, LABEL_SIZE + NONCE_SIZE);
    const rest = sealed.subarray(LABEL_SIZE + NONCE_SIZE);
    const options = { authTagLength: TAG_SIZE };
    const decipher = crypto.createDecipheriv(CIPHER, this.#keyOf(row), nonce, options);
    decipher.setAAD(this.#associatedDataOf(row));
    decipher.setAuthTag(rest.subarray(-TAG_SIZE));
    const plain = decipher.update(rest.subarray(0, -TAG_SIZE));
    decipher.final();
    return plain;
  }

  /**
   * Each row has a key of its own, which keeps random nonces far from the limit of GCM.
   * @param {Row} row
   */
  #keyOf({ owner, fingerprint, step }) {
    if (step === undefined) return this.#derive('response', owner, fingerprint);
    return this.#derive('step', owner, fingerprint, step);
  }

  /** @param {Row} row */
  #associatedDataOf({ status }) {
    return Buffer.concat([this.#label, Buffer.from(String(status))]);
  }

  /**
   * The first block of HKDF-Expand.
   * @param {string[]} parts
   */
  #derive(...parts) {
    return crypto.createHmac('sha256', this.#key).update(parts.join('\0')).update('\x01').digest();
  }
}

exports.Secret = Secret;
exports.labelOf = labelOf;
exports.secretsIn = secretsIn;
