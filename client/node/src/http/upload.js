'use strict';
// Reads a large multipart body as a stream. The results are the same as fingerprint/parts.js gives
// for a body that is in memory.
const { createHash } = require('node:crypto');
const { addPart, boundaryOf, readPart, uploadBoundaryOf } = require('../fingerprint/parts.js');
const { splitAtBoundary } = require('../fingerprint/split.js');
const { BODY_MAX } = require('./held.js');
const { Spool, chunksOf, tooMuchText } = require('./spool.js');

/**
 * @typedef {object} Upload
 * @property {import('../fingerprint/parts.js').Form} form
 * @property {string[]} outline its pieces, with the SHA-256 of each file in place of its content
 */
/** @typedef {AsyncIterable<Buffer> | Iterable<Buffer>} Chunks */
/** @typedef {import('./body_limits.js').BodyLimits} BodyLimits */

const SMALL = 1024 * 1024;
const EMPTY_LINE = '\r\n\r\n';

/** @type {WeakMap<Buffer | Spool, Promise<Upload | undefined>>} Each fingerprint needs it again. */
const uploads = new WeakMap();

/** @param {Buffer} body */
const isLarge = (body) => body.length > SMALL;

/** @param {string} slice which would keep its whole chunk in memory */
const copyOf = (slice) => Buffer.from(slice, 'latin1').toString('latin1');

/**
 * The text of a stream, with one byte in each character. A delimiter was between any two texts of
 * one array.
 * @param {Chunks} chunks
 * @param {string} delimiter
 * @param {string} [start] goes before the first chunk
 * @returns {AsyncGenerator<string[]>}
 */
async function* splitAt(chunks, delimiter, start = '') {
  let rest = start;
  for await (const chunk of chunks) {
    const texts = splitAtBoundary(rest + chunk.toString('latin1'), delimiter);
    const last = /** @type {string} */ (texts.pop());
    // The next chunk may complete a delimiter.
    const end = Math.max(0, last.length - delimiter.length + 1);
    yield [...texts, last.slice(0, end)];
    rest = last.slice(end);
  }
  yield [rest];
}

/** The text between two delimiters. Of a file, it keeps only the headers and the hash. */
class Piece {
  #text = '';
  #start = '';
  /** @type {string | undefined} The last characters, until the headers have ended. */
  #tail = '';
  /** @type {import('node:crypto').Hash | undefined} */
  #hash;
  #countHeaders;

  /** @param {(size: number) => void} countHeaders is called before they are parsed */
  constructor(countHeaders) {
    this.#countHeaders = countHeaders;
  }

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
    if (this.isEpilogue) return;
    this.#text += copyOf(text);
    if (this.#tail === undefined) return;
    const searched = this.#tail + text;
    this.#tail = searched.includes(EMPTY_LINE) ? undefined : searched.slice(-EMPTY_LINE.length);
    if (this.#tail !== undefined) return;
    this.#countHeaders(this.#text.indexOf(EMPTY_LINE));
    const part = readPart(this.#text);
    if (!part?.fileName) return;
    this.#hash = createHash('sha256').update(part.content, 'latin1');
    this.#text = copyOf(this.#text.slice(0, this.#text.length - part.content.length));
  }

  end() {
    return this.#text + (this.#hash?.digest('hex') ?? '');
  }
}

/**
 * Throws ContentTooLarge.
 * @param {Chunks} chunks
 * @param {string} boundary
 * @param {BodyLimits} [limits]
 * @returns {Promise<Upload | undefined>} nothing if the upload is not well-formed
 */
async function readUploadStream(chunks, boundary, limits) {
  /** @type {Upload} */
  const upload = { form: { fields: [], files: [] }, outline: [] };
  /** @type {Piece | undefined} */
  let piece;
  let size = 0;
  let sizeOfHeaders = 0;
  const countHeaders = (/** @type {number} */ more) => {
    sizeOfHeaders += more;
    limits?.check(sizeOfHeaders, 'bytes of part headers');
  };
  for await (const texts of splitAt(chunks, `\r\n--${boundary}`, '\r\n')) {
    for (const [index, text] of texts.entries()) {
      const followsDelimiter = index > 0;
      if (followsDelimiter && piece) {
        const kept = piece.end();
        const part = readPart(kept);
        if (!part) return undefined;
        addPart(upload.form, part, (hash) => hash);
        upload.outline.push(kept);
        size += kept.length;
      }
      if (followsDelimiter) piece = new Piece(countHeaders);
      if (!piece) continue; // the preamble
      piece.add(text);
      if (piece.isEpilogue) return upload;
      if (size + piece.size > BODY_MAX) throw tooMuchText();
      limits?.check(size + piece.size, 'bytes of text in a form');
    }
  }
  return undefined;
}

/**
 * Throws ContentTooLarge.
 * @param {unknown} body
 * @param {string} contentType
 * @param {BodyLimits} [limits] for the first call, whose result the others get
 * @returns {Promise<Upload | undefined>} nothing unless it is a large and well-formed upload
 */
async function largeUploadOf(body, contentType, limits) {
  const isStreamed = body instanceof Spool || (Buffer.isBuffer(body) && isLarge(body));
  const boundary = isStreamed && uploadBoundaryOf(contentType);
  if (!boundary) return undefined;
  const upload = uploads.get(body) ?? readUploadStream(chunksOf(body), boundary, limits);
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
  for await (const texts of splitAt(chunks, `--${boundary}`))
    yield Buffer.from(texts.join('--'), 'latin1');
}

module.exports = { coveredStream, isLarge, largeUploadOf, readUploadStream };
