'use strict';
// The transaction of a request, from its first statement to its end. The handler's queries arrive
// through the pool, and the state of the transaction decides what happens to each query.
const { AsyncLocalStorage } = require('node:async_hooks');
const { READ_ONLY } = require('../postgres/read_only.js');
const { Connection } = require('./connection.js');
const { RunningCursor } = require('./cursor.js');
const { DeferredConstraints } = require('./deferred.js');
const { QueryReplaced, isCursor } = require('../postgres/driver.js');
const { Guard, statementsOf } = require('./guard.js');
const { Link, OVER } = require('./link.js');
const { Savepoints } = require('./savepoints.js');
const { Scheduler } = require('./scheduler.js');
const { Session, limitError, reasons } = require('./session.js');
const { within } = require('../base/waiting.js');

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/driver.js').Query} Query */
/** @typedef {keyof typeof QUERIES} State */

/**
 * For each state, what happens to a new query of the handler. The usual way is from the first to
 * "ended". lend(), finish(), stop(), interrupt(), resume() and abandon() make all transitions.
 */
const QUERIES = /** @type {const} */ ({
  opening: 'refused', //   the handler has not begun
  running: 'run',
  finishing: 'run', //     it has responded, but has not ended a transaction of its own
  closing: 'wait', //      our last statements run
  ended: 'pool', //        the outcome is known
  stopped: 'refused', //   the handler has thrown, or the request has failed
  abandoned: 'refused', // the client's retry takes its place
  interrupted: 'refused', // something else has responded for it. This state is final.
});

const PATIENCE = 10_000;

/** @type {AsyncLocalStorage<Transaction | undefined>} */
const current = new AsyncLocalStorage();

class Transaction {
  /** @type {State} */
  #state = 'opening';
  #savepoints;
  #guard;
  #scheduler;
  /** @type {Link[]} */
  #links = [];
  /** @type {(() => void) | undefined} ends the wait of finish() */
  #onClosing;
  /** Whether the work that waits for the end may run. */
  #outcome = Promise.withResolvers();
  /** @type {{ link: object, reply: Promise<unknown> } | undefined} The handler's latest query. */
  #lastSent;

  /** Whether the handler has sent a query. */
  isUsed = false;

