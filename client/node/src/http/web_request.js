'use strict';
// Finds the web platform's Request in a handler's argument, and reads its body in such a way that
// the handler can still read it too.
const { boundaryOf, isUrlEncoded, readForm } = require('../fingerprint/parts.js');
const { BodyLimits } = require('./body_limits.js');
const { member } = require('../transaction/link.js');
const { isForm } = require('./form.js');
const { BODY_MAX } = require('./held.js');
const { ContentTooLarge, FILE_MAX, Spool, tooLong, tooMuchText } = require('./spool.js');
const { isLarge, largeUploadOf } = require('./upload.js');

const FIELD = 'idempotency_key';
const FIRST_KEY = new RegExp(`(?:^|&)${FIELD}=[^&]+`);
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

/**
 * The chunks of a clone's body. The original keeps them in memory for the handler.
 * @param {Request} request
 * @returns {AsyncGenerator<Uint8Array>}
 */
async function* peekAt(request) {
  const reader = request.clone().body?.getReader();
  if (!reader) return;
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) yield part.value;
  } finally {
    reader.cancel().catch(() => {}); // it resolves only after the original has ended
  }
}

/**
 * A body that reads the file only when the handler asks for it.
 * @param {Spool} spool
 */
function streamOf(spool) {
  const chunks = spool.chunks();
  /** @param {ReadableStreamDefaultController} controller */
  const pull = async (controller) => {
    const { done, value } = await chunks.next();
    if (done) controller.close();
    else controller.enqueue(value);
  };
  return new ReadableStream({ pull }, { highWaterMark: 0 });
}

class RequestBody {
  #request;
  #hono;
  #limits;
  #contentType;
  /** @type {Buffer | Spool | undefined} */
  #content;

  /** @type {ContentTooLarge | undefined} If this is set, the handler cannot get the body. */
  refusal;

  /**
   * @param {Request} request
   * @param {any} hono its own request, which keeps a body that a validator has read
   */
  constructor(request, hono, limits = new BodyLimits()) {
    this.#request = request;
    this.#hono = hono;
    this.#limits = limits;
    this.#contentType = request.headers.get('content-type') ?? '';
  }

  get isForm() {
    return isForm(this.#contentType);
  }

  /** The name of the hidden field, as the bytes of this form would have it. */
  get #nameOfField() {
    return isUrlEncoded(this.#contentType) ? `${FIELD}=` : FIELD;
  }

  /** Whether something has read it before us, and has not kept it. */
  get isGone() {
    return this.#request.bodyUsed && !this.#hono;
  }

  /** Its bytes, or their temporary file. Resolves with nothing if it has set the refusal. */
  async content() {
    if (this.#content || this.refusal) return this.#content;
    try {
      this.#content = await this.#read();
      if (this.#content instanceof Spool) this.#redirectTo(this.#content);
    } catch (error) {
      if (!(error instanceof ContentTooLarge)) throw error;
      this.refusal = error;
    }
    return this.#content;
  }

  /**
   * The values of the hidden field, as a parser of Express would give them.
   * @param {boolean} hasHeader with a key. Then the whole body is needed in any case.
   */
  async fields(hasHeader) {
    const isWanted = hasHeader || this.#request.bodyUsed || (await this.#mayHaveField());
    const content = isWanted && (await this.content());
    if (!content) return undefined;
    const type = this.#contentType;
    try {
      await this.#limits.checkForm(content, type);
    } catch (error) {
      if (!(error instanceof ContentTooLarge)) throw error;
      // The fingerprint covers a URL-encoded form as bytes, so we parse only its first hidden key.
      if (isUrlEncoded(type) && !(content instanceof Spool)) {
        const [field = ''] = FIRST_KEY.exec(content.toString('latin1')) ?? [];
        return { [FIELD]: new URLSearchParams(field).getAll(FIELD) };
      }
      if (content instanceof Spool || content.includes(this.#nameOfField)) this.refusal = error;
      return undefined;
    }
    const isStreamed = content instanceof Spool || (isLarge(content) && boundaryOf(type));
    const form = isStreamed ? (await largeUploadOf(content, type))?.form : readForm(content, type);
    const fields = form?.fields ?? [];
    return { [FIELD]: fields.filter(({ name }) => name === FIELD).map(({ value }) => value) };
  }

  /** Removes the temporary file. */
  async close() {
    if (this.#content instanceof Spool) await this.#content.close();
  }

  /**
   * Lets the handler read the body from its temporary file.
   * @param {Spool} spool
   */
  #redirectTo(spool) {
    const { url, method, headers } = this.#request;
    const copy = new Request(url, { method, headers, body: streamOf(spool), duplex: 'half' });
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
          'Let the earlier code read request.clone() instead.',
      );
    }
    if (!this.#request.bodyUsed) return this.#readStream();
    const hasOnlyFields = Object.keys(hono.bodyCache ?? {})[0] === 'formData';
    if (hasOnlyFields) return bytesOfForm(await hono.formData(), this.#contentType);
    return Buffer.from(await hono.arrayBuffer());
  }

  async #readStream() {
    const length = Number(this.#request.headers.get('content-length'));
    if (length > FILE_MAX) throw tooLong();
    const bytes = length > BODY_MAX ? undefined : await this.#bytesIfShort();
    if (bytes) return bytes;
    if (isUrlEncoded(this.#contentType)) throw tooMuchText();
    // To cancel the body would close the connection before a 413.
    return Spool.of(
      /** @type {ReadableStream} */ (this.#request.body).values({ preventCancel: true }),
    );
  }

  async #bytesIfShort() {
    const chunks = [];
    let size = 0;
    for await (const chunk of peekAt(this.#request)) {
      size += chunk.length;
      if (size > BODY_MAX) return undefined;
      chunks.push(chunk);
    }
    return Buffer.concat(chunks);
  }

  /** Looks at the first 64 MB. An upload without a key may be too large for the memory. */
  async #mayHaveField() {
    const sought = this.#nameOfField;
    let tail = '';
    let size = 0;
    try {
      for await (const chunk of peekAt(this.#request)) {
        const text = tail + Buffer.from(chunk).toString('latin1');
        if (text.includes(sought)) return true;
        tail = text.slice(-sought.length);
        size += chunk.length;
        if (size > BODY_MAX) break;
      }
    } catch {
      // The handler cannot read this form either.
    }
    return false;
  }
}

exports.RequestBody = RequestBody;
exports.likeExpress = likeExpress;
exports.requestOf = requestOf;
