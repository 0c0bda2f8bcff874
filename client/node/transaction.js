'use strict';
// The transaction of a request. Handlers reach it through the pool, and their own transactions become savepoints in it.
const { AsyncLocalStorage } = require('node:async_hooks');
const { callbackify } = require('node:util');
const { withResolvers, within } = require('./promises.js');
const { Batch, prepared, queryAfter } = require('./statements.js');

const current = new AsyncLocalStorage();

// BEGIN, COMMIT, ROLLBACK and their synonyms, but not ROLLBACK TO.
const CONTROL = /^\s*(begin|start\s+transaction|commit|end|rollback|abort)\b(?!.*\b(?:to|prepared)\b)(?:\s+(?:transaction|work)\b)?([^;]*);?\s*$/i;
// After 64 savepoints that have written, other sessions of the server slow down.
const SAVEPOINTS_MAX = 50;
// The server is starting or shutting down, or has too many connections.
const NO_SESSION_YET = ['57P01', '57P02', '57P03', '53300'];
const SECOND = 1000;
const OVER = 'pg-idempotency: the transaction of this request has ended';

/** Reads a member of the object behind a proxy. */
function member(target, name) {
  const value = target[name];
  return typeof value === 'function' ? value.bind(target) : value;
}

/** The transaction that each connection is in. */
const running = new WeakMap();

/** Tells the transaction of a connection about errors. The listeners stay, because most connections live for many requests. */
function watch(client) {
  client.on('error', (error) => running.get(client)?.lose(error));
  client.connection.on('errorMessage', (error) => running.get(client)?.fail(error));
  client.connection.on('commandComplete', (message) => running.get(client)?.succeed(message));
}

class Transaction {
  #take;
  #start;
  #client;
  #lease;
  #lastQuery;
  #waiting = 0;
  #lastUse = 0;
  #lastCommand;
  #savepoints = []; // of the handler's open transactions
  #count = 0;
  #ends = []; // called when one of those has ended
  #guard; // the savepoint in front of the last statement: open, failed, or there is none. Or it is ready for the next statement
  #guardName;
  #writes = 0;
  #cursor;
  #shared;
  #hasPipeline;
  #isCommitting = false;

  /** Whether it takes the queries of the handler. */
  open = false;
  /** Whether the request is over. Later queries of its handler go to the pool, as they would without this package. */
  left = false;
  /** Whether the handler has used it. */
  isUsed = false;
  /** Whether the connection is gone. */
  lost = false;
  /** The last error, until another command succeeds. It comes from the connection, because ORMs hide it. */
  error = undefined;

  /**
   * @param take calls back with a client and the function that releases it, or with an error
   * @param start the statements that begin it
   */
  constructor(take, start) {
    this.#take = take;
    this.#start = start;
  }

