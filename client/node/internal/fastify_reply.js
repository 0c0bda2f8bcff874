'use strict';
// Holds back a response of Fastify in the hook onSend, or on reply.raw if the handler writes there.
const { validateHeaderName, validateHeaderValue } = require('node:http');
const { finished } = require('node:stream');
const { HeldResponse, STREAMED } = require('../http/held.js');
const { RecordedResponse, recordStream } = require('../http/recorded.js');
const { current, isStale } = require('../transaction.js');
const {
  collected,
  kindOf,
  likelyKindOf,
  payloadOf,
  readableOf,
  unpacked,
} = require('./fastify_payload.js');
const { addedHeaders, cookiesIn, withEarlierCookies } = require('./headers.js');
const { intercept, pin } = require('./overrides.js');
const { canBeTimeout, isTimeoutResponse } = require('./timeouts.js');

/** @typedef {import('../http/messages.js').FastifyReply} Reply */
/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {(error: null, payload: unknown) => void} Send the callback of onSend */
/**
 * A response that waits in onSend, with all the headers that it had on its arrival.
 * @typedef {object} Waiting
 * @property {Send} send
 * @property {unknown} payload as it has arrived
 * @property {import('./fastify_payload.js').Kind} kind
 * @property {Record<string, unknown>} headers
 * @property {Record<string, unknown>} ofHooks those that belong to this request, and are not stored
 */

// These count as the handler's even if an onSend hook sets them. They describe the body, which that
// hook may have changed, and the cookie plugin sets the handler's cookies in its hook.
const OF_HANDLER = /^(content-.*|etag|set-cookie)$/;

/**
 * Resolves when the response has left, or the client has gone. Fastify adds no response after that.
 * @param {Reply} reply
 * @returns {Promise<void>}
 */
const endOf = (reply) =>
  new Promise((resolve) => finished(/** @type {any} */ (reply.raw), () => resolve()));

/**
 * Lets a handler see that it has responded, while its response waits. Only `await reply` goes on
 * waiting, because the code that follows it can count on committed rows. Returns the function that
 * undoes this.
 * @param {Reply} reply
 */
function showAsSent(reply) {
  const then = (/** @type {() => void} */ resolve) => void endOf(reply).then(resolve);
  const undoings = [pin(reply, { sent: true, then }), pin(reply.raw, { headersSent: true })];
  return () => undoings.splice(0).forEach((undo) => undo());
}

/**
 * @param {Reply} reply
 * @param {Record<string, unknown>} headers take the place of all that the reply has
 */
function restoreHeaders(reply, headers) {
  for (const name of Object.keys(reply.getHeaders())) reply.removeHeader(name);
  reply.headers(headers);
}

/**
 * Fastify adds a cookie to the array that it has, so a snapshot needs its own array.
 * @param {Reply} reply
 */
function headersOf(reply) {
  const headers = reply.getHeaders();
  const cookies = headers['set-cookie'];
  return Array.isArray(cookies) ? { ...headers, 'set-cookie': [...cookies] } : headers;
}

/**
 * Finds the headers that earlier onSend hooks have set, such as a renewed token.
 * @param {Reply} reply
 * @param {Record<string, unknown>} beforeHooks
 */
function headersOfHooks(reply, beforeHooks) {
  const changed = Object.entries(reply.getHeaders()).filter(
    ([name, value]) => !OF_HANDLER.test(name) && value !== beforeHooks[name],
  );
  return Object.fromEntries(changed);
}

/**
 * Fastify lets Node check the headers only after the hooks.
 * @param {Reply} reply
 */
function hasValidHeaders(reply) {
  try {
    for (const [name, value] of Object.entries(reply.getHeaders())) {
      validateHeaderName(name);
      validateHeaderValue(name, /** @type {string} */ (value));
    }
    return true;
  } catch {
    return false;
  }
}

/**
 * Node sends the head as UTF-8 if the body is a string, and else as Latin-1. A replay can be a
 * string although the first response was a Buffer, so both leave as bytes if that changes a header.
 * @param {Reply} reply
 */
function keepLatin1(reply) {
  if (!/[\x80-\xff]/.test(String(Object.values(reply.getHeaders())))) return;
  const { raw } = reply;
  for (const name of /** @type {const} */ (['write', 'end'])) {
    /** @type {Function} */
    const send = raw[name];
    raw[name] = (/** @type {unknown} */ body, /** @type {unknown[]} */ ...rest) =>
      send.call(raw, typeof body === 'string' ? Buffer.from(body) : body, ...rest);
  }
}

