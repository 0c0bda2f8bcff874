'use strict';
// Records the response of a handler with own commits. A whole response waits until its key is
// closed. A stream goes to the client as it would without a key, and is stored if it ends.
const { PassThrough } = require('node:stream');
const { withResolvers } = require('../waiting.js');
const { PATIENCE_WITH_KEY, hideHangUp } = require('../internal/hang_up.js');
const {
  addedHeaders,
  applyHead,
  isETagOfExpress,
  keepFileName,
  setHeaders,
  withEarlierCookies,
} = require('../internal/headers.js');
const { BODY_MAX, STREAM_PATIENCE } = require('./held.js');
const { canBeTimeout } = require('../internal/timeouts.js');

/** @typedef {import('./messages.js').Response} Response */
/** @typedef {import('./messages.js').NodeResponse} NodeResponse */
/** @typedef {Pick<Response, 'body' | 'isSent' | 'isIncomplete'>} Content */

/** Middleware such as a session writes a whole body in parts. Those get this many milliseconds. */
const PARTS_PATIENCE = 200;
// Handlers read these members to learn whether they have responded already.
const PROGRESS = ['headersSent', 'writableEnded'];

/**
 * The milliseconds after which a body that has not ended counts as a stream.
 * @param {unknown} contentType
 */
function patienceFor(contentType) {
  if (/event-stream/.test(String(contentType))) return 0;
  // The server can change the bytes of JSON, and the first response should equal its replays.
  return /[/+]json\s*(;|$)/.test(String(contentType)) ? STREAM_PATIENCE : PARTS_PATIENCE;
}

/** The parts of a body, as long as it is short enough to be stored. */
class Recording {
  /** @type {Buffer[]} */
  #chunks = [];
  size = 0;

  get isTooLong() {
    return this.size > BODY_MAX;
  }

  get bytes() {
    return this.#chunks.length === 1 ? this.#chunks[0] : Buffer.concat(this.#chunks);
  }

  /**
   * Makes a copy, because the handler may fill its buffer again.
   * @param {any} chunk
   * @param {any} [encoding]
   */
  add(chunk, encoding) {
    const bytes = Buffer.from(chunk, Buffer.isEncoding(encoding) ? encoding : undefined);
    if (this.isTooLong) this.#chunks = [];
    else this.#chunks.push(bytes);
    this.size += bytes.length;
    return bytes;
  }

  /**
   * @param {{ isSent: boolean, isBroken?: boolean }} facts
   * @returns {Content}
   */
  content({ isSent, isBroken }) {
    if (isSent && (isBroken || this.isTooLong)) return { isSent, isIncomplete: true };
    return { isSent, body: this.bytes };
  }
}

/**
 * Resolves when a stream takes more data, or never will.
 * @param {PassThrough} stream
 */
async function room(stream) {
  if (!stream.writableNeedDrain) return;
  const { promise, resolve } = withResolvers();
  stream.on('drain', resolve).on('close', resolve);
  await promise;
  stream.off('drain', resolve).off('close', resolve);
}

/**
 * Reads a body that a handler has returned as a stream. Rejects if that fails before its first byte.
 * @param {import('node:stream').Readable} source
 * @param {unknown} contentType
 * @param {(stream: PassThrough) => void} send gets all of it, unless it ends soon
 * @returns {Promise<Content>}
 */
async function recordStream(source, contentType, send) {
  const recording = new Recording();
  const output = new PassThrough().on('error', () => {}); // its reader gets the error too
  let isSent = false;
  const flow = () => {
    if (!isSent) send(output);
    isSent = true;
  };
  let timer = setTimeout(flow, patienceFor(contentType));
  // The client has gone. Its retry wants the rest, but some streams never end.
  const giveUp = () => source.destroy(new Error('pg-idempotency: the client has gone'));
  const onHangUp = () => (timer = setTimeout(giveUp, STREAM_PATIENCE));
  output.once('close', onHangUp);
  try {
    for await (const chunk of source) {
      output.write(recording.add(chunk));
      if (!recording.isTooLong) continue;
      flow();
      await room(output);
    }
    if (source.errored) throw source.errored; // a web stream that is cancelled seems to end
    output.end();
    return recording.content({ isSent });
  } catch (/** @type {any} */ error) {
    if (!isSent && recording.size === 0) throw error;
    flow();
    setImmediate(() => output.destroy(error)); // the framework has begun to read by then
    return recording.content({ isSent, isBroken: true });
  } finally {
    output.off('close', onHangUp);
    clearTimeout(timer);
  }
}

