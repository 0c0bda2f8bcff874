'use strict';
// Holds back a response of Fastify in the hook onSend, or on reply.raw if the handler writes there.
const { validateHeaderName, validateHeaderValue } = require('node:http');
const { finished } = require('node:stream');
const { HeldResponse, STREAMED } = require('../http/held.js');
const { RecordedResponse, recordStream } = require('../http/recorded.js');
const { current, isStale } = require('../transaction/transaction.js');
const {
  collected,
  kindOf,
  likelyKindOf,
  payloadOf,
  readableOf,
  unpacked,
} = require('./fastify_payload.js');
const { addedHeaders, cookiesIn, withEarlierCookies } = require('../http/headers.js');
const { intercept, pin } = require('../http/overrides.js');
const { canBeTimeout, isTimeoutResponse } = require('../http/timeouts.js');

/** @typedef {import('../http/messages.js').FastifyReply} Reply */
/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {(error: null, payload: unknown) => void} Send the callback of onSend */
/**
 * A response that we hold back in the onSend hook, with all the headers that it had on arrival.
 * @typedef {object} Waiting
 * @property {Send} send
 * @property {unknown} payload as it has arrived
 * @property {import('./fastify_payload.js').Kind} kind
 * @property {Record<string, unknown>} headers
 * @property {Record<string, unknown>} ofHooks the headers that earlier onSend hooks have set. They
 *   belong to this request alone, and are not stored.
 */

// These headers count as the handler's even if an onSend hook sets them. Content-* and ETag
// describe the body, which the hook may have changed, and @fastify/cookie sets the handler's
// cookies in such a hook.
const OF_HANDLER = /^(content-.*|etag|set-cookie)$/;

/**
 * Resolves when the response has left, or the client has gone. Fastify adds no response after that.
 * @param {Reply} reply
 * @returns {Promise<void>}
 */
const endOf = (reply) =>
  new Promise((resolve) => finished(/** @type {any} */ (reply.raw), () => resolve()));

/**
 * Makes the reply look sent to the handler while we hold its response back. Only `await reply`
 * waits for the real end, because the code after it may rely on committed rows. Returns the
 * function that undoes this.
 * @param {Reply} reply
 */
function showAsSent(reply) {
  const then = (/** @type {() => void} */ resolve) => void endOf(reply).then(resolve);
  const undoings = [pin(reply, { sent: true, then }), pin(reply.raw, { headersSent: true })];
  return () => undoings.splice(0).forEach((undo) => undo());
}

/**
 * @param {Reply} reply
 * @param {Record<string, unknown>} headers replace all headers of the reply
 */
function restoreHeaders(reply, headers) {
  for (const name of Object.keys(reply.getHeaders())) reply.removeHeader(name);
  reply.headers(headers);
}

