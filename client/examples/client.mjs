// A client for writes with an Idempotency-Key, for browsers and for Node 26 or later.
// write() retries one request. Writes also keeps it across a reload and a new login.
//
// - Writes stores the body, so send card numbers and passwords with write(url, body, newKey()).
// - Both give up after 23 hours, because a later retry would run again. If you change
//   idempotency.key_ttl, set the option lifetime a little below it.
// - Writes takes every redirect for the way to the login, so respond to a write with a 2xx. If
//   nobody is signed in when you send a write, it is not stored.
// - Another tab can change a session cookie unnoticed. With cookies, also send the user's id in a
//   header, and let your server respond with 401 if it differs.
//
// The first argument of send() names the user's action. While that action is pending, another click
// reuses its key and body. Afterwards the same name starts a new write, so disable the button on
// success. The outcome is done, refused (let the user correct the input), signed_out, or unknown.
// After unknown, let the user check what has happened, and then call writes.forget(name).
//
//     import { Writes } from './client.mjs';
//     // Runs before each attempt. Your login stores the user and the token.
//     const writes = new Writes(() => {
//       const login = JSON.parse(localStorage.getItem('login'));
//       if (!login) return null;
//       return { user: login.id, headers: { Authorization: `Bearer ${login.token}` } };
//     });
//     function show({ name, outcome }) {
//       document.querySelector('output').textContent = `${name}: ${outcome}`;
//     }
//     document.querySelector('#order').onclick = async () => {
//       show(await writes.send('order cart 7', '/orders', { sku: 'A-1', quantity: 2 }));
//     };
//     // Call this when the page has loaded, and after each login.
//     writes.resume().then((results) => results.forEach(show));

/**
 * Further members go to fetch(), such as method, credentials and signal.
 * @typedef {Omit<RequestInit, 'headers' | 'body'> & {
 *   headers?: HeadersInit | (() => Promise<HeadersInit | undefined>),
 *   timeout?: number, lifetime?: number, since?: number }} Options
 * headers can be a function, which runs before each attempt. timeout limits one attempt. No attempt
 * begins later than lifetime after since, when the key was first sent. All are in milliseconds.
 *
 * @typedef {{ user: string | number, headers?: HeadersInit }} Session
 * @typedef {{ key: string, url: string, method: string, body: unknown, since: number }} Pending
 * @typedef {'done' | 'refused' | 'signed_out' | 'unknown'} Outcome
 * @typedef {{ name: string, body: unknown, outcome: Outcome, response?: Response }} Result
 */

const TIMEOUT = 30_000;
const LIFETIME = 23 * 3_600_000; // the server forgets a key after a day
const LONGEST_PAUSE = 30_000;

// After these errors, the first request with the key may have taken effect.
const CODES_OF_DOUBT = [
  'outcome_unknown',
  'response_not_kept',
  'idempotency_key_expired',
  'idempotency_key_reuse',
];

export class OutcomeUnknown extends Error {
  constructor() {
    super('Nobody knows whether this write took effect. Look before you send it again.');
  }
}

class SignedOut extends Error {}