  #use(client, release) {
    if (!client.connection) {
      release();
      throw new TypeError('pg-idempotency: pg.native does not work here. Use new pg.Pool() of the same package.');
    }
    this.#client = client;
    this.#hasPipeline = client.pipeline;
    client.pipeline = false; // it would refuse a Batch
    if (!running.has(client)) watch(client);
    running.set(client, this);
    this.#lease = release;
  }

  lose(error) {
    this.lost = true;
    this.error ??= error;
  }
  fail(error) {
    if (error.code !== '25P02') this.error = error; // that one only says that there was another one
    if (/^(08|57P|25P03)/.test(error.code)) this.lost = true;
  }
  succeed({ text }) {
    this.#lastCommand = text;
    if (text !== 'ROLLBACK') this.error = undefined;
    if (this.#guard && !/^(SELECT|SAVEPOINT|RELEASE|ROLLBACK)/.test(text)) this.#writes++;
  }

  /** Whether a new attempt can help. */
  get retryable() {
    if (this.error?.code === '25P03') return false; // the handler waits too long for something else
    return this.lost || this.error?.isStale || ['40001', '40P01', '55P03'].includes(this.error?.code);
  }

  /** Whether end() has a connection to give back. */
  get isRunning() { return Boolean(this.#lease) || this.#isConnecting; }

  /** Whether the handler has ended its own transactions. */
  get isIdle() { return !this.#savepoints.length; }

  /** Whether it was lost during COMMIT. */
  get inDoubt() {
    return this.#isCommitting && this.lost;
  }

  /** Whether it waits for the handler, and has done so for some time. */
  hasBeenQuiet(milliseconds) { return !this.left && !this.#waiting && Date.now() - this.#lastUse >= milliseconds; }

  /** Whether its first statement waits for a connection. A handler may respond before that. */
  get #isConnecting() { return !this.#lease && this.#waiting > 0; }

  #next() {
    this.#waiting--;
    this.#lastUse = Date.now();
  }

  /** Handlers may run queries in parallel, but a connection takes one at a time. */
  #inTurn(query) {
    const result = this.#waiting ? this.#lastQuery.then(query) : query();
    this.#waiting++;
    const next = () => this.#next();
    this.#lastQuery = result.then(next, next);
    return result;
  }

  /**
   * After SAVEPOINT operation, which guards the first statement of the handler too. The server can keep the statements that have a name.
   * @param pid of the process of the server that has run one
   */
  prepare(pid) {
    this.#guard = 'ready';
    const { connection, processID } = this.#client;
    if (Number(pid) === processID && !prepared.has(connection)) prepared.set(connection, new Set());
  }

  /** Runs statements in one round trip, each as [text, values, name]. Resolves with the first row of each, as text. */
  run(...statements) { return this.#inTurn(() => this.#runNow(statements)); }

  #runNow(statements) {
    if (this.#cursor) return this.#closeCursor().then(() => this.#runNow(statements)); // the handler has left it open
    const trip = withResolvers();
    // A savepoint that is open ends with the transaction.
    if (this.#lease) this.#sendBatch(trip, this.#guard === 'failed' ? this.#leaveStatement().map((text) => [text]) : [], statements);
    else if (this.#client) trip.reject(new Error(OVER));
    else {
      const use = (client, release) => {
        this.#use(client, release);
        this.#sendBatch(trip, this.#start, statements);
      };
      current.run(undefined, this.#take, use, (error) => this.#receive(trip, 0, error));
    }
    return trip.promise;
  }

  #sendBatch(trip, before, statements) {
    const batch = new Batch([...before, ...statements], this.#client.connectionParameters.query_timeout);
    this.#client.query(batch, (error, rows) => this.#receive(trip, before.length, error, rows));
  }

  #receive(trip, skipped, error, rows) {
    if (!error) return trip.resolve(rows.slice(skipped));
    if (!error.severity && !(error instanceof TypeError)) this.lose(error); // it does not come from the server
    if (!this.#lease && NO_SESSION_YET.includes(error.code)) this.lose(error);
    return trip.reject(error);
  }

  /** Runs a last statement and commits, in one round trip, and gives the connection back. Resolves with the row of that statement. */
  async commit(...last) {
    if (this.#isConnecting) await this.#lastQuery;
    if (!this.#lease) return undefined;
    if (this.#guard === 'broken') throw this.error;
    this.#isCommitting = true;
    // A handler may have deallocated a statement with a name, and only a request with a key can run again.
    const [row] = await this.run(...last, last.length ? ['COMMIT', [], 'idempotency_commit'] : ['COMMIT']);
    this.#release();
    if (this.#lastCommand === 'ROLLBACK') throw new Error('pg-idempotency: a statement has failed, and PostgreSQL has rolled the transaction back');
    return row;
  }

  /** Rolls back everything that is not committed. Afterwards the connection can be used again, unless it is lost. */
  async end() {
    this.open = false;
    if (this.#isConnecting) await this.#lastQuery;
    if (!this.#lease) return;
    this.#guard = undefined;
    await this.run(['ROLLBACK']).catch(() => {});
    this.#release();
  }

  #release() {
    this.open = false;
    this.#client.pipeline = this.#hasPipeline;
    running.set(this.#client, undefined);
    this.#lease(this.lost);
    this.#lease = undefined;
  }

  /** Calls a function whose queries belong to this transaction. */
  lend(operation) {
    this.open = true;
    return current.run(this, operation);
  }

  /** Waits until the handler has ended its own transactions. Many handlers respond before that. Some never do, so their work would not be committed. */
  async idle() {
    while (this.#savepoints.length) {
      const hasEnded = await within(10 * SECOND, this.#end());
      if (!hasEnded && this.hasBeenQuiet(10 * SECOND)) throw new Error('pg-idempotency: the handler has responded, but did not end its transaction');
    }
  }

  leave() {
    this.open = false;
    this.left = true;
  }

  /** pool.query() uses it. */
  get shared() {
    return (this.#shared ??= this.#link());
  }

  /** pool.connect() returns it to the handler. */
  async connection() {
    if (!this.open) throw new Error(OVER);
    if (!this.#lease) await this.run();
    const link = this.#link();
    return new Proxy(this.#client, { get: (client, name) => (Object.hasOwn(link, name) ? link[name] : member(client, name)) });
  }

  #link() {
    const own = { savepoint: undefined };
    const release = () => {
      if (own.savepoint && this.open) this.#query(own, 'ROLLBACK', []).catch(() => {});
    };
    return { query: (...query) => this.#accept(own, ...query), release };
  }

  /** query() of a link, in each of its forms. */
  #accept(own, first, ...rest) {
    if (!this.open) throw new Error(OVER);
    this.isUsed = true;
    if (typeof first.submit === 'function') return this.#queryByCursor(first, ...rest);
    const callback = typeof rest.at(-1) === 'function' ? rest.pop() : undefined;
    const isAlone = !own.savepoint && !own.isWaiting && !this.#cursor && !CONTROL.test(first.text ?? first);
    const result = isAlone ? this.#inTurn(() => this.#sendAlone([first, ...rest])) : this.#query(own, first, rest);
    return callback ? callbackify(() => result)(callback) : result;
  }

  /** A query of the handler. Statements about a transaction become statements about a savepoint. */
  async #query(own, first, rest) {
    const [, word, modes] = CONTROL.exec(first.text ?? first) ?? [];
    const begins = word !== undefined && /^[bs]/i.test(word);
    if (own.isWaiting) await own.isWaiting;
    if (this.#cursor) await this.#cursorEnd();
    if (begins && !own.savepoint && this.#savepoints.length) {
      own.isWaiting = this.#turn();
      await own.isWaiting;
      own.isWaiting = undefined;
    }
    if (own.savepoint && own.savepoint !== this.#savepoints.at(-1)) {
      throw new Error('pg-idempotency: two transactions of one request overlap. Run one after the other.');
    }
    if (!word) return own.savepoint ? this.#queryInside(own, [first, ...rest]) : this.#inTurn(() => this.#sendAlone([first, ...rest]));
    if (begins === Boolean(own.savepoint)) return this.#inTurn(() => this.#send([], ['SELECT'])); // PostgreSQL only warns too
    return begins ? this.#begin(own, modes.trim()) : this.#finish(own, /^[ce]/i.test(word));
  }

  async #queryInside(own, query) {
    try {
      return await this.#inTurn(() => this.#send(this.#leaveStatement(), query));
    } catch (error) {
      own.hasFailed = true;
      throw error;
    }
  }

  #begin(own, modes) {
    own.savepoint = `handler_${++this.#count}`;
    own.hasFailed = false;
    this.#savepoints.push(own.savepoint);
    // PostgreSQL refuses an isolation level that differs from that of the whole transaction.
    const commands = [`SAVEPOINT ${own.savepoint}`, ...(modes ? [`SET TRANSACTION ${modes}`] : [])];
    return this.#inTurn(() => this.#send([...this.#leaveStatement(), ...commands.slice(0, -1)], commands.slice(-1)));
  }

  async #finish(own, keeps) {
    const savepoint = this.#savepoints.pop();
    own.savepoint = undefined;
    try {
      // As COMMIT does, it rolls back if a statement has failed.
      return await this.#inTurn(() => this.#send(this.#leaveStatement(), [`${keeps && !own.hasFailed ? 'RELEASE' : 'ROLLBACK TO'} ${savepoint}`]));
    } finally {
      this.#ends.shift()?.(true);
    }
  }

  async #send(before, query) {
    if (!this.#lease) await this.#runNow([]);
    if (!before.length) return this.#client.query(...query);
    if (/;\s*\S/.test(query[0].text ?? query[0])) { // several statements
      await this.#client.query(before.join(';'));
      return this.#client.query(...query);
    }
    const following = queryAfter(this.#client, before, query);
    following.query_timeout = query[0].query_timeout;
    return new Promise((resolve, reject) => {
      this.#client.query(following, (error, result) => (error ? reject(error) : resolve(result)));
    });
  }

  /** Outside of a transaction of its own, a handler can go on after an error, as it can without this package. */
  async #sendAlone(query) {
    if (this.#guard === 'broken') {
      throw new Error(`pg-idempotency: a statement has failed after ${SAVEPOINTS_MAX} writes, so this request cannot go on. Put the writes into a transaction.`);
    }
    if (!this.#lease) await this.#runNow([]);
    const isReady = this.#guard === 'ready';
    const before = this.#leaveStatement();
    const isGuarded = this.#writes < SAVEPOINTS_MAX;
    if (isReady) this.#guardName = 'operation';
    else if (isGuarded) before.push('SAVEPOINT statement');
    this.#guard = isGuarded ? 'open' : undefined;
    try {
      return await this.#send(before, query);
    } catch (error) {
      this.#guard = isGuarded ? 'failed' : 'broken';
      throw error;
    }
  }

  /** The commands that end the savepoint of the last statement. */
  #leaveStatement() {
    const guard = this.#guard;
    const name = this.#guardName;
    if (guard === 'broken') return [];
    this.#guard = undefined;
    this.#guardName = 'statement';
    if (!guard || guard === 'ready') return [];
    return [...(guard === 'failed' ? [`ROLLBACK TO ${name}`] : []), ...(name === 'statement' ? ['RELEASE statement'] : [])];
  }

  #end() { return new Promise((resolve) => { this.#ends.push(resolve); }); }

  /** Transactions of one request take turns. One that begins inside of another one cannot wait for that, so it becomes a part of it. */
  async #turn() {
    while (this.#savepoints.length) {
      const hasEnded = await within(SECOND, this.#end());
      if (!hasEnded && this.hasBeenQuiet(SECOND)) return;
    }
  }

  /** A cursor, or a COPY. The client takes it at once, and returns it. */
  #queryByCursor(cursor, ...rest) {
    const before = this.#leaveStatement();
    this.#guard = 'open';
    this.#client.query([...before, 'SAVEPOINT statement'].join(';')).catch(() => {});
    const { handleReadyForQuery, handleError, handlePortalSuspended, handleDataRow } = cursor;
    const waiting = { cursor, isStuck: false };
    this.#cursor = waiting;
    waiting.end = new Promise((resolve) => {
      const end = (handle, guard) => (...args) => {
        this.#cursor = undefined;
        this.#guard = guard;
        this.#lastUse = Date.now();
        resolve(true);
        return handle?.apply(cursor, args);
      };
      Object.assign(cursor, {
        handleReadyForQuery: end(handleReadyForQuery, 'open'),
        handleError: end(handleError, 'failed'),
        handlePortalSuspended: (...args) => { waiting.isStuck = true; return handlePortalSuspended?.apply(cursor, args); },
        handleDataRow: (...args) => { waiting.isStuck = false; return handleDataRow?.apply(cursor, args); },
      });
    });
    return this.#client.query(cursor, ...rest);
  }

  async #closeCursor() {
    const { cursor, end } = this.#cursor;
    (cursor.close ?? cursor.destroy)?.call(cursor);
    if (!await within(SECOND, end)) {
      this.#cursor = undefined;
      this.lose(new Error('pg-idempotency: the handler has not ended a statement')); // the connection would not take another one
      throw this.error;
    }
  }

  /** A cursor that waits for the handler, which waits for another query, would wait for ever. */
  async #cursorEnd() {
    while (this.#cursor) {
      const { end, isStuck } = this.#cursor;
      if (!await within(SECOND, end) && isStuck && this.#cursor?.isStuck) {
        throw new Error('pg-idempotency: a cursor is open on the connection of this request. Close it first, or read it from the original pool.');
      }
    }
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
