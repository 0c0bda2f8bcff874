'use strict';
// The option maxBodyValues. A parsed value takes hundreds of bytes, however short it was in the
// body, so these checks count before the fingerprint parses.
const { isUtf8 } = require('node:buffer');
const { isUrlEncoded, uploadBoundaryOf } = require('../fingerprint/parts.js');
const { BODY_MAX } = require('./held.js');
const { ContentTooLarge, Spool, chunksOf } = require('./spool.js');
const { isLarge, largeUploadOf, readUploadStream } = require('./upload.js');
const { mayBeNumberOrLiteral, outlineOf } = require('../fingerprint/json_outline.js');

const DEFAULT_VALUES = 100_000;
/** The limits below are those of this many values, and scale with the option. */
const SCALE = 3_000_000;
const LIMITS = {
  'names and values of JSON': SCALE,
  'bytes of JSON': BODY_MAX,
  'form fields': 300_000,
  'escapes in a form': SCALE,
  'bytes of part headers': 4 * 1024 ** 2,
  'bytes of text in a form': BODY_MAX,
};
const [AMPERSAND, PERCENT, PLUS, BRACKET] = Buffer.from('&%+[');

/** @typedef {keyof typeof LIMITS} Unit */

/** Each check throws ContentTooLarge. */
class BodyLimits {
  #maxValues;

  constructor(maxValues = DEFAULT_VALUES) {
    if (!Number.isSafeInteger(maxValues) || maxValues < 1)
      throw new TypeError('pg-idempotency: the option maxBodyValues has to be a positive integer.');
    this.#maxValues = maxValues;
  }

  /**
   * @param {number} count
   * @param {Unit} unit
   */
  check(count, unit) {
    if (count <= this.#limitOf(unit)) return;
    const limit = `${this.#limitOf(unit)} ${unit}`;
    const advice = 'If you expect such bodies, raise the option maxBodyValues.';
    throw new ContentTooLarge(`got a key and a body with more than ${limit}. ${advice}`, limit);
  }

  /** @param {Buffer | Spool} body of any type, because the fingerprint tries each as JSON */
  checkJson(body) {
    if (body instanceof Spool || body.length <= this.#maxValues) return;
    const outline = isUtf8(body) && outlineOf(body);
    if (outline) this.check(outline.values, 'names and values of JSON');
    const mayBeJson = outline ? outline.isWhole : mayBeNumberOrLiteral(body);
    // Only the application's parser can have let a body above BODY_MAX into memory.
    if (mayBeJson) this.check(Math.min(body.length, BODY_MAX), 'bytes of JSON');
  }

  /**
   * @param {Buffer | Spool} body
   * @param {string} contentType
   */
  async checkForm(body, contentType) {
    if (Buffer.isBuffer(body) && isUrlEncoded(contentType)) this.#checkUrlEncoded(body);
    const boundary = uploadBoundaryOf(contentType);
    if (!boundary) return;
    if (body instanceof Spool || isLarge(body)) await largeUploadOf(body, contentType, this);
    else if (body.length > this.#limitOf('bytes of part headers'))
      await readUploadStream(chunksOf(body), boundary, this);
  }

  /** @param {Buffer} body */
  #checkUrlEncoded(body) {
    let [fields, escapes] = [1, 0];
    for (let index = 0; index < body.length; index++) {
      const byte = body[index];
      if (byte === AMPERSAND) fields++;
      else if (byte === PERCENT || byte === PLUS || byte === BRACKET) escapes++;
    }
    this.check(fields, 'form fields');
    this.check(escapes, 'escapes in a form');
    this.check(Math.min(body.length, BODY_MAX), 'bytes of text in a form');
  }

  /** @param {Unit} unit */
  #limitOf(unit) {
    return Math.floor((LIMITS[unit] * this.#maxValues) / SCALE);
  }
}

exports.BodyLimits = BodyLimits;