  /** @param {import('./pool.js').Database} database */
  constructor({ pool, take, begin, checkStatements }) {
    this.pool = pool;
    this.connection = new Connection(() => current.run(undefined, take), begin);
    const session = new Session(this.connection);
    const deferred = new DeferredConstraints(checkStatements, session);
    const savepoints = new Savepoints(session, deferred);
    this.session = session;
    this.deferred = deferred;
    this.#savepoints = savepoints;
    this.#guard = new Guard({
      session,
      savepoints,
      deferred,
      send: (...args) => this.#send(...args),
    });
    this.#scheduler = new Scheduler({
      isFree: ({ link }) =>
        !link || Boolean(session.failure) || (savepoints.owner?.link ?? link) === link,
      isTransaction: ({ link, begins }) => begins || savepoints.isInTransaction(link),
      onEnd: () => this.#closeIfFinished(),
    });
  }

  /** The fate of a new query of the handler. */
  get queries() {
    return QUERIES[this.#state];
  }

  /** Whether the handler has finished, so that its queries get connections of their own. */
  get isLeft() {
    return this.queries === 'wait' || this.queries === 'pool';
  }

  /** Whether the request has failed without its handler, which may still run. */
  get isInterrupted() {
    return this.#state === 'interrupted';
  }

  /** Whether a transaction of the handler has waited in vain for the end of another one. */
  get hasWaitedForTimer() {
    return this.#scheduler.hasWaitedForTimer;
  }

  /** Whether so many savepoints have written that other sessions of the server slow down. */
  get hasTooManySavepoints() {
    return this.#savepoints.hasOverflowed;
  }

  /**
   * Whether it waits for the handler, and has done so for some time.
   * @param {number} milliseconds
   */
  hasBeenQuiet(milliseconds) {
    return this.queries === 'run' && this.#scheduler.hasBeenQuiet(milliseconds);
  }

  /** @param {object} link */
  isInTransaction(link) {
    return this.#savepoints.isInTransaction(link);
  }

  /**
   * Calls a function whose queries belong to this transaction.
   * @template Result
   * @param {() => Result} operation
   */
  lend(operation) {
    this.#state = 'running';
    return current.run(this, operation);
  }

  /**
   * Waits until the handler has ended the transactions that are open or waiting. Many handlers
   * respond before that. Some never end them, so their work would not be committed.
   */
  async finish() {
    if (this.#state === 'running') this.#state = 'finishing';
    this.#closeIfFinished();
    while (this.#state === 'finishing') {
      await within(PATIENCE, new Promise((resolve) => (this.#onClosing = () => resolve(true))));
      if (this.hasBeenQuiet(PATIENCE)) throw limitError(reasons.unendedTransaction);
    }
  }

  #closeIfFinished() {
    if (this.#state !== 'finishing') return;
    const hasTransaction = this.#savepoints.hasTransaction || this.#scheduler.hasBegin;
    if (hasTransaction && !this.session.failure) return;
    this.#state = 'closing';
    this.#onClosing?.();
  }

  /** Refuses further queries of a handler that has not finished. */
  stop() {
    if (this.queries === 'run') this.#state = 'stopped';
  }

  /** The handler still runs, but the request fails without it. So it must never commit again. */
  interrupt() {
    if (this.#state !== 'running') return;
    this.#state = 'interrupted';
    this.#outcome.resolve(false);
  }

  /** The request has got the response of its handler, so later work can run. */
  resume() {
    if (this.#state === 'interrupted') return;
    this.#state = 'ended';
    this.#outcome.resolve(true);
  }

  /** The request has failed. Work that waits is refused, but a timer of the handler can go on. */
  fail() {
    this.#outcome.resolve(false);
    this.resume();
  }

  /** The client's retry takes its place, and does all of its work again. */
  abandon() {
    this.#state = 'abandoned';
    this.#outcome.resolve(false);
  }

  /** Resolves when other connections can see its rows. Rejects if the work must not run. */
  async outcome() {
    if (this.#state !== 'ended' && !(await this.#outcome.promise)) throw new Error(OVER);
  }

  /**
   * Runs our first statement and sets the savepoint of the operation, in one round trip.
   * @param {Statement} statement
   * @param {boolean} [isRepeated] whether an earlier call has set that savepoint already
   */
  async open(statement, isRepeated = false) {
    const rows = await this.deferred.ask({
      before: isRepeated ? [{ text: 'RELEASE operation' }, statement] : [statement],
      name: 'idempotency_has_deferrable',
      after: [{ text: 'SAVEPOINT operation' }],
    });
    this.session.statementSavepoint.useOperation();
    return rows[rows.length - 1];
  }

  /** Waits for the statements that the handler has sent and has not awaited. */
  async drain() {
    if (!this.#scheduler.isEmpty) await this.#afterHandler(async () => {});
  }

  /**
   * Undoes the work of the handler but keeps the key, and runs a statement.
   * @param {Statement} statement
   */
  undo(statement) {
    return this.#afterHandler(async () => {
      this.session.statementSavepoint.leave();
      await this.connection.run([{ text: 'ROLLBACK TO operation' }, statement]);
      this.session.failure = undefined;
    });
  }

  /** Undoes the work of the handler. Resolves with whether it had any effect. */
  async undoAndAsk() {
    if (!this.isUsed) return false;
    const { session } = this;
    return this.#afterHandler(
      async () =>
        Boolean(session.failure) ||
        session.hasNotified ||
        session.endAndAsk(['ROLLBACK TO operation']),
    );
  }

  /**
   * Runs our last statements and commits, in one round trip, and gives the connection back.
   * @param {Statement[]} statements
   */
  commit(statements = []) {
    return this.#afterHandler(async () => {
      if (this.session.failure) throw this.session.failure;
      if (!this.connection.isTaken) return;
      const { session } = this;
      const reset = [...session.recovery(), ...session.requestSettings.restore()];
      await this.connection.commit([...reset, ...statements]);
      this.#release();
    });
  }

  /** Rolls back everything that is not committed, and gives the connection back. */
  async end() {
    const { connection } = this;
    this.stop();
    if (!connection.isTaken && this.#scheduler.isEmpty) return;
    await this.#afterHandler(async () => {
      if (!connection.isTaken) return;
      await connection.run([{ text: 'ROLLBACK' }]).catch(() => (connection.isSpoiled = true));
      this.#release();
    });
  }

  /**
   * Calls a function after the statements of the handler that can run. The others wait for a
   * transaction that will never end, and none of them may come between our last statements.
   * @template Result
   * @param {() => Promise<Result>} action
   * @returns {Promise<Result>}
   */
  #afterHandler(action) {
    const run = async () => {
      this.#scheduler.refuseWaiting(() => new Error(OVER));
      await this.#savepoints.check();
      return action();
    };
    return this.#scheduler.add({ run });
  }

  #release() {
    const loan = this.connection.detach();
    const holders = this.#links.filter((link) => link.holdsLock);
    const hasRefusedUnlock = this.session.usesLocks && this.session.isDoomed;
    // Only this session can release its advisory locks. If it cannot be left to the one client that
    // will do so, closing it releases them.
    if (holders.length === 1 && !hasRefusedUnlock) holders[0].inherit(loan);
    else loan.release(holders.length > 0 || hasRefusedUnlock);
  }

  /**
   * The client that pool.connect() returns to the handler.
   * @param {import('pg').Pool} pool
   */
  async connect(pool) {
    if (this.queries !== 'run') throw new Error(OVER);
    const { connection } = this;
    const take = async () => {
      if (!connection.isTaken) await this.#guard.begin();
      return connection.driver.client;
    };
    const client = await (connection.isTaken ? take() : this.#scheduler.add({ run: take }));
    // All links share this client, and TypeORM adds a listener for each of them.
    client.setMaxListeners?.(0);
    const link = new Link(this, pool);
    this.#links.push(link);
    return link.asClient(client);
  }

  /**
   * The handler has released a client. This ends a transaction that it has left open.
   * @param {Link} link
   */
  onRelease(link) {
    const { connection } = this;
    const mayBeOpen = this.isInTransaction(link) || this.#scheduler.hasBegin;
    if (this.queries === 'run' && mayBeOpen)
      this.#scheduler.add({ link, run: () => this.#guard.rollBackReleased(link) }).catch(() => {});
    // A link that is still in use would take the notes of the others for its own.
    if (!connection.isTaken || this.#links.some(({ isReleased }) => !isReleased)) return;
    for (const one of this.#links) one.leaveNotesOn(connection.driver.client);
    this.#links = this.#links.filter(({ holdsLock }) => holdsLock);
  }

  /**
   * Without this package, the pool would now close the connection of this link. That is how an
   * application recovers from a failover, so we must not keep a read-only or silent connection.
   * @param {Link} [link] none after an error of pool.query()
   */
  onDiscard(link) {
    const { connection } = this;
    if (connection.sqlstates.has(READ_ONLY)) connection.isSpoiled = true;
    if (link && connection.isTaken && this.#lastSent?.link === link)
      connection.driver.limitAbandoned(this.#lastSent.reply);
  }

  /**
   * A query of the handler. Throws if it is refused.
   * @param {object} link stands for the connection that the query would have without this package
   * @param {Query} query
   */
  query(link, query) {
    if (this.queries !== 'run') throw new Error(OVER);
    this.isUsed = true;
    const statements = statementsOf(query);
    const begins = statements.some(({ control }) => control?.command === 'BEGIN');
    return this.#scheduler.add({ link, begins, run: () => this.#guard.run(link, statements) });
  }

  /** @type {import('./guard.js').Send} */
  #send(link, before, query, after) {
    if (isCursor(query[0])) return this.#sendCursor(link, before, query);
    const reply = this.connection.send(before, query, after);
    this.#lastSent = { link, reply };
    return reply.catch((error) => {
      throw error instanceof QueryReplaced ? this.session.doom(error) : error;
    });
  }

  /** @type {import('./guard.js').Send} */
  async #sendCursor(link, before, query) {
    await this.connection.sendCommands(before);
    return new RunningCursor(this.session, query).waitForEnd({
      isUnwanted: () => this.queries === 'refused' || (link instanceof Link && link.isReleased),
      hasResponded: () => this.#state !== 'running',
      refuseWaiting: (makeError) => this.#scheduler.refuseWaiting(makeError),
    });
  }
}

/** Whether this code runs in a transaction of a request. */
const isInside = () => current.getStore()?.queries === 'run';

/** Whether it belongs to a handler that we have given up on. */
const isStale = () => current.getStore()?.queries === 'refused';

exports.Transaction = Transaction;
exports.current = current;
exports.isInside = isInside;
exports.isStale = isStale;