/**
 * Express closes the connection if a handler throws after its response, which has to leave first.
 * Returns the function that ends the delay.
 * @param {NodeResponse} response
 */
function delayDestroy({ req, socket }) {
  if (!socket || req.httpVersionMajor !== 1) return () => {};
  const { destroy } = socket;
  /** @type {{ error?: Error } | undefined} */
  let wanted;
  socket.destroy = (error) => {
    wanted ??= { error };
    return socket;
  };
  return () => {
    socket.destroy = destroy;
    if (wanted) socket.destroy(wanted.error);
  };
}

/** For handlers that call the methods of Node's ServerResponse. */
class RecordedResponse {
  #response;
  #original;
  #before;
  #showHangUp;
  #recording = new Recording();
  /** @type {((response?: Response) => void) | undefined} */
  #resolve;
  /** @type {Response | undefined} It exists once the response has ended. */
  #given;
  /** @type {import('node:http').OutgoingHttpHeaders} All headers, as they were at that moment. */
  #headers = {};
  /** @type {Buffer | undefined} The part of a stream that came with its end. */
  #lastChunk;
  #hasHead = false;
  #isFlowing = false;
  #isClientGone = false;
  #isReleased = false;
  /** @type {NodeJS.Timeout | undefined} */
  #flowTimer;
  /** @type {NodeJS.Timeout | undefined} */
  #hangUpTimer;
  #allowDestroy = () => {};

  /** @param {NodeResponse} response */
  constructor(response) {
    const { end, write, writeHead, flushHeaders } = response;
    this.#response = response;
    this.#original = { end, write, writeHead, flushHeaders };
    this.#before = { statusCode: response.statusCode, headers: response.getHeaders() };
    this.#showHangUp = hideHangUp(response, () => this.#onClose());
    // These stay after the release, because middleware such as compression() wraps them.
    response.writeHead = this.#writeHead.bind(this);
    response.flushHeaders = this.#flushHeaders.bind(this);
    response.write = this.#write.bind(this);
    response.end = this.#end.bind(this);
  }

  /** Whether the handler has written something, but not all of it. */
  get hasBegun() {
    return this.#recording.size > 0 && !this.isGiven;
  }

  get isGiven() {
    return this.#given !== undefined;
  }

