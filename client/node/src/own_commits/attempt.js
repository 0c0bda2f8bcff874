'use strict';
// One run of a handler with own commits. The handler's connections are watched until the key has
// its mark, which tells retries that the handler has committed a write.

/**
 * @typedef {object} Mark
 * @property {(always: boolean) => string} call the SQL expression that marks in a transaction
 * @property {(waits: boolean) => Promise<unknown>} alone marks in a transaction of its own
 * @property {number} mayWait the milliseconds for which a mark can wait for the key
 */
/**
 * @typedef {object} Write a transaction of earlier middleware, in which the handler may have
 *   written
 * @property {() => boolean} isOpen
 * @property {() => Promise<boolean>} hasOnlyRead false if the server cannot tell at once
 * @property {() => Promise<boolean>} hasCommitted waits for its end, so call it while it is open
 */

class Attempt {
  #mark;
  #watchedUntil = Infinity;
  /** @type {Promise<unknown> | undefined} */
  #marking;
  /** @type {Promise<unknown> | undefined} It exists once the handler has responded. */
  #closing;
  /** @type {Set<object>} The clients on which it has a query under way, or an open transaction. */
  #busyClients = new Set();
  /** Whether it has done anything that the loss of the commit with its mark would not undo. */
  #hasOtherWork = false;
  /** Whether the server has been allowed to free the key if it has lost the mark. */
  #hasOfferedKey = false;

  /**
   * Whether the handler has asked for a client, has sent a statement, or has announced an effect.
   */
  isUsed = false;
  /** Whether the mark has committed. A write to a bookkeeping table commits without it. */
  hasMark = false;
  /** @type {Set<string>} Those of the statements that have failed while it was watched. */
  sqlstates = new Set();
  /** @type {Map<object, Write>} The latest one of each client. */
  writes = new Map();
  /** @type {Set<object>} The clients on which the handler has begun a transaction itself. */
  ownClients = new Set();

  /** @param {Mark} mark */
  constructor(mark) {
    this.#mark = mark;
  }

  get isWatched() {
    const until = this.#watchedUntil;
    return Number.isFinite(until) ? performance.now() < until : until > 0;
  }

  get hasResponded() {
    return this.#closing !== undefined;
  }

  /** The writes of the handler that still wait for a commit of earlier middleware. */
  get openWrites() {
    return [...this.writes.values()].filter(({ isOpen }) => isOpen());
  }

  /** The milliseconds for which a mark can wait for the key. */
  get markWait() {
    return this.#mark.mayWait;
  }

  /** The text of a query does not show whether its functions write, so this asks the server. */
  async forgetReads() {
    for (const [client, write] of this.writes) {
      if (write.isOpen() && (await write.hasOnlyRead())) this.writes.delete(client);
    }
  }

  /** @param {boolean} always even if the transaction has not written */
  markCall(always) {
    return this.#mark.call(always);
  }

  /**
   * Returns what idempotency_close needs to notice that a crash has lost the mark, and with it a
   * write.
   * @param {boolean} mustKeepKey because of a later effect, or a client that will not retry
   */
  reportMark(mustKeepKey) {
    if (!this.hasMark) return {};
    if (this.#hasOtherWork || mustKeepKey) return { marked: true };
    this.#hasOfferedKey = true;
    return { marked: true, single_commit: true };
  }

  /**
   * The mark has committed.
   * @param {object} [client] whose commit has carried the mark, if that client did nothing else
   */
  onMark(client) {
    const isOnlyWork = client && [...this.#busyClients].every((busy) => busy === client);
    if (!isOnlyWork || this.hasMark) this.#hasOtherWork = true;
    this.hasMark = true;
    this.stopWatching();
  }

  /** The handler sends a statement or asks for a client, whether it is still watched or not. */
  onWork() {
    if (this.hasMark) this.#hasOtherWork = true;
  }

  /** @param {object} client that begins a watched query */
  onBusy(client) {
    this.#busyClients.add(client);
  }

  /** @param {object} client that has neither a query nor an open transaction */
  onIdle(client) {
    this.#busyClients.delete(client);
  }

  /**
   * The attempt has lost its key or its mark. If the server has freed the key of a lost commit, a
   * retry runs, so a further write of this handler needs a mark again.
   */
  onFailure() {
    if (this.#hasOfferedKey) this.#watchedUntil = Infinity;
  }

  /** The server no longer needs a mark. */
  stopWatching() {
    this.#watchedUntil = -Infinity;
  }

  /**
   * The request has failed, but its handler may still write.
   * @param {number} seconds
   */
  watchOnlyFor(seconds) {
    this.#watchedUntil = Math.min(this.#watchedUntil, performance.now() + seconds * 1000);
  }

  /**
   * @param {Promise<unknown>} closing resolves when the server has replied, or has taken too long
   */
  onResponse(closing) {
    this.#closing = closing;
  }

  /**
   * Marks in a transaction of its own. If this throws, the effect must not happen.
   * @param {{ waits?: boolean }} [manner] whether it waits for a transaction that has locked the
   *   key
   */
  async markAlone({ waits = true } = {}) {
    this.#hasOtherWork = true;
    if (!this.isWatched) return;
    this.isUsed = true;
    this.#marking ??= this.#mark.alone(waits).finally(() => (this.#marking = undefined));
    try {
      await this.#marking;
      this.onMark();
    } catch (error) {
      // The key may have been closed a moment ago. Work after the response needs no mark then.
      await this.#closing;
      if (this.isWatched) throw error;
    }
  }
}

exports.Attempt = Attempt;
