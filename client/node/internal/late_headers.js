'use strict';
// Koa sends its response after all middleware has returned, so earlier middleware can still add
// headers, such as a renewed token. Those belong to each request: they are not stored, and a replay
// gets the current ones.
const { cookiesIn, withEarlierCookies } = require('./headers.js');

/** @typedef {import('../http/messages.js').Headers} Headers */
/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {import('../http/held.js').HeldResponse} HeldResponse */
/** @typedef {import('../http/recorded.js').RecordedResponse} RecordedResponse */

// We store the status and the body as earlier middleware leaves them, so what describes them counts
// as the handler's.
const DESCRIBES_RESPONSE = new RegExp(
  '^(content-(digest|disposition|encoding|language|location|range|type)|' +
    'etag|last-modified|location|repr-digest|transfer-encoding)$',
);

/** Holds back a response, and tells the headers of the handler from later ones. */
class WithoutLateHeaders {
  #held;
  #response;
  /** @type {Headers | undefined} They exist once earlier middleware goes on. */
  #ofHandler;
  /** @type {string[]} The headers that Koa takes from the handler's error. */
  #ofError = [];
  /** @type {Headers} */
  #late = {};

  /** Whether Koa has ended a response, which it does only once. */
  hasEnded = false;

  /**
   * @param {HeldResponse | RecordedResponse} held
   * @param {import('../http/messages.js').NodeResponse} response
   */
  constructor(held, response) {
    this.#held = held;
    this.#response = response;
  }

  /** The cookies that earlier middleware has set, before the handler or after it. */
  get outerCookies() {
    const ofHandler = cookiesIn(this.#ofHandler ?? {});
    const late = cookiesIn(this.#late).filter((cookie) => !ofHandler.includes(cookie));
    return [...this.#held.outerCookies, ...late];
  }

  /**
   * From now on, earlier middleware sets the headers.
   * @param {any} [error] that the handler has thrown
   */
  endHandler(error) {
    this.#ofHandler = this.#held.addedHeaders;
    this.#ofError = Object.keys(error?.headers ?? {}).map((name) => name.toLowerCase());
  }

  /** @type {import('../http/messages.js').Held['next']} */
  async next(start) {
    this.#late = {};
    const given = await this.#held.next(start);
    if (!given) return given;
    this.hasEnded = true;
    return { ...given, headers: this.#separate(given.headers) };
  }

  reset() {
    this.hasEnded ||= this.#response.writableEnded;
    this.#held.reset();
  }

  /** @param {Response} final */
  send(final) {
    const headers = { ...final.headers, ...this.#late };
    if (!final.isOurs) {
      this.#held.send({ ...final, headers });
      return;
    }
    const { 'Set-Cookie': cookies } = withEarlierCookies(
      final.headers,
      this.#response.getHeaders(),
    );
    // The headers that describe Koa's body must not describe ours.
    this.#held.reset();
    this.#held.send({
      ...final,
      headers: { ...headers, ...(cookies && { 'set-cookie': cookies }) },
      isOurs: false,
    });
  }

  /**
   * Keeps the late headers, and returns those to store.
   * @param {Headers} all
   */
  #separate(all) {
    const ofHandler = this.#ofHandler;
    if (!ofHandler) return all;
    /** @type {Headers} */
    const stored = {};
    for (const [name, value] of Object.entries(all)) {
      const isKept = DESCRIBES_RESPONSE.test(name) || this.#ofError.includes(name);
      if (!isKept && String(value) !== String(ofHandler[name])) this.#late[name] = value;
      // A session writes the handler's changes late. Only the rule replayCookies stores a cookie.
      if (isKept || name === 'set-cookie') stored[name] = value;
      else if (name in ofHandler) stored[name] = ofHandler[name];
    }
    return stored;
  }
}

module.exports = { WithoutLateHeaders };