  /** @type {import('./messages.js').Held['next']} */
  next(start) {
    // A timeout has responded while the key was claimed, so the handler does not start.
    if (this.#given && canBeTimeout(this.#given.status)) return Promise.resolve(this.#given);
    if (this.#given) this.reset();
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      if (this.#response.req.socket.destroyed) this.#onClose();
      start(resolve, reject);
    });
  }

  reset() {
    this.#given = undefined;
    this.#recording = new Recording();
    this.#hasHead = false;
    this.#hideProgress();
    this.#restore(this.#before.statusCode, this.#before.headers);
  }

  /** Lets others respond. */
  release() {
    this.#isReleased = true;
    clearTimeout(this.#flowTimer);
    clearTimeout(this.#hangUpTimer);
    this.#hideProgress();
    this.#showHangUp();
  }

  /** @param {Response} final */
  send({ status, headers, body, isSent, isOurs }) {
    const response = this.#response;
    this.release();
    try {
      if (isSent) {
        this.#original.end.call(response, this.#lastChunk);
        return;
      }
      // An error handler may have changed the headers after the response had ended.
      if (this.#given) this.#restore(status, this.#headers);
      response.statusCode = status;
      setHeaders(response, isOurs ? withEarlierCookies(headers, this.#before.headers) : headers);
      if (body?.length && !response.hasHeader('Transfer-Encoding'))
        response.setHeader('Content-Length', Buffer.byteLength(body));
      this.#original.end.call(response, keepFileName(response, body));
    } finally {
      this.#allowDestroy();
    }
  }

  /**
   * @param {number} status
   * @param {any[]} rest a reason, the headers, or both
   */
  #writeHead(status, ...rest) {
    const response = this.#response;
    if (this.#isReleased || this.#isFlowing)
      return this.#original.writeHead.call(response, status, ...rest);
    if (this.#hasHead) return response;
    applyHead(response, status, rest);
    if (typeof rest[0] === 'string') response.statusMessage = rest[0];
    this.#hasHead = true;
    this.#show('headersSent');
    return response;
  }

  #flushHeaders() {
    if (this.#isReleased || this.#isFlowing) this.#original.flushHeaders.call(this.#response);
    else if (!this.isGiven) this.#expectParts();
  }

  /**
   * @param {Buffer | string} chunk
   * @param {any[]} rest an encoding, a callback, or both
   */
  #write(chunk, ...rest) {
    const response = this.#response;
    if (this.#isReleased) return this.#original.write.call(response, chunk, ...rest);
    if (this.isGiven) return false;
    this.#recording.add(chunk, rest[0]);
    if (this.#isFlowing && !this.#isClientGone)
      return this.#original.write.call(response, chunk, ...rest);

    const callback = rest.find((argument) => typeof argument === 'function');
    if (callback) process.nextTick(callback);
    if (!this.#isFlowing) this.#expectParts();
    return true;
  }

  /** @param {any[]} args a chunk, an encoding and a callback, each of which can be missing */
  #end(...args) {
    const response = this.#response;
    if (this.isGiven) return response;
    if (this.#isReleased) return this.#original.end.apply(response, args);
    const [chunk, encoding] = args.filter((argument) => typeof argument !== 'function');
    const callback = args.find((argument) => typeof argument === 'function');
    if (chunk) this.#lastChunk = this.#recording.add(chunk, encoding);
    if (callback) response.once('finish', callback);
    this.#beginHead();
    const content = this.#recording.content({ isSent: this.#isFlowing });
    if (!this.#isFlowing && isETagOfExpress(response.getHeader('etag'), content.body))
      response.removeHeader('etag');
    this.#show('writableEnded');
    this.#allowDestroy();
    this.#allowDestroy = delayDestroy(response);
    this.#give(response.statusCode, content);
    return response;
  }

  /** Some middleware adds its headers in writeHead(). */
  #beginHead() {
    if (!this.#hasHead) this.#response.writeHead(this.#response.statusCode);
  }

  #expectParts() {
    this.#beginHead();
    const patience = patienceFor(this.#response.getHeader('Content-Type'));
    if (patience === 0 || this.#recording.isTooLong) this.#flow();
    else this.#flowTimer ??= setTimeout(() => this.#flow(), patience);
  }

  /** From now on the client gets each part at once. */
  #flow() {
    const response = this.#response;
    clearTimeout(this.#flowTimer);
    this.#isFlowing = true;
    if (this.#isClientGone) {
      this.#onClose();
      return;
    }
    this.#hideProgress();
    if (this.#recording.size > 0) this.#original.write.call(response, this.#recording.bytes);
    else this.#original.flushHeaders.call(response);
  }

  /** The retry wants the rest of the response. But some handlers stop, and some streams never end. */
  #onClose() {
    const response = this.#response;
    if (this.isGiven) return;
    this.#isClientGone = true;
    clearTimeout(this.#hangUpTimer);
    if (response.errored) {
      this.#giveUp(); // the handler has destroyed it
      return;
    }
    const patience = this.#isFlowing ? STREAM_PATIENCE : PATIENCE_WITH_KEY;
    this.#hangUpTimer = setTimeout(() => this.#giveUp(), patience).unref();
    if (this.#isFlowing) response.emit('drain'); // a pipe may be waiting for the client
  }

  #giveUp() {
    const status = this.#hasHead ? this.#response.statusCode : 500;
    this.#give(status, { isSent: true, isIncomplete: true });
  }

  /**
   * @param {number} status
   * @param {Content} content
   */
  #give(status, content) {
    clearTimeout(this.#flowTimer);
    clearTimeout(this.#hangUpTimer);
    this.#headers = this.#response.getHeaders();
    const headers = addedHeaders(this.#headers, this.#before.headers);
    this.#given = { status, headers, ...content };
    this.#resolve?.(this.#given);
  }

  /**
   * @param {number} status
   * @param {import('node:http').OutgoingHttpHeaders} headers
   */
  #restore(status, headers) {
    const response = this.#response;
    for (const name of response.getHeaderNames()) {
      // After a removal of Content-Length, Node would send even an empty body in chunks.
      if (!(name in headers)) response.removeHeader(name);
    }
    const changed = Object.entries(headers).filter(
      ([name, old]) => response.getHeader(name) !== old,
    );
    setHeaders(response, Object.fromEntries(changed));
    response.statusCode = status;
  }

  /** @param {string} member one of PROGRESS */
  #show(member) {
    Object.defineProperty(this.#response, member, { value: true, configurable: true });
  }

  #hideProgress() {
    for (const member of PROGRESS) Reflect.deleteProperty(this.#response, member);
  }
}

module.exports = { RecordedResponse, recordStream };
