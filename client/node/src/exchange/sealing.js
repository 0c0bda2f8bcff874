'use strict';
// Keeps the hash and the response of a request from PostgreSQL: keys the fingerprint, seals what
// idempotency_close gets, and unseals replays. docs/formats.md has the rules.
const { logError } = require('../base/log.js');
const { labelOf } = require('../base/sealing_format.js');
const { isOtherSecret, unreadableReply } = require('./responses.js');

/** @typedef {import('../base/sealing_format.js').Content} Content */
/** @typedef {import('../http/messages.js').Headers} Headers */
/** @typedef {import('./store.js').Opening} Opening */
/** @typedef {import('./store.js').Reply} Reply */

const STATUS_OF_STEP = 200;
/** A key's row and the row behind its redirect can have different secrets. */
const ADOPTIONS_MAX = 2;
/** For a request without a key, which idempotency_open refuses whatever its fingerprint is. */
const NO_FINGERPRINT = '0'.repeat(64);

const CANNOT_BE_OPENED =
  'has a stored response that cannot be opened, so its retry gets a 409 outcome_unknown. The row ' +
  'was changed or copied, or belongs to another secret.';

/**
 * Capitalizes the name of a header as PostgreSQL does in its replies.
 * @param {string} name in lower case
 */
const capitalized = (name) =>
  name === 'etag' ? 'ETag' : name.replace(/(?<=^|-)[a-z]/g, (letter) => letter.toUpperCase());

/** The secret and the fingerprint of one request, which all its steps and attempts share. */
class Sealing {
  #secrets;
  #store;
  #route;
  #owner;
  #hashes;
  #olderHashes;
  /** @type {import('../base/sealing_format.js').Secret | undefined} None without a key. */
  #secret;
  /** What idempotency_open gets: the current fingerprint, followed by the older ones. */
  #fingerprints = [NO_FINGERPRINT];

  /**
   * Throws if the request has a key, and the application has no secret.
   * @param {Pick<import('./exchange.js').Parts, 'shared' | 'route'>} parts
   * @param {import('../http/body.js').Fingerprints & { owner: string, hasKey: boolean }} request
   */
  constructor({ shared: { secrets, store }, route }, { owner, hashes, olderHashes, hasKey }) {
    this.#secrets = secrets;
    this.#store = store;
    this.#route = route;
    this.#owner = owner;
    this.#hashes = hashes;
    this.#olderHashes = olderHashes;
    if (!hasKey) return;
    this.#secret = secrets.first();
    this.#fingerprints = this.#keyedWith(this.#secret);
  }

  /**
   * Opens the key with a keyed fingerprint, and again if its row has another of our secrets.
   * Resolves with the last reply, unsealed.
   * @param {Opening} opening
   * @param {(request: import('./store.js').KeyedOpening, isRepeated: boolean) => Promise<Reply>}
   *   call runs idempotency_open
   */
  async open(opening, call) {
    for (let adoptions = 0; ; adoptions++) {
      const [fingerprint, ...older] = this.#fingerprints;
      const members = { fingerprint, older_fingerprints: older.length > 0 ? older : undefined };
      const reply = await call({ ...opening, ...members, sealed: true }, adoptions > 0);
      const stored = reply.next === 'send' && reply.claim && JSON.parse(reply.claim).fingerprint;
      if (!stored) return this.unseal(reply, opening.step);
      if (adoptions === ADOPTIONS_MAX || !(await this.#adopt(stored))) return reply;
    }
  }

  /**
   * @param {number} status
   * @param {Content} content
   */
  sealResponse(status, content) {
    return this.#seal({ status }, content);
  }

  /**
   * @param {string} step its name
   * @param {Buffer} result as JSON
   */
  sealStep(step, result) {
    return this.#seal({ status: STATUS_OF_STEP, step }, { headers: [], body: result });
  }

  /**
   * Puts the stored response or result into a reply, or returns a 409 if that fails. Problems and
   * plain rows stay as they are.
   * @param {Reply} reply
   * @param {string} [step] the name of the step that was opened
   * @returns {Reply}
   */
  unseal(reply, step) {
    const { next, status = 0, body } = reply;
    // After a commit, we still have the response that we have sealed.
    if (next !== 'send' && next !== 'skip') return reply;
    const label = body && labelOf(body);
    if (!label) {
      // PostgreSQL has noticed by itself that we could not read the row.
      if (isOtherSecret(reply)) logError(this.#route.error(CANNOT_BE_OPENED));
      return reply;
    }
    // A step can also get the response of the whole request, if a concurrent retry has finished.
    const row = { owner: this.#owner, status, step: next === 'skip' ? step : undefined };
    const secret = this.#secrets.find(label);
    for (const fingerprint of this.#fingerprints) {
      const content = secret?.unseal({ ...row, fingerprint }, body);
      if (content) return this.#replyWith(content, reply);
    }
    logError(this.#route.error(CANNOT_BE_OPENED));
    return unreadableReply(this.#route, this.#store.errorUrl);
  }

  /**
   * Goes on under the secret of a stored fingerprint. Returns false if we lack that secret.
   * @param {string} stored
   */
  async #adopt(stored) {
    const label = labelOf(Buffer.from(stored, 'hex'));
    const secret = label ? this.#secrets.find(label) : this.#secrets.first();
    if (!secret) return false;
    // A plain hash reaches PostgreSQL only here, where the key has a plain one already.
    const candidates = label ? this.#keyedWith(secret) : this.#hashes;
    const isKnown =
      candidates.includes(stored) || (!label && (await this.#olderHashes()).includes(stored));
    this.#fingerprints = [isKnown ? stored : candidates[0]];
    this.#secret = secret;
    return true;
  }

  /** @param {import('../base/sealing_format.js').Secret} secret */
  #keyedWith(secret) {
    return this.#hashes.map((hash) => secret.fingerprint(this.#owner, hash));
  }

  /**
   * @param {{ status: number, step?: string }} row
   * @param {Content} content
   */
  #seal(row, content) {
    const secret = this.#secret ?? this.#secrets.first();
    return secret.seal({ ...row, owner: this.#owner, fingerprint: this.#fingerprints[0] }, content);
  }

  /**
   * @param {Content} content
   * @param {Reply} reply its headers are only stand-ins, except for Idempotent-Replay
   * @returns {Reply}
   */
  #replyWith(content, reply) {
    /** @type {Headers} */
    const headers = {};
    const cookies = [];
    for (const [name, value] of content.headers) {
      if (name === 'set-cookie') cookies.push(value);
      else headers[capitalized(name)] = value;
    }
    if (cookies.length > 0 && this.#route.rules.replayCookies?.length)
      headers['Set-Cookie'] = cookies;
    const replay = reply.headers['Idempotent-Replay'];
    if (replay) headers['Idempotent-Replay'] = replay;
    return { ...reply, headers, body: content.body.length > 0 ? content.body : undefined };
  }
}

exports.Sealing = Sealing;
