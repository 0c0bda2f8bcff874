'use strict';
// The transaction of a request, from its first statement to its commit. Handlers reach it through the pool.
const { AsyncLocalStorage } = require('node:async_hooks');
const { Connection } = require('./connection.js');
const { statementsWithControl } = require('./control.js');
const { RunningCursor, isCursor } = require('./cursor.js');
const { Link, OVER, textOf } = require('./link.js');
const { withResolvers, within } = require('./promises.js');
const { Savepoints } = require('./savepoints.js');
const { Turns } = require('./turns.js');

const current = new AsyncLocalStorage();

const PATIENCE = 10_000;
const OPEN_CURSOR = 'a cursor is open on the connection of this request. Close it first, or read it from the original pool.';
const UNENDED_CURSOR = 'the handler has responded, but did not end a cursor or a COPY. Wait for its end first.';

/** Reads a member of the object behind a proxy. */
function member(target, name) {
  const value = target[name];
  return typeof value === 'function' ? value.bind(target) : value;
}

class Transaction {
  #connection;
  #savepoints;
  #turns;
  #links = [];
  #isFinishing = false; // the handler has responded, or has failed
  #isSealed = false; // our last statements have begun, and none of the handler may come between them
  #isCommitting = false;
  #wake; // finish()
  #outcome = withResolvers(); // whether the work that waits for the end may run

  /** Whether it takes the queries of the handler. */
  open = false;
  /** Whether the request is over. Later queries of its handler wait for the outcome, and then go to the pool. */
  left = false;
  /** Whether they need not wait any more. */
  isResumed = false;
  /** Whether the handler has used it. */
  isUsed = false;
  isCommitted = false;
  /** Its id in the server, if it has claimed a key. */
  id = undefined;
  /** They run if it commits. */
  hooks = undefined;

