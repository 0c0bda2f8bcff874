'use strict';
// Watches the clients of a pool, and adds the statement that marks the key to each commit of a
// handler, until one of those commits has written. All other queries pass through unchanged.
const { errorMonitor } = require('node:events');
const {
  QueryReplaced,
  Wire,
  failCursor,
  isCursor,
  isDriverTimeout,
  withoutCallback,
} = require('../postgres/driver.js');
const { notifies } = require('../postgres/sql_text.js');
const { LOST, NO_CONNECTION, TIMEOUT, isSqlstate } = require('../base/retry.js');
const { inThisRequest, scope } = require('../base/scope.js');
const { begins, mayWrite, treatmentOf } = require('./treatment.js');

/** @typedef {import('./attempt.js').Attempt} Attempt */
/** @typedef {import('../postgres/driver.js').Query} Query */

// A deferred constraint can wait for a parallel transaction of the handler, which must not wait for
// our mark meanwhile. So the mark is the last lock that a transaction takes.
const BEFORE_MARK = ['SET CONSTRAINTS ALL IMMEDIATE', 'SAVEPOINT idempotency_mark'];
// A second database can be older than PostgreSQL 13, so we use the older name of the function that
// returns the id of a transaction.
// With Citus, a write on a worker gives the transaction no id. It leaves a lock, except in a
// function with force_delegation. query_to_xml lets the text name a table that only Citus has.
const HAS_WRITTEN = `CASE
  WHEN pg_catalog.txid_current_if_assigned() IS NOT NULL THEN true
  WHEN pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL THEN false
  ELSE pg_catalog.query_to_xml($$
    SELECT FROM pg_catalog.pg_locks
    WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
    UNION ALL
    SELECT FROM pg_catalog.pg_dist_object WHERE force_delegation$$, false, true, '')::text <> ''
END`;
const ASK_IF_WRITTEN = `SELECT WHERE ${HAS_WRITTEN}`;
const UNDO_MARK = 'ROLLBACK TO idempotency_mark';
// Once PostgreSQL has decided that a SERIALIZABLE transaction must fail, it refuses each read of a
// table that is no catalog. Every database has this table, and every role may read it.
const FAIL_IF_DOOMED = 'SELECT FROM information_schema.sql_sizing LIMIT 1';
// A transaction gets its id with its first write, and no such id is a valid UUID. A read-only
// transaction would not do, because a function can catch the refusal and go on without its write.
const FAIL_IF_WRITTEN = {
  name: 'idempotency_check',
  text:
    'SELECT WHERE pg_catalog.txid_current_if_assigned()::pg_catalog.text::pg_catalog.uuid ' +
    'NOTNULL /* pg-idempotency repeats the query if this fails */',
};
const LACKS_CITUS = "SELECT WHERE pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL";
// The answer to "SELECT WHERE" is its command tag, which no type parser of the application changes.
const YES = 'SELECT 1';
const KEY_NOT_FOUND = 'IK008';
const SERIALIZATION_FAILURE = '40001';
const INVALID_TEXT = '22P02';

const ignore = () => {};

/** @param {Attempt | undefined} attempt */
const ifWatched = (attempt) => (attempt?.isWatched ? attempt : undefined);

class WatchedClient {
  #client;
  /** @type {(...args: any[]) => any} the client's own query() */
  #send;
  /** @type {Wire | undefined} */
  #ownWire;
  /** A query can take several round trips, and no other one may come between them. */
  #pending = 0;
  /** @type {Promise<unknown>} */
  #last = Promise.resolve();
  /** A notification is an effect, but the server does not count it as a write. */
  #hasNotified = false;
  /** @type {boolean | undefined} The first read on this connection asks PostgreSQL. */
  #lacksCitus;
  /** @type {{ attempt: Attempt, isOpen: () => boolean } | undefined} See #join(). */
  #joined;
  /** Whether the open transaction of earlier middleware has a notification of a handler. */
  #isNotifying = () => false;

  /** @type {Attempt | undefined} The one that has taken it from the pool. */
  borrower;

