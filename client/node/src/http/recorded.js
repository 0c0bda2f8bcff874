'use strict';
// Records the response of a handler with own commits. A whole response waits until its key is
// closed. A stream goes to the client as it would without a key, and is stored if it ends.
const { PassThrough } = require('node:stream');
const { PATIENCE_WITH_KEY } = require('./hang_up.js');
const { cookiesIn } = require('./headers.js');
const { InterceptedResponse, checkChunk } = require('./intercepted_response.js');
const { BODY_MAX, STREAM_PATIENCE } = require('./held.js');
const { canBeTimeout } = require('./timeouts.js');

/** @typedef {import('./messages.js').Response} Response */
/** @typedef {import('./messages.js').NodeResponse} NodeResponse */
/** @typedef {Pick<Response, 'body' | 'isSent' | 'isIncomplete'>} Content */

/**
 * How many milliseconds we wait for the end of a body before we treat it as a stream. Some
 * middleware, such as that for sessions, writes an ordinary body in several parts.
 */
const PARTS_PATIENCE = 200;

/**
 * The milliseconds after which a body that has not ended counts as a stream.
 * @param {unknown} contentType
 */
function patienceFor(contentType) {
  if (/event-stream/.test(String(contentType))) return 0;
  // The id in JSON can give the response its Location, which has to be sent before the body.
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
  const { promise, resolve } = Promise.withResolvers();
  stream.on('drain', resolve).on('close', resolve);
  await promise;
  stream.off('drain', resolve).off('close', resolve);
}

/**
 * Reads a body that a handler has returned as a stream.
 * Rejects if that fails before its first byte.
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

/** For handlers that call the methods of Node's ServerResponse. */
class RecordedResponse {
  #response;
  #original;
  #intercepted;
  #recording = new Recording();
  /** @type {((response?: Response) => void) | undefined} */
  #resolve;
  /** @type {Response | undefined} It exists once the response has ended. */
  #given;
  /** @type {Buffer | undefined} The part of a stream that came with its end. */
  #lastChunk;
  #isFlowing = false;
  #isClientGone = false;
  #isReleased = false;
  /** @type {NodeJS.Timeout | undefined} */
  #flowTimer;
  /** @type {NodeJS.Timeout | undefined} */
  #hangUpTimer;

  /** @param {NodeResponse} response */
  constructor(response) {
    const { end, write, writeHead, flushHeaders } = response;
    this.#response = response;
    this.outerCookies = cookiesIn(response.getHeaders());
    this.#original = { end, write, writeHead, flushHeaders };
    this.#intercepted = new InterceptedResponse(response, {
      onBreak: () => this.#onBreak(),
      onHangUp: () => this.#onHangUp(),
    });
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

  /** Whether the handler has written its status and its headers. */
  get hasHead() {
    return this.#intercepted.hasHead;
  }

  get isGiven() {
    return this.#given !== undefined;
  }

  /** The headers that the handler has set so far. */
  get addedHeaders() {
    return this.#intercepted.addedHeaders;
  }

  /** @type {import('./messages.js').Held['next']} */
  next(start) {
    // A timeout has responded while the key was claimed, so the handler does not start.
    if (this.#given && canBeTimeout(this.#given.status)) return Promise.resolve(this.#given);
    if (this.#given) this.reset();
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      if (this.#isClientGone) this.#onHangUp();
      start(resolve, reject);
    });
  }

  reset() {
    this.#given = undefined;
    this.#recording = new Recording();
    this.#intercepted.reset();
  }

  /** Lets others respond. */
  release() {
    this.#isReleased = true;
    clearTimeout(this.#flowTimer);
    clearTimeout(this.#hangUpTimer);
    this.#intercepted.release();
  }

  /** @param {Response} final */
  send(final) {
    this.release();
    if (final.isSent) this.#original.end.call(this.#response, this.#lastChunk);
    else this.#intercepted.send(final, this.#original.end);
  }

  /**
   * @param {number} status
   * @param {any[]} rest a reason, the headers, or both
   */
  #writeHead(status, ...rest) {
    const response = this.#response;
    if (this.#isReleased || this.#isFlowing)
      return this.#original.writeHead.call(response, status, ...rest);
    if (this.#intercepted.hasHead) return response;
    this.#intercepted.takeHead(status, rest);
    this.#intercepted.showHeadAsSent();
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
    checkChunk(chunk);
    this.#intercepted.beginHead();
    this.#recording.add(chunk, rest[0]);
    const callback = rest.find((argument) => typeof argument === 'function');
    if (this.#isFlowing && !this.#isClientGone) {
      const encoding = typeof rest[0] === 'string' ? rest[0] : undefined;
      // An error in the callback would tell the handler of a hang-up.
      return this.#original.write.call(response, chunk, encoding, callback && (() => callback()));
    }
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
    if (chunk) checkChunk(chunk);
    this.#intercepted.beginHead();
    if (chunk) this.#lastChunk = this.#recording.add(chunk, encoding);
    if (callback) response.once('finish', callback);
    const content = this.#recording.content({ isSent: this.#isFlowing });
    this.#intercepted.takeEnd();
    this.#give(response.statusCode, content);
    return response;
  }

  #expectParts() {
    this.#intercepted.beginHead();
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
      this.#onHangUp();
      return;
    }
    this.#intercepted.hideProgress();
    if (this.#recording.size > 0) this.#original.write.call(response, this.#recording.bytes);
    else this.#original.flushHeaders.call(response);
  }

  /**
   * The retry wants the rest of the response. But some handlers stop, and some streams never end.
   */
  #onHangUp() {
    const response = this.#response;
    if (this.isGiven) return;
    this.#isClientGone = true;
    clearTimeout(this.#hangUpTimer);
    const patience = this.#isFlowing ? STREAM_PATIENCE : PATIENCE_WITH_KEY;
    this.#hangUpTimer = setTimeout(() => this.#giveUp(), patience).unref();
    if (this.#isFlowing) response.emit('drain'); // a pipe may be waiting for the client
  }

  /** The client gets what it would have got without a key before its connection closes. */
  #onBreak() {
    if (this.isGiven) return;
    if (this.#flowTimer && !this.#isFlowing) this.#flow();
    this.#giveUp();
  }

  #giveUp() {
    const status = this.#intercepted.hasHead ? this.#response.statusCode : 500;
    this.#give(status, { isSent: true, isIncomplete: true });
  }

  /**
   * @param {number} status
   * @param {Content} content
   */
  #give(status, content) {
    clearTimeout(this.#flowTimer);
    clearTimeout(this.#hangUpTimer);
    this.#given = { status, headers: this.#intercepted.addedHeaders, ...content };
    this.#resolve?.(this.#given);
  }
}

exports.RecordedResponse = RecordedResponse;
exports.recordStream = recordStream;
