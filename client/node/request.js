'use strict';
// The Request of the web platform: finds it, and reads its body without taking it from the handler.
const { isForm } = require('./form.js');
const { BODY_MAX } = require('./held.js');
const { member } = require('./link.js');
const { boundaryOf, readForm } = require('./parts.js');

const FIELD = 'idempotency_key';
const BODY_MEMBERS = [
  'arrayBuffer',
  'blob',
  'body',
  'bodyUsed',
  'bytes',
  'clone',
  'formData',
  'json',
  'text',
];

/**
 * The first argument of a handler is its Request, or has it: the event of SvelteKit, the arguments
 * of Remix, and the context of Hono.
 * @param {any} first
 * @returns {Request | undefined}
 */
function requestOf(first) {
  return [first, first?.request, first?.req?.raw].find(
    (one) => typeof one?.arrayBuffer === 'function',
  );
}

/**
 * A request with the members that an exchange reads in one of Express.
 * @param {Request} request
 */
function likeExpress({ signal, url, method, headers }) {
  const { pathname, search } = new URL(url);
  const socket = {
    get destroyed() {
      return signal.aborted;
    },
    /** @type {(event: 'close', listener: () => void) => void} */
    once: (event, listener) => signal.addEventListener('abort', listener),
    /** @type {(event: 'close', listener: () => void) => void} */
    off: (event, listener) => signal.removeEventListener('abort', listener),
  };
  return {
    isWeb: true,
    method,
    originalUrl: pathname + search,
    headers: Object.fromEntries(headers),
    socket,
  };
}

/**
 * Writes a form again as its Content-Type says.
 * @param {FormData} form
 * @param {string} contentType
 */
async function bytesOfForm(form, contentType) {
  const boundary = boundaryOf(contentType);
  if (!boundary) return Buffer.from(new URLSearchParams(/** @type {any} */ (form)).toString());
  const written = new Response(form);
  const ownBoundary = String(boundaryOf(String(written.headers.get('content-type'))));
  const text = Buffer.from(await written.arrayBuffer()).toString('latin1');
  return Buffer.from(text.split(ownBoundary).join(boundary), 'latin1');
}

/** @type {WeakMap<Request, Request[]>} */
const clones = new WeakMap();

/**
 * A clone that lives as long as its original. Some versions of Node, such as 22.13, cancel the body
 * of the original when the garbage collector takes a clone.
 * @param {Request} request
 */
function lastingClone(request) {
  const clone = request.clone();
  clones.set(request, [...(clones.get(request) ?? []), clone]);
  return clone;
}

class RequestBody {
  #request;
  #hono;
  #contentType;
  /** @type {Buffer | undefined} */
  #bytes;

  /**
   * @param {Request} request
   * @param {any} hono its own request, which keeps a body that a validator has read
   */
  constructor(request, hono) {
    this.#request = request;
    this.#hono = hono;
    this.#contentType = request.headers.get('content-type') ?? '';
  }

  get isForm() {
    return isForm(this.#contentType);
  }

  /** Whether something has read it before us, and has not kept it. */
  get isGone() {
    return this.#request.bodyUsed && !this.#hono;
  }

  async bytes() {
    this.#bytes ??= await this.#read();
    return this.#bytes;
  }

  /** The values of the hidden field, as a parser of Express would give them. */
  async fields() {
    try {
      if (!this.#request.bodyUsed && !(await this.#mayHaveField())) return undefined;
      const fields = readForm(await this.bytes(), this.#contentType)?.fields ?? [];
      return { [FIELD]: fields.filter(({ name }) => name === FIELD).map(({ value }) => value) };
    } catch {
      return undefined; // the handler cannot read this form either
    }
  }

  /** Lets the handler read it again. */
  rewind() {
    const { url, method, headers } = this.#request;
    const copy = new Request(url, { method, headers, body: this.#bytes });
    for (const name of BODY_MEMBERS) {
      Object.defineProperty(this.#request, name, {
        configurable: true,
        get: () => member(copy, name),
      });
    }
    if (this.#hono) this.#hono.bodyCache = {};
  }

  async #read() {
    const hono = this.#hono;
    if (this.isGone) {
      throw new Error(
        'pg-idempotency: the body of this request was read before keyed(). ' +
          'Read that of request.clone() there.',
      );
    }
    if (!this.#request.bodyUsed)
      return Buffer.from(await lastingClone(this.#request).arrayBuffer());
    const hasOnlyFields = Object.keys(hono.bodyCache ?? {})[0] === 'formData';
    if (hasOnlyFields) return bytesOfForm(await hono.formData(), this.#contentType);
    return Buffer.from(await hono.arrayBuffer());
  }

  /** Looks only at the first part. An upload without a key may be too large for the memory. */
  async #mayHaveField() {
    const reader = lastingClone(this.#request).body?.getReader();
    if (!reader) return false;
    let tail = '';
    let size = 0;
    try {
      while (size <= BODY_MAX) {
        const { done, value } = await reader.read();
        if (done) break;
        const text = tail + Buffer.from(value).toString('latin1');
        if (text.includes(FIELD)) return true;
        tail = text.slice(-FIELD.length);
        size += value.length;
      }
      return false;
    } finally {
      reader.cancel().catch(() => {});
    }
  }
}

module.exports = { RequestBody, likeExpress, requestOf };
