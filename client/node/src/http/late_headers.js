'use strict';
// Separates the handler's headers from late ones in Koa. Koa sends its response after all
// middleware has returned, so earlier middleware can still add headers, such as a renewed token.
// These late headers belong to a single request: they are not stored, and a replay gets fresh ones.
const { cookiesIn, withEarlierCookies } = require('./headers.js');

/** @typedef {import('./messages.js').Headers} Headers */
/** @typedef {import('./messages.js').Response} Response */
/** @typedef {import('./held.js').HeldResponse} HeldResponse */
/** @typedef {import('./recorded.js').RecordedResponse} RecordedResponse */

// We store the status and the body as earlier middleware leaves them. These headers describe that
// status and body, so they are stored too, even if they were set late.
const DESCRIBES_RESPONSE = new RegExp(
  '^(content-(digest|disposition|encoding|language|location|range|type)|' +
    'etag|last-modified|location|repr-digest|transfer-encoding)$',
);

/** Holds back a response, and separates the handler's headers from those that are set later. */
class WithoutLateHeaders {
  #held;
  #response;
  /**
   * The headers that the handler has set. Undefined until endHandler().
   * @type {Headers | undefined}
   */
  #ofHandler;
  /** @type {string[]} The headers that Koa takes from the handler's error. */
  #ofError = [];
  /** @type {Headers} */
  #late = {};

  /** Whether Koa has ended a response, which it does only once. */
  hasEnded = false;

  /**
   * @param {HeldResponse | RecordedResponse} held
   * @param {import('./messages.js').NodeResponse} response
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
   * Notes the handler's headers. Any header that is set afterwards comes from earlier middleware.
   * @param {any} [error] that the handler has thrown
   */
  endHandler(error) {
    this.#ofHandler = this.#held.addedHeaders;
    this.#ofError = Object.keys(error?.headers ?? {}).map((name) => name.toLowerCase());
  }

  /** @type {import('./messages.js').Held['next']} */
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
    // Reset first, so that headers about the body that Koa wrote do not stay on our response.
    this.#held.reset();
    this.#held.send({
      ...final,
      headers: { ...headers, ...(cookies && { 'set-cookie': cookies }) },
      isOurs: false,
    });
  }

  /**
   * Moves the late headers to #late, and returns the headers to store.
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
      // Keep late cookies, because session middleware writes the handler's changes only after the
      // handler. A cookie is still stored only if the rule replayCookies names it.
      if (isKept || name === 'set-cookie') stored[name] = value;
      else if (name in ofHandler) stored[name] = ofHandler[name];
    }
    return stored;
  }
}

exports.WithoutLateHeaders = WithoutLateHeaders;