  /** @param {any} client */
  constructor(client) {
    this.#client = client;
    this.#send = client.query.bind(client);
    client.query = (/** @type {any[]} */ ...args) => this.#query(args);
    // pool.query() rejects at this event, so the handler can respond before the query has failed.
    client.on?.(errorMonitor, () => {
      if (this.#pending > 0) this.borrower?.sqlstates.add(LOST);
    });
  }

  get #wire() {
    return (this.#ownWire ??= new Wire(this.#client, this.#send));
  }

  /** The watched attempt that has joined the open transaction. */
  get #attemptInTransaction() {
    return this.#joined?.isOpen() ? ifWatched(this.#joined.attempt) : undefined;
  }

  /**
   * A handler uses a client that it has not borrowed. Earlier middleware may have begun a
   * transaction on it, and sends the COMMIT from outside of the handler. So that transaction
   * belongs to the attempt until it ends, but later ones do not, because other requests
   * may share the client.
   * @param {Attempt} attempt
   */
  #join(attempt) {
    if (!attempt.isWatched || this.#attemptInTransaction) return;
    this.#joined = { attempt, isOpen: this.#wire.followTransaction() };
  }

  /**
   * Tells an attempt of a transaction of earlier middleware in which a query of its handler may
   * write. That middleware can still replace the response. The handler cannot, so the end of a
   * transaction that it has begun itself must not change what a retry gets.
   * @param {Attempt} attempt which has not borrowed this client
   * @param {Query} query
   */
  #noteWrite(attempt, query) {
    if (attempt.hasResponded) return;
    const wire = this.#wire;
    const shape = wire.shapeOf(query);
    if (begins(shape)) attempt.ownClients.add(this);
    if (attempt.ownClients.has(this) || wire.status === 'idle' || !mayWrite(shape)) return;
    if (notifies(shape.text ?? '')) this.#isNotifying = wire.followTransaction();
    const hasCommitted = async () => {
      const result = await wire.nextEnd();
      await this.#last; // by then, the attempt knows of a mark in that commit
      return result;
    };
    const hasOnlyRead = () => this.#hasOnlyRead();
    attempt.writes.set(this, { isOpen: wire.followTransaction(), hasOnlyRead, hasCommitted });
  }

  /** Whether the open transaction surely has nothing to commit. It waits for no other query. */
  async #hasOnlyRead() {
    if (this.#pending > 0 || this.#wire.status !== 'open' || this.#isNotifying()) return false;
    this.#pending++;
    const asking = this.#wire.run([ASK_IF_WRITTEN]).finally(() => this.#pending--);
    this.#last = asking;
    const { tags, error } = await asking;
    return !error && !tags.includes(YES);
  }

  /**
   * Has all forms of the driver's query(): with a promise, a callback or a cursor.
   * @param {any[]} args
   */
  #query(args) {
    const [first] = args;
    // The borrower also covers code that has lost its context, such as a listener of an event.
    const sender = scope.getStore()?.attempt;
    const caller = ifWatched(sender);
    const attempt = ifWatched(this.borrower) ?? this.#attemptInTransaction ?? caller;
    const isEmpty = first === undefined || first === null;
    const isLeftAlone = (!attempt && this.#pending === 0) || isEmpty;
    sender?.onWork();
    this.borrower?.onWork();
    if (sender && sender !== this.borrower && !isEmpty) {
      this.#join(sender);
      this.#noteWrite(sender, args);
    }

    if (isCursor(first)) {
      if (isLeftAlone) return this.#send(...args);
      this.#enqueue(args, attempt, caller).catch((error) => failCursor(args, error));
      return first;
    }
    const { query, callback } = withoutCallback(args);
    if (!callback) return isLeftAlone ? this.#send(...args) : this.#enqueue(query, attempt, caller);
    if (isLeftAlone) return this.#send(query[0], query[1], inThisRequest(callback));
    this.#enqueue(query, attempt, caller).then(
      (result) => process.nextTick(callback, null, result),
      (error) => process.nextTick(callback, error),
    );
    return undefined;
  }

  /**
   * @param {Query} query
   * @param {Attempt | undefined} attempt the one to which it belongs
   * @param {Attempt | undefined} caller the one that sends it
   */
  #enqueue(query, attempt, caller) {
    if (attempt) attempt.isUsed = true;
    attempt?.onBusy(this);
    const run = async () => {
      try {
        // Two requests share this client, and the mark of only one goes into its commits.
        if (caller && caller !== attempt) await caller.markAlone();
        return await (attempt?.isWatched ? this.#run(query, attempt) : this.#send(...query));
      } catch (error) {
        const sqlstate = this.#sqlstateOf(error);
        if (sqlstate) attempt?.sqlstates.add(sqlstate);
        throw error;
      } finally {
        this.#pending--;
        if (this.#pending === 0 && this.#ownWire?.status === 'idle') attempt?.onIdle(this);
      }
    };
    const result = this.#pending++ === 0 ? run() : this.#last.then(run);
    this.#last = result.catch(ignore);
    return result;
  }

  /**
   * @param {Query} query
   * @param {Attempt} attempt
   */
  async #run(query, attempt) {
    const wire = this.#wire;
    const status = wire.status ?? (await wire.askStatus());
    const shape = wire.shapeOf(query);
    if (status === 'idle') this.#hasNotified = false;

    switch (treatmentOf(shape, status)) {
      case 'commit':
        return this.#commit(attempt);
      case 'wrap':
        return this.#commit(attempt, query);
      case 'read':
        return this.#read(attempt, query);
      case 'mark_first':
        await this.#markFirst(attempt, status);
        return this.#send(...query);
      case 'untouched':
        this.#hasNotified ||= notifies(shape.text ?? '');
        return this.#send(...query);
    }
  }

  /**
   * Runs a statement without the mark. If it writes after all, as through a view, PostgreSQL undoes
   * it, and it runs again with the mark.
   * @param {Attempt} attempt
   * @param {Query} query
   */
  async #read(attempt, query) {
    // A worker of Citus would have committed its write before our check.
    this.#lacksCitus ??= (await this.#wire.runFirst(LACKS_CITUS)).tags[0] === YES;
    if (!this.#lacksCitus) return this.#commit(attempt, query);

    const { result, tag, error } = await this.#wire.runChecked(query, FAIL_IF_WRITTEN);
    if (!error) return result;
    const hasWritten = tag !== undefined && error.code === INVALID_TEXT;
    if (hasWritten) return this.#commit(attempt, query);
    // The copy may have committed a write.
    if (error instanceof QueryReplaced) await attempt.markAlone().catch(ignore);
    throw error;
  }

  /**
   * Marks and commits in one round trip.
   * @param {Attempt} attempt
   * @param {Query} [query] a statement outside of a transaction, which shares that round trip
   */
  async #commit(attempt, query) {
    const mark = `SELECT WHERE ${attempt.markCall(this.#hasNotified)}`;
    const commands = [...BEFORE_MARK, mark, 'COMMIT'];
    // BEGIN has to come first, because a worker of Citus commits a statement outside of a
    // block at once.
    const { result, tags, error } = await (query
      ? this.#wire.beginAndRun(query, commands)
      : this.#wire.commit(commands));

    // A listener has got the notification, even if a crash loses this commit.
    const isOnlyWork = this.#pending === 1 && !this.#hasNotified;
    if (tags.at(-1) === 'COMMIT' && tags.at(-2) === YES)
      attempt.onMark(isOnlyWork ? this : undefined);
    if (!error) return result;
    // The server is still at work, and the handler has asked not to wait for it.
    if (isDriverTimeout(error)) {
      if (query) this.#wire.rollBackAfterwards();
      throw error;
    }
    // The copy may have committed a write.
    if (error instanceof QueryReplaced) await attempt.markAlone().catch(ignore);
    const hasStatementFailed = query && tags.length === 0;
    if (hasStatementFailed) {
      await this.#wire.run(['ROLLBACK']);
      throw error;
    }
    const hasMarkFailed = tags.at(-1) === 'SAVEPOINT';
    if (!hasMarkFailed) return this.#rollBackAndThrow(error);

    const committed = await this.#commitWithOutsideMark(attempt, error);
    return query ? result : committed;
  }

  /**
   * The mark cannot be made in this transaction. That may be read-only, have a role without
   * privileges, a snapshot that is too old, or another database.
   * @param {Attempt} attempt
   * @param {any} errorOfMark
   */
  async #commitWithOutsideMark(attempt, errorOfMark) {
    // An outside mark before a commit that cannot succeed would refuse the retry for nothing.
    const check = errorOfMark.code === SERIALIZATION_FAILURE ? [FAIL_IF_DOOMED] : [];
    const recovery = [UNDO_MARK, ...check, ASK_IF_WRITTEN].join('; ');
    const { tags, error } = await this.#wire.run([recovery]);
    if (error) return this.#rollBackAndThrow(errorOfMark);
    if (tags.at(-1) === YES || this.#hasNotified) {
      // This transaction may have deleted the key with its user, and another would wait for
      // it for ever.
      const isUnseen = errorOfMark.code === KEY_NOT_FOUND;
      await attempt
        .markAlone({ waits: !isUnseen })
        .catch((refusal) => this.#rollBackAndThrow(isUnseen ? errorOfMark : refusal));
    }
    return this.#send('COMMIT');
  }

  /**
   * @param {Attempt} attempt
   * @param {import('../postgres/driver.js').Status} status
   */
  async #markFirst(attempt, status) {
    if (status === 'idle') {
      // This connection saves us a second one, unless its role or its settings are in the way.
      const mark = `SELECT WHERE ${attempt.markCall(true)}`;
      const { error } = await this.#wire.writeAlone(mark, attempt.markWait);
      if (!error) attempt.onMark();
      // On a lost connection the statement cannot run, and a mark would refuse its
      // retry for nothing.
      else await this.#wire.askStatus().catch(() => Promise.reject(error));
    }
    await attempt.markAlone().catch((refusal) => this.#rollBackAndThrow(refusal));
  }

  /**
   * A commit that fails leaves no transaction open.
   * @param {unknown} error
   * @returns {Promise<never>}
   */
  async #rollBackAndThrow(error) {
    const status = await this.#wire.askStatus().catch(() => 'lost');
    if (status === 'open' || status === 'failed') await this.#wire.run(['ROLLBACK']);
    throw error;
  }

  /** @param {any} error of a query */
  #sqlstateOf(error) {
    if (isSqlstate(error?.code)) return String(error.code);
    if (error && isDriverTimeout(error)) return TIMEOUT;
    return this.#ownWire?.isLost ? LOST : undefined;
  }
}