/**
 * Returns a snapshot of the reply's headers. It copies the array of Set-Cookie, because Fastify
 * appends later cookies to that array.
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
 * Whether Node will accept the reply's headers. Fastify finds out only after the onSend hooks,
 * which is after our commit.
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
 * Makes the reply write its body as bytes if a header has a non-ASCII character. Node encodes the
 * headers as UTF-8 if the body is a string, and otherwise as Latin-1. A replay can be a string
 * although the first response was a Buffer, and the two must have the same headers.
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
  #hasOwnCommits;
  #before;
  #raw;
  /** The headers as they were before the onSend hooks. */
  #beforeHooks;
  /** @type {import('../http/held.js').Settlers | undefined} */
  #settle;
  /**
   * The response that we hold back. It is 'raw' if it was written to reply.raw, which bypasses
   * onSend.
   * @type {Waiting | 'raw' | undefined}
   */
  #given;
  /**
   * The transaction of the running handler.
   * @type {import('../transaction/transaction.js').Transaction | undefined}
   */
  #transaction;
  /**
   * The response of a timeout that fired before the handler could start.
   * @type {Promise<Response> | undefined}
   */
  #early;
  /**
   * The response stream that we are reading, as long as the client has got none of it.
   * @type {import('node:stream').Readable | undefined}
   */
  #source;
  /** Whether the next payload is a replay or a refusal from begin(), which we need not read. */
  #expectsOurs = false;
  #undoShowAsSent = () => {};

  /**
   * @param {Reply} reply
   * @param {{ hasOwnCommits: boolean }} exchange
   */
  constructor(reply, { hasOwnCommits }) {
    this.#reply = reply;
    this.#hasOwnCommits = hasOwnCommits;
    this.#before = { statusCode: reply.statusCode, headers: headersOf(reply) };
    this.outerCookies = cookiesIn(this.#before.headers);
    this.#raw = hasOwnCommits ? new RecordedResponse(reply.raw) : new HeldResponse(reply.raw);
    this.#beforeHooks = this.#before.headers;
    intercept(reply, 'send', (send) => {
      this.noteHeaders();
      return send();
    });
  }

  /**
   * Notes the headers just before the onSend hooks run, so that we can tell which headers the hooks
   * add. Our own hook cannot do so, because a plugin cannot put its hook first.
   */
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
    // After handlerTimeout, Fastify accepts no second response. So we keep the timeout's response
    // waiting, and send() replaces its content.
    if (this.#early) return;
    this.#replaceWith(undefined);
    this.#undoShowAsSent();
    this.#raw.reset();
    restoreHeaders(reply, this.#before.headers);
    reply.code(this.#before.statusCode);
  }

  /**
   * Starts to send a replay or a refusal, so that it passes through the earlier onSend hooks, which
   * add headers to each response.
   * @param {Response} ours
   */
  begin(ours) {
    this.#expectsOurs = true;
    this.#reply.code(ours.status).headers(ours.headers);
    this.#reply.send(payloadOf(ours.body, likelyKindOf(ours)));
  }

  /**
   * Receives a payload from our onSend hook, and holds it back until send().
   * @param {any} payload
   * @param {Send} send
   */
  give(payload, send) {
    const reply = this.#reply;
    const canReplace = Boolean(this.#source) && canBeTimeout(reply.statusCode);
    // Ignore the response of an abandoned handler, and any second response. Only a timeout can
    // replace the first response, if that is a stream of which the client has got nothing yet.
    if (isStale() || (this.#given && !canReplace)) return;
    const kind = kindOf(payload);
    if (kind === 'invalid' || !hasValidHeaders(reply)) {
      // Pass an invalid response on, so that Fastify fails before the commit, or a later hook
      // repairs the response. In both cases we hold back the result on reply.raw.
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
    if (kind !== 'stream') this.#undoShowAsSent = showAsSent(reply);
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
    return { status, headers, ...(await this.#read(payload, waiting)) };
  }

  /**
   * Reads a stream to its end. With own commits, a slow stream reaches the client meanwhile.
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
      this.#undoShowAsSent = showAsSent(this.#reply);
    }
    return content;
  }

  /** @param {Response} final */
  send(final) {
    const reply = this.#reply;
    const given = this.#given;
    this.#undoShowAsSent();
    if (given === 'raw') {
      this.#raw.send(final);
      return;
    }
    this.#raw.release();
    if (final.isSent || !given) return;
    // Drop the headers that the handler set after it responded. Without this package, they would
    // not have reached the client either.
    restoreHeaders(reply, given.headers);
    const headers = final.isOurs
      ? withEarlierCookies(final.headers, this.#before.headers)
      : final.headers;
    // Remove each header first, because Fastify appends to Set-Cookie instead of replacing it.
    for (const name of Object.keys(headers)) reply.removeHeader(name);
    reply.code(final.status).headers(headers).headers(given.ofHooks);
    const kind = final.isOurs ? likelyKindOf(final) : given.kind;
    // The body may be ours, and have another length than the handler's.
    if (reply.hasHeader('content-length'))
      reply.header('content-length', String(Buffer.byteLength(final.body ?? '')));
    // Fastify adds Content-Length to a body that is not a stream, and a response must not have both
    // that header and Transfer-Encoding.
    if (kind !== 'stream' && reply.hasHeader('transfer-encoding'))
      reply.removeHeader('transfer-encoding');
    keepLatin1(reply);
    // If a hook passes on undefined, Fastify keeps the previous payload, so removing it takes null.
    const nothing = given.payload === undefined ? undefined : null;
    given.send(null, payloadOf(final.body, kind) ?? nothing);
  }
}

exports.HeldReply = HeldReply;
exports.endOf = endOf;