class HeldReply {
  #reply;
  #isKeyed;
  #hasOwnCommits;
  #before;
  #raw;
  /** The headers as they were before the onSend hooks. */
  #beforeHooks;
  /** @type {import('../http/held.js').Settlers | undefined} */
  #settle;
  /** @type {Waiting | 'raw' | undefined} The response so far. A raw one has bypassed onSend. */
  #given;
  /** @type {import('../transaction.js').Transaction | undefined} That of a handler that runs. */
  #transaction;
  /** @type {Promise<Response> | undefined} That of a timeout before the handler could start. */
  #early;
  /** @type {import('node:stream').Readable | undefined} A stream that only we read so far. */
  #source;
  /** Whether the next payload belongs to a response of ours, which need not be read. */
  #expectsOurs = false;
  #showTruth = () => {};

  /**
   * @param {Reply} reply
   * @param {{ isKeyed: boolean, hasOwnCommits: boolean }} exchange
   */
  constructor(reply, { isKeyed, hasOwnCommits }) {
    this.#reply = reply;
    this.#isKeyed = isKeyed;
    this.#hasOwnCommits = hasOwnCommits;
    this.#before = { statusCode: reply.statusCode, headers: headersOf(reply) };
    this.outerCookies = cookiesIn(this.#before.headers);
    this.#raw = hasOwnCommits
      ? new RecordedResponse(reply.raw)
      : new HeldResponse(reply.raw, isKeyed);
    this.#beforeHooks = this.#before.headers;
    intercept(reply, 'send', (send) => {
      this.noteHeaders();
      return send();
    });
  }

  /** The onSend hooks follow. No plugin can put its hook first, so we note what precedes them. */
  noteHeaders() {
    this.#beforeHooks = this.#reply.getHeaders();
  }

  /** Whether a response has reached our onSend hook. */
  get hasPayload() {
    return typeof this.#given === 'object';
  }

  /** Whether the handler has begun a response on reply.raw. */
  get hasRawHead() {
    return this.#raw.hasHead || this.#reply.raw.headersSent;
  }

  /** @type {import('../http/messages.js').Held['next']} */
  next(start) {
    if (this.#early) return this.#early;
    if (this.#given) this.reset();
    this.#transaction = current.getStore();
    return new Promise((resolve, reject) => {
      this.#settle = { resolve, reject };
      const onRaw = (/** @type {Response | undefined} */ response) => {
        this.#replaceWith('raw');
        resolve(response);
      };
      this.#raw.next(() => {}).then(onRaw, reject);
      start(resolve, reject);
    });
  }

  reset() {
    const reply = this.#reply;
    // After its handlerTimeout, Fastify takes no other response, so ours goes out in that one.
    if (this.#early) return;
    this.#replaceWith(undefined);
    this.#showTruth();
    this.#raw.reset();
    restoreHeaders(reply, this.#before.headers);
    reply.code(this.#before.statusCode);
  }

  /**
   * Passes a response of ours through the earlier onSend hooks, which add headers to each response.
   * @param {Response} ours
   */
  begin(ours) {
    this.#expectsOurs = true;
    this.#reply.code(ours.status).headers(ours.headers);
    this.#reply.send(payloadOf(ours.body, likelyKindOf(ours)));
  }

  /**
   * Takes the payload of a response.
   * @param {any} payload
   * @param {Send} send
   */
  give(payload, send) {
    const reply = this.#reply;
    const canReplace = Boolean(this.#source) && canBeTimeout(reply.statusCode);
    // The first response counts, but a timeout ends a stream that the client has not got yet.
    if (isStale() || (this.#given && !canReplace)) return;
    const kind = kindOf(payload);
    if (kind === 'invalid' || !hasValidHeaders(reply)) {
      // Fastify fails before the commit, or a later hook repairs it. We hold either on reply.raw.
      send(null, payload);
      return;
    }
    const ofHooks = headersOfHooks(reply, this.#beforeHooks);
    const body = unpacked(reply, payload);
    if (!this.#settle && !canBeTimeout(reply.statusCode)) return;
    const transaction = this.#transaction;
    if (isTimeoutResponse(transaction, reply.statusCode)) transaction?.interrupt();
    const waiting = { send, payload, kind, headers: headersOf(reply), ofHooks };
    this.#replaceWith(waiting);
    // Fastify counts a stream as sent only after its end.
    if (kind !== 'stream') this.#showTruth = showAsSent(reply);
    if (this.#expectsOurs) {
      this.#settle?.resolve();
      return;
    }
    const response = this.#responseWith(body, waiting);
    if (!this.#settle) {
      this.#early = response;
      response.catch(() => (this.#early = undefined));
      return;
    }
    const { resolve, reject } = this.#settle;
    response.then(resolve, (error) => {
      if (this.#given !== waiting) return;
      transaction?.interrupt(); // the source of the stream may go on
      reject(error);
    });
  }

  /** @param {Waiting | 'raw' | undefined} given */
  #replaceWith(given) {
    this.#source?.destroy();
    this.#source = undefined;
    this.#given = given;
  }

  /**
   * @param {any} payload
   * @param {Waiting} waiting
   * @returns {Promise<Response>}
   */
  async #responseWith(payload, waiting) {
    const status = Math.trunc(this.#reply.statusCode); // as Node does
    const ofHandler = { ...waiting.headers };
    for (const name of Object.keys(waiting.ofHooks)) {
      if (name in this.#beforeHooks) ofHandler[name] = this.#beforeHooks[name];
      else delete ofHandler[name];
    }
    const headers = addedHeaders(ofHandler, this.#before.headers);
    if (this.#raw.hasBegun && !this.#hasOwnCommits) throw new Error(STREAMED);
    if (waiting.kind !== 'stream') return { status, headers, body: payload || undefined };
    if (this.#isKeyed) return { status, headers, ...(await this.#read(payload, waiting)) };
    payload.on?.('error', () => {}); // Fastify begins to listen only after the commit
    return { status, headers, body: payload, isStream: true };
  }

  /**
   * Reads a stream to its end. With own commits, a slow one reaches the client meanwhile.
   * @param {unknown} stream
   * @param {Waiting} waiting
   * @returns {Promise<Pick<Response, 'body' | 'isSent' | 'isIncomplete'>>}
   */
  async #read(stream, waiting) {
    const type = waiting.headers['content-type'];
    const source = readableOf(stream);
    this.#source = source;
    const flow = (/** @type {unknown} */ output) => {
      if (this.#given !== waiting) return;
      this.#source = undefined;
      this.#raw.release();
      waiting.send(null, output);
    };
    if (!this.#hasOwnCommits && /event-stream/.test(String(type))) throw new Error(STREAMED);
    const content = this.#hasOwnCommits
      ? await recordStream(source, type, flow)
      : { body: await collected(source) };
    if (this.#source === source) {
      this.#source = undefined;
      this.#showTruth = showAsSent(this.#reply);
    }
    return content;
  }

  /** @param {Response} final */
  send(final) {
    const reply = this.#reply;
    const given = this.#given;
    this.#showTruth();
    if (given === 'raw') {
      this.#raw.send(final);
      return;
    }
    this.#raw.release();
    if (final.isSent || !given) return;
    // What the handler has set after its response would not have reached the client.
    restoreHeaders(reply, given.headers);
    const headers = final.isOurs
      ? withEarlierCookies(final.headers, this.#before.headers)
      : final.headers;
    // Fastify would add a cookie to those that it has.
    for (const name of Object.keys(headers)) reply.removeHeader(name);
    reply.code(final.status).headers(headers).headers(given.ofHooks);
    if (final.isStream) {
      given.send(null, final.body);
      return;
    }
    const kind = final.isOurs ? likelyKindOf(final) : given.kind;
    // The server may have written the body in another way.
    if (reply.hasHeader('content-length'))
      reply.header('content-length', String(Buffer.byteLength(final.body ?? '')));
    // Fastify gives a whole body a length, and a response must not have both.
    if (kind !== 'stream' && reply.hasHeader('transfer-encoding'))
      reply.removeHeader('transfer-encoding');
    if (this.#isKeyed) keepLatin1(reply);
    // If a hook passes on undefined, Fastify keeps the payload that it has.
    const nothing = given.payload === undefined ? undefined : null;
    given.send(null, payloadOf(final.body, kind) ?? nothing);
  }
}

module.exports = { HeldReply, endOf };
