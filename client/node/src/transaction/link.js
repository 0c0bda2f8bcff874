'use strict';
// The database client that a handler gets from the pool. Until the response, its queries run in the
// request's transaction. Later queries wait for the commit, and get a connection of their own.
const { callbackify } = require('node:util');
const { refuseCursor } = require('./cursor.js');
const { isCursor, textOf } = require('../postgres/driver.js');
const { locksAfter } = require('../postgres/sql_text.js');

/** @typedef {import('./connection.js').Loan} Loan */

const OVER =
  'pg-idempotency: the transaction of this request has ended. If the handler has to go on after ' +
  'a failure or a timeout, give the route the rule atomic: false.';

/**
 * Reads a member of the object behind a proxy.
 * @param {any} target
 * @param {string | symbol} name
 */
function member(target, name) {
  const value = target[name];
  return typeof value === 'function' ? value.bind(target) : value;
}

/**
 * Makes a query() that has all forms of the driver: with a promise, a callback or a cursor.
 * @param {(query: any[]) => Promise<any>} run
 */
function queryFunction(run) {
  return (/** @type {any[]} */ ...query) => {
    const [first] = query;
    if (isCursor(first)) {
      run(query).catch((error) => refuseCursor(query, error));
      return first;
    }
    if (first?.callback) query[0] = { ...first, callback: undefined };
    const callback = typeof query.at(-1) === 'function' ? query.pop() : first?.callback;
    const result = run(query);
    return callback ? callbackify(() => result)(callback) : result;
  };
}

class Link {
  #transaction;
  #pool;
  /** @type {Promise<Loan> | undefined} */
  #own;
  #locks = 0;
  /** The pool closes a client that is released with an error. */
  #isDiscarded = false;
  /** @type {any} The properties that the handler has set on its client. */
  #notes;

  isReleased = false;

  /**
   * @param {import('./transaction.js').Transaction} transaction
   * @param {import('pg').Pool} pool
   */
  constructor(transaction, pool) {
    this.#transaction = transaction;
    this.#pool = pool;
  }

  /** Whether it still needs the session of the request, to release an advisory lock. */
  get holdsLock() {
    return this.#locks > 0;
  }

  /**
   * Keeps the connection of the request after its end.
   * @param {Loan} loan
   */
  inherit(loan) {
    this.#own = Promise.resolve(loan);
  }

  /**
   * The client of the request, with the query() and the release() of this link. Properties that the
   * handler sets stay with the link, because query builders note there whether a
   * transaction is open.
   * @param {any} client
   */
  asClient(client) {
    this.#notes = Object.assign(Object.create(client), {
      query: this.query,
      release: this.release,
    });
    /** @type {ProxyHandler<any>['get']} */
    const get = (notes, name) => (Object.hasOwn(notes, name) ? notes[name] : member(client, name));
    return new Proxy(this.#notes, { get });
  }

  /**
   * A pool gives the next borrower a client with its notes, such as which statements
   * it has prepared.
   * @param {object} client
   */
  leaveNotesOn(client) {
    if (this.#isDiscarded) return;
    const notes = Object.getOwnPropertyDescriptors(this.#notes);
    for (const name of Reflect.ownKeys(notes)) {
      if (name !== 'query' && name !== 'release')
        Reflect.defineProperty(client, name, Reflect.get(notes, name));
    }
  }

  query = queryFunction(async (query) => {
    const transaction = this.#transaction;
    const text = textOf(query);
    if (this.#isDiscarded) throw new Error('pg-idempotency: this client was closed by release()');
    if (!transaction.isLeft) {
      const result = transaction.query(this, query);
      if (transaction.queries === 'run') this.#locks = locksAfter(this.#locks, text);
      return result;
    }
    // The rest of a transaction that was rolled back must not be committed.
    if (this.isReleased || transaction.isInTransaction(this)) throw new Error(OVER);
    await transaction.outcome();
    const { client } = await (this.#own ??= this.#connect());
    this.#locks = locksAfter(this.#locks, text);
    return client.query(...query);
  });

  release = (/** @type {unknown} */ error) => {
    if (this.isReleased) return;
    this.isReleased = true;
    this.#isDiscarded = Boolean(error);
    const transaction = this.#transaction;
    const isRunning = transaction.queries === 'run';
    if (isRunning) this.#locks = 0; // they stay in the session, as they do in a pool
    if (error) transaction.onDiscard(this);
    transaction.onRelease(this);
    if (isRunning) return;
    // Queries that wait for the outcome come first. Closing a connection releases its locks.
    const giveBack = async () => (await this.#own)?.release(error || this.#locks > 0);
    transaction
      .outcome()
      .then(giveBack, giveBack)
      .catch(() => {});
  };

  /** @returns {Promise<Loan>} */
  async #connect() {
    const client = await this.#pool.connect();
    return { client, release: (discards) => client.release(discards) };
  }
}

exports.Link = Link;
exports.OVER = OVER;
exports.member = member;
exports.queryFunction = queryFunction;