/** Returns a UUID of version 7. A page without HTTPS has no crypto.randomUUID(). */
export function newKey() {
  const bytes = crypto.getRandomValues(new Uint8Array(10));
  bytes[0] = 0x70 | (bytes[0] & 0x0f); // the version
  bytes[2] = 0x80 | (bytes[2] & 0x3f); // the variant
  const random = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
  const time = Date.now().toString(16).padStart(12, '0');
  return (time + random).replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/**
 * Sends JSON until a retry cannot help, and returns that response. Each retry has the same key and
 * the same bytes. After a 401, call it again with the same key. Throws OutcomeUnknown if the time
 * is over, or if a redirect leads to an HTML page, which can be the login.
 * @param {string | URL} url
 * @param {unknown} body
 * @param {string} [key]
 * @param {Options} [options]
 * @returns {Promise<Response>}
 */
export async function write(url, body, key = newKey(), options = {}) {
  const { headers, timeout = TIMEOUT, lifetime = LIFETIME, since = Date.now(), ...rest } = options;
  const init = { method: 'POST', ...rest, body: JSON.stringify(body) };
  const end = since + lifetime;
  // Throws if they are not valid, which fetch() reports like a lost response.
  new Request(url, init);

  for (let pause = 500; Date.now() < end; pause = Math.min(2 * pause, LONGEST_PAUSE)) {
    const current = new Headers(typeof headers === 'function' ? await headers() : headers);
    if (!current.has('Content-Type')) current.set('Content-Type', 'application/json');
    current.set('Idempotency-Key', key);

    const response = await attempt(url, { ...init, headers: current }, timeout);
    if (response && !(await isTemporary(response))) {
      const isPage = response.headers.get('Content-Type')?.includes('html');
      if (response.redirected && isPage) throw new OutcomeUnknown();
      return response;
    }

    // The random part keeps the clients of an outage from coming back together.
    const wait = retryAfter(response) + pause * (0.5 + Math.random() / 2);
    if (Date.now() + wait >= end) break;
    await sleep(wait, init.signal);
  }
  throw new OutcomeUnknown();
}

/** Keeps the key and the body of each write until its outcome is known. */
export class Writes {
  #session;
  #storage;

  /**
   * @param {() => Session | null | undefined | Promise<Session | null | undefined>} session
   * Returns who is signed in now, even if that has changed in another tab. A key belongs to one
   * user, so a write that went out as another user would run again, in the wrong account.
   * @param {Storage} [storage]
   */
  constructor(session, storage = localStorage) {
    this.#session = session;
    this.#storage = storage;
  }

  /**
   * Stores a write, and sends it. If this user has a pending one with the name, sends that instead.
   * @param {string} name What the user means, such as `pay ${cart.id}`.
   * @param {string | URL} url
   * @param {unknown} body
   * @param {Omit<Options, 'headers' | 'since' | 'redirect'>} [options] Only method is stored.
   * @returns {Promise<Result>}
   */
  async send(name, url, body, options = {}) {
    const prefix = prefixOf(await this.#session());
    if (!prefix) return { name, body, outcome: 'signed_out' };

    const isNew = !this.#read(prefix + name);
    if (isNew) {
      // The URL becomes absolute, because another page can resume the write.
      const request = new Request(url, { method: options.method ?? 'POST' });
      const pending = { key: newKey(), url: request.url, method: request.method, body };
      this.#storage.setItem(prefix + name, JSON.stringify({ ...pending, since: Date.now() }));
    }
    return this.#finish(prefix, name, isNew, options);
  }

  /**
   * Sends all pending writes of this user again, at the same time.
   * @param {Omit<Options, 'headers' | 'since' | 'redirect' | 'method'>} [options]
   * @returns {Promise<Result[]>}
   */
  async resume(options = {}) {
    const prefix = prefixOf(await this.#session());
    if (!prefix) return [];
    const items = Object.keys(this.#storage).filter((item) => item.startsWith(prefix));
    const names = items.map((item) => item.slice(prefix.length));
    return Promise.all(names.map((name) => this.#finish(prefix, name, false, options)));
  }

  /**
   * Drops a write whose outcome the user has checked. The next one with its name gets a new key.
   * @param {string} name
   */
  async forget(name) {
    const prefix = prefixOf(await this.#session());
    if (prefix) this.#storage.removeItem(prefix + name);
  }

  /**
   * @param {string} item
   * @returns {Pending} Null if there is none.
   */
  #read(item) {
    return JSON.parse(this.#storage.getItem(item) ?? 'null');
  }

  /**
   * @param {string} prefix
   * @param {string} name
   * @param {boolean} isNew
   * @param {Options} options
   * @returns {Promise<Result>}
   */
  async #finish(prefix, name, isNew, options) {
    const { key, url, method, body, since } = this.#read(prefix + name);
    let attempts = 0;
    const headers = async () => {
      const session = await this.#session();
      if (prefixOf(session) !== prefix) throw new SignedOut();
      attempts += 1;
      return session?.headers;
    };
    const send = () =>
      write(url, body, key, { ...options, method, headers, since, redirect: 'manual' });

    try {
      let response = await send();
      let outcome = await outcomeOf(response, isNew && attempts === 1);
      if (outcome === 'unproven') {
        // If the handler has sent that error, it is stored, and comes back as a replay.
        response = await send();
        outcome = await outcomeOf(response, false);
      }
      if (outcome === 'unproven') outcome = 'unknown';

      // Meanwhile, another click or tab may have finished this write, and begun the next one.
      const isKnown = outcome === 'done' || outcome === 'refused';
      if (isKnown && this.#read(prefix + name)?.key === key)
        this.#storage.removeItem(prefix + name);
      return { name, body, outcome, response };
    } catch (error) {
      if (error instanceof SignedOut) return { name, body, outcome: 'signed_out' };
      if (error instanceof OutcomeUnknown) return { name, body, outcome: 'unknown' };
      throw error;
    }
  }
}

/**
 * Returns how the stored items of a user begin, or nothing without a user.
 * @param {Session | null | undefined} session
 */
function prefixOf(session) {
  if (!session) return undefined;
  if (!['string', 'number'].includes(typeof session.user)) {
    throw new TypeError('The session needs the id of its user, as a string or a number.');
  }
  return `pending-write ${encodeURIComponent(session.user)} `;
}

/**
 * @param {Response} response
 * @param {boolean} isOnlyAttempt
 * @returns {Promise<Outcome | 'unproven'>}
 */
async function outcomeOf(response, isOnlyAttempt) {
  if (response.ok) return 'done';
  // A browser gives a redirect the status 0.
  if (response.status < 400 || response.status === 401) return 'signed_out';
  const { code = '', reason } = await problemOf(response);
  if (CODES_OF_DOUBT.includes(code) || reason === 'one_time_secret') return 'unknown';
  if (isOnlyAttempt || response.headers.has('Idempotent-Replay')) return 'refused';
  // The error can come from a proxy or a CSRF check, and says nothing about earlier attempts.
  return 'unproven';
}

/** @param {Response} response */
async function isTemporary(response) {
  const { status, headers } = response;
  if (status < 400 || headers.has('Idempotent-Replay')) return false;
  const { code } = await problemOf(response);
  if (code === 'outcome_unknown') return false;
  if (code === 'request_in_progress' || headers.has('Retry-After')) return true;
  return status >= 500 || status === 408 || status === 429;
}

/**
 * @param {Response} response
 * @returns {Promise<{ code?: string, reason?: string }>}
 */
async function problemOf(response) {
  try {
    return (await response.clone().json()) ?? {};
  } catch {
    return {}; // not JSON, such as the error page of a proxy
  }
}

/**
 * Returns the milliseconds that the server asks for. The header has seconds or a date.
 * @param {Response | undefined} response
 */
function retryAfter(response) {
  const value = response?.headers.get('Retry-After') ?? '';
  const wait = /^\d+$/.test(value) ? 1000 * Number(value) : Date.parse(value) - Date.now();
  return wait > 0 ? wait : 0;
}

/**
 * Returns the response when all of it has arrived, or nothing if the connection fails or is silent.
 * @param {string | URL} url
 * @param {RequestInit} init
 * @param {number} timeout
 */
async function attempt(url, { signal, ...init }, timeout) {
  signal?.throwIfAborted();
  const controller = new AbortController();
  const abort = () => controller.abort();
  const timer = setTimeout(abort, timeout);
  signal?.addEventListener('abort', abort);
  try {
    const response = await fetch(url, { ...init, signal: controller.signal });
    await response.clone().arrayBuffer();
    return response;
  } catch {
    signal?.throwIfAborted();
    return undefined;
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener('abort', abort);
  }
}

/**
 * @param {number} milliseconds
 * @param {AbortSignal | null} [signal]
 */
async function sleep(milliseconds, signal) {
  signal?.throwIfAborted();
  await new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', wake);
      resolve(undefined);
    };
    const timer = setTimeout(wake, milliseconds);
    signal?.addEventListener('abort', wake);
  });
  signal?.throwIfAborted();
}