  /**
   * @param take resolves with a client and the function that releases it
   * @param start the statements that begin it
   */
  constructor(take, start) {
    this.#connection = new Connection(() => current.run(undefined, take), start);
    const savepoints = new Savepoints(this.#connection);
    this.#savepoints = savepoints;
    this.#turns = new Turns({
      isFree: ({ link }) => !link || this.#isSealed || Boolean(savepoints.failure) || [undefined, link].includes(savepoints.owner),
      isTransaction: ({ link, begins }) => begins || savepoints.isInTransaction(link),
      onEnd: () => this.#leaveIfFinished(),
    });
  }

  /** The last error of the database, until another statement succeeds. */
  get error() { return this.#connection.error; }

  /** Whether a new attempt can help. */
  get retryable() { return this.#connection.isRetryable; }

  /** Whether a statement has met a timeout or a conflict. A lost connection leads to a new attempt instead. */
  get hadTemporaryError() { return this.#connection.hadTemporaryError && !this.#connection.isLost; }

  /** The reason why it cannot give the handler what separate connections would have. */
  get failure() { return this.#savepoints.failure; }

  /** Whether the handler has met that failure. */
  get isDoomed() { return this.#savepoints.isDoomed; }

  /** Whether it was lost during COMMIT. */
  get inDoubt() { return this.#isCommitting && this.#connection.isLost; }

  /** Whether it waits for the handler, and has done so for some time. */
  hasBeenQuiet(milliseconds) { return !this.left && this.#turns.hasBeenQuiet(milliseconds); }

  isInTransaction(link) { return this.#savepoints.isInTransaction(link); }

  /**
   * After SAVEPOINT operation, which guards the first statement of the handler too. The server can keep the statements that have a name.
   * @param pid of the process of the server that has run one
   */
  prepare(pid) {
    this.#savepoints.useOperationAsGuard();
    this.#connection.prepare(pid);
  }

  /** Runs statements in one round trip, each as [text, values, name]. Resolves with the first row of each, as text. */
  run(...statements) { return this.#inOurTurn(() => this.#runNow(statements)); }

  #runNow(statements) {
    const recovery = this.#savepoints.recovery().map((text) => [text]);
    return this.#connection.run([...recovery, ...statements]).then((rows) => rows.slice(recovery.length));
  }

  /** Calls a function after the statements that wait. */
  #inOurTurn(action) {
    const run = async () => {
      this.#isSealed = this.#isFinishing;
      await this.#savepoints.check();
      return action();
    };
    return this.#turns.add({ run });
  }

  /** Undoes the work of the handler but keeps the key, and runs a statement. Resolves with its row. */
  undo(statement) {
    this.hooks = undefined;
    return this.#inOurTurn(async () => {
      const [, row] = await this.#runNow([['ROLLBACK TO operation'], statement]);
      this.#savepoints.failure = undefined;
      return row;
    });
  }

  /** Undoes the work of the handler but keeps the key. Resolves with whether it had written anything. */
  async undoAndAsk() {
    if (!this.isUsed) return false;
    const savepoints = this.#savepoints;
    return this.#inOurTurn(async () => Boolean(savepoints.failure) || savepoints.hasNotified || savepoints.endAndAsk('ROLLBACK TO operation'));
  }

  /** Runs a last statement and commits, in one round trip, and gives the connection back. Resolves with the row of that statement. */
  async commit(...last) {
    const row = await this.#inOurTurn(() => this.#commitNow(last));
    this.isCommitted = true;
    this.resume();
    return row;
  }

  async #commitNow(last) {
    const connection = this.#connection;
    if (this.failure) throw this.failure;
    if (!connection.isTaken) return undefined;
    if (connection.isLost) throw connection.error;
    this.#isCommitting = true;
    // A handler may have deallocated a statement with a name, and only a request with a key can run again.
    const [row] = await this.#runNow([...last, last.length ? ['COMMIT', [], 'idempotency_commit'] : ['COMMIT']]);
    this.#release();
    if (connection.lastCommand === 'ROLLBACK') throw new Error('pg-idempotency: a statement has failed, and PostgreSQL has rolled the transaction back');
    return row;
  }

  /** Rolls back everything that is not committed. Afterwards the connection can be used again, unless it is lost. */
  async end() {
    this.close();
    if (!this.#connection.isTaken && this.#turns.isEmpty) return;
    const run = async () => {
      this.#isSealed = true;
      if (!this.#connection.isTaken) return;
      await this.#connection.run([['ROLLBACK']]).catch(() => { this.#connection.isSpoiled = true; });
      this.#release();
    };
    await this.#turns.add({ run });
  }

  #release() {
    const { client } = this.#connection;
    const release = this.#connection.detach();
    const holders = this.#links.filter((link) => link.holdsLock);
    const hasRefusedUnlock = this.#savepoints.usesLocks && this.isDoomed;
    // Only this session can release its advisory locks. If it cannot be left to the one client that will do so, closing it releases them.
    if (holders.length === 1 && !hasRefusedUnlock) holders[0].inherit({ client, release });
    else release(holders.length > 0 || hasRefusedUnlock);
  }

  /** Calls a function whose queries belong to this transaction. */
  lend(operation) {
    this.open = true;
    return current.run(this, operation);
  }

  /** Refuses further queries of the handler. */
  close() {
    this.open = false;
    this.#isFinishing = true;
  }

  /**
   * Waits until the handler has ended the transactions that are open or waiting. Many handlers respond before that. Some never do, so their work would not be
   * committed. Later work waits for the outcome.
   */
  async finish() {
    this.#isFinishing = true;
    this.#leaveIfFinished();
    while (this.open) {
      const hasLeft = await within(PATIENCE, new Promise((resolve) => { this.#wake = resolve; }));
      if (!hasLeft && this.hasBeenQuiet(PATIENCE)) throw new Error('pg-idempotency: the handler has responded, but did not end its transaction');
    }
  }

  #leaveIfFinished() {
    if (!this.#isFinishing || !this.open) return;
    const hasTransaction = this.#savepoints.hasTransaction || this.#turns.hasBegin;
    if (hasTransaction && !this.failure) return;
    this.open = false;
    this.left = true;
    this.#wake?.(true);
  }

  /** Resolves when other connections can see its rows. Rejects if the work that waits for that must not run. */
  async outcome() {
    if (!await this.#outcome.promise) throw new Error(OVER);
  }

  /** The request has got the response of its handler, so later work can run. */
  resume() {
    this.left = true;
    this.isResumed = true;
    this.#outcome.resolve(true);
  }

  /** The request has failed. The work that waits for its commit is refused, but a timer that the handler has started can go on. */
  fail() {
    this.#outcome.resolve(false);
    this.#outcome = withResolvers();
    this.resume();
  }

  /** Another attempt takes its place, and does all of its work again. */
  abandon() {
    this.left = false;
    this.#outcome.resolve(false);
  }

  /** pool.connect() returns it to the handler. */
  async connection(pool) {
    if (!this.open) throw new Error(OVER);
    const connection = this.#connection;
    if (!connection.isTaken) await this.#turns.add({ run: async () => connection.isTaken || connection.run([]) });
    const link = new Link(this, pool);
    this.#links.push(link);
    return new Proxy(connection.client, { get: (client, name) => (name === 'query' || name === 'release' ? link[name] : member(client, name)) });
  }

  /** Ends a transaction that a client has left open at its release. */
  rollBack(link) {
    if (this.isInTransaction(link) || this.#turns.hasBegin) this.query(link, ['ROLLBACK']).catch(() => {});
  }

  /**
   * A query of the handler.
   * @param link stands for the connection that the query would have without this package
   * @param query the arguments of client.query(), without a callback
   */
  async query(link, query) {
    if (!this.open) throw new Error(OVER);
    this.isUsed = true;
    const statements = this.#statementsOf(query);
    const run = async () => {
      if (this.#isSealed) throw new Error(OVER);
      return statements.length > 1 ? this.#savepoints.runAll(link, statements) : this.#savepoints.run(link, statements[0]);
    };
    return this.#turns.add({ link, run, begins: statements.some(({ control }) => control?.command === 'BEGIN') });
  }

  /** The query as one statement. A text with several is split if one of them is transaction control. */
  #statementsOf(query) {
    const [first, values] = query;
    const text = textOf(query);
    const parts = statementsWithControl(text);
    if (isCursor(first)) {
      return [{ text, control: parts.length ? { command: 'unknown' } : undefined, send: (before) => this.#sendCursor(before, query) }];
    }
    const sender = (one) => (before) => this.#connection.send(before, one);
    const isPrepared = Boolean(first?.name || (values ?? first?.values)?.length); // the server refuses several statements then
    if (!parts.length || (parts.length > 1 && isPrepared)) return [{ text, send: sender(query) }];
    return parts.map((part) => ({ ...part, send: sender([{ ...(typeof first === 'object' && first), text: part.text }]) }));
  }

  /** Resolves when the cursor has ended. */
  async #sendCursor(before, query) {
    const connection = this.#connection;
    if (before.length) await connection.sendCommands(before);
    const cursor = new RunningCursor(connection.client, query);
    while (!await cursor.ends()) {
      const isOverdue = this.#isFinishing && cursor.quietSeconds * 1000 >= PATIENCE;
      if (isOverdue) this.#savepoints.doom(UNENDED_CURSOR);
      if (isOverdue || !this.open) await this.#closeCursor(cursor);
      // It waits for the handler, which may wait for another query, for ever.
      else if (cursor.isSuspended) this.#turns.refuseWaiting(() => this.#savepoints.doom(OPEN_CURSOR));
    }
    if (!cursor.error) return;
    connection.unsettle();
    throw cursor.error;
  }

  /** The handler has left it open. */
  async #closeCursor(cursor) {
    cursor.close();
    const hasEnded = await cursor.ends();
    if (hasEnded && !cursor.error) return;
    const error = this.#savepoints.doom(UNENDED_CURSOR);
    if (hasEnded) return;
    this.#connection.lose(error); // it would not take another statement
    this.#connection.client.connection.stream.destroy();
    throw error;
  }
}

/** Whether this code runs in a transaction of a request. */
const isInside = () => Boolean(current.getStore()?.open);

/** Whether it belongs to an attempt that was given up. */
const isStale = () => {
  const transaction = current.getStore();
  return transaction !== undefined && !transaction.open && !transaction.left;
};

module.exports = { Transaction, current, isInside, isStale, member };