/** @type {WeakMap<object, WatchedClient>} */
const watchedClients = new WeakMap();
/** @type {WeakSet<object>} */
const watchedPools = new WeakSet();

/**
 * Notes what an attempt has got from a pool: a client or an error.
 * @param {Attempt | undefined} attempt
 * @param {{ client?: object, error?: any }} outcome
 */
function onConnect(attempt, { client, error }) {
  if (!client) {
    attempt?.sqlstates.add(isSqlstate(error?.code) ? error.code : NO_CONNECTION);
    return;
  }
  const watched = watchedClients.get(client) ?? new WatchedClient(client);
  watchedClients.set(client, watched);
  watched.borrower = attempt;
}

/**
 * Watches each client that this pool lends from now on. Its query() borrows through connect() too.
 * @param {import('pg').Pool} pool
 */
function watchPool(pool) {
  if (watchedPools.has(pool)) return;
  watchedPools.add(pool);
  /** @type {(done?: unknown) => any} */
  const take = pool.connect.bind(pool);

  /** @param {(error: unknown, client?: object, release?: unknown) => void} [done] */
  function connect(done) {
    const attempt = scope.getStore()?.attempt;
    // The handler may pass the request on before it gets its client.
    if (attempt) attempt.isUsed = true;
    attempt?.onWork();
    if (done) {
      return take(
        inThisRequest((error, client, release) => {
          onConnect(attempt, { client, error });
          done(error, client, release);
        }),
      );
    }
    return take().then(
      (/** @type {object} */ client) => {
        onConnect(attempt, { client });
        return client;
      },
      (/** @type {unknown} */ error) => {
        onConnect(attempt, { error });
        throw error;
      },
    );
  }
  Object.assign(pool, { connect });
}

module.exports = { watchPool };
