'use strict';
// Reads a large multipart body as a stream. The results are the same as fingerprint/parts.js gives
// for a body that is in memory.
const { createHash } = require('node:crypto');
const { addPart, boundaryOf, readPart, uploadBoundaryOf } = require('../fingerprint/parts.js');
const { BODY_MAX } = require('./held.js');
const { Spool, chunksOf, tooMuchText } = require('./spool.js');

/**
 * @typedef {object} Upload
 * @property {import('../fingerprint/parts.js').Form} form
 * @property {string[]} outline its pieces, with the SHA-256 of each file in place of its content
 */
/** @typedef {AsyncIterable<Buffer> | Iterable<Buffer>} Chunks */

const SMALL = 1024 * 1024;
const EMPTY_LINE = '\r\n\r\n';
const DELIMITER = Symbol('delimiter');

/** @type {WeakMap<Buffer | Spool, Promise<Upload | undefined>>} Each fingerprint needs it again. */
const uploads = new WeakMap();

/**
 * The text of a stream, with one byte in each character, and DELIMITER in place of each delimiter.
 * @param {Chunks} chunks
 * @param {string} delimiter
 * @param {string} [start] goes before the first chunk
 * @returns {AsyncGenerator<string | typeof DELIMITER>}
 */
async function* splitAt(chunks, delimiter, start = '') {
  let rest = start;
  for await (const chunk of chunks) {
    const texts = (rest + chunk.toString('latin1')).split(delimiter);
    const last = /** @type {string} */ (texts.pop());
    for (const text of texts) {
      yield text;
      yield DELIMITER;
    }
    // The next chunk may complete a delimiter.
    const end = Math.max(0, last.length - delimiter.length + 1);
    yield last.slice(0, end);
    rest = last.slice(end);
  }
  yield rest;
}

/** The text between two delimiters. Of a file, it keeps only the headers and the hash. */
class Piece {
  #text = '';
  #start = '';
  /** @type {string | undefined} The last characters, until the headers have ended. */
  #tail = '';
  /** @type {import('node:crypto').Hash | undefined} */
  #hash;

  get size() {
    return this.#text.length;
  }

  /** Whether it follows the closing delimiter. */
  get isEpilogue() {
    return this.#start === '--';
  }

  /** @param {string} text */
  add(text) {
    if (this.#hash) {
      this.#hash.update(text, 'latin1');
      return;
    }
    this.#start += text.slice(0, 2 - this.#start.length);
    this.#text += text;
    if (this.#tail === undefined) return;
    const searched = this.#tail + text;
    this.#tail = searched.includes(EMPTY_LINE) ? undefined : searched.slice(-EMPTY_LINE.length);
    if (this.#tail !== undefined) return;
    const part = readPart(this.#text);
    if (!part?.fileName) return;
    this.#hash = createHash('sha256').update(part.content, 'latin1');
    const head = this.#text.slice(0, this.#text.length - part.content.length);
    this.#text = Buffer.from(head, 'latin1').toString('latin1'); // a slice would keep its chunk
  }

  end() {
    return this.#text + (this.#hash?.digest('hex') ?? '');
  }
}

/**
 * Throws ContentTooLarge.
 * @param {Chunks} chunks
 * @param {string} boundary
 * @returns {Promise<Upload | undefined>} nothing if the upload is not well-formed
 */
async function readUploadStream(chunks, boundary) {
  /** @type {Upload} */
  const upload = { form: { fields: [], files: [] }, outline: [] };
  /** @type {Piece | undefined} */
  let piece;
  let size = 0;
  for await (const text of splitAt(chunks, `\r\n--${boundary}`, '\r\n')) {
    if (text !== DELIMITER) {
      piece?.add(text);
      if (piece?.isEpilogue) return upload;
      if (size + (piece?.size ?? 0) > BODY_MAX) throw tooMuchText();
      continue;
    }
    if (piece) {
      const kept = piece.end();
      const part = readPart(kept);
      if (!part) return undefined;
      addPart(upload.form, part, (hash) => hash);
      upload.outline.push(kept);
      size += kept.length;
    }
    piece = new Piece();
  }
  return undefined;
}

/**
 * Throws ContentTooLarge.
 * @param {unknown} body
 * @param {string} contentType
 * @returns {Promise<Upload | undefined>} nothing unless it is a large and well-formed upload
 */
async function largeUploadOf(body, contentType) {
  const isLarge = body instanceof Spool || (Buffer.isBuffer(body) && body.length > SMALL);
  const boundary = isLarge && uploadBoundaryOf(contentType);
  if (!boundary) return undefined;
  const upload = uploads.get(body) ?? readUploadStream(chunksOf(body), boundary);
  uploads.set(body, upload);
  return upload;
}

/**
 * The bytes that count of a long body that is not a well-formed upload.
 * @param {Chunks} chunks
 * @param {string} contentType
 * @returns {AsyncGenerator<Buffer>}
 */
async function* coveredStream(chunks, contentType) {
  const boundary = boundaryOf(contentType);
  if (!boundary) {
    yield* chunks;
    return;
  }
  for await (const text of splitAt(chunks, `--${boundary}`))
    yield Buffer.from(text === DELIMITER ? '--' : text, 'latin1');
}

module.exports = { coveredStream, largeUploadOf, readUploadStream };
