'use strict';
// The package's short transactions around a handler with own commits: to claim the key, to mark it
// outside of the handler's commits, and to close it. Each holds a connection for one round trip.
const { TIMEOUT_DEFAULT } = require('../postgres/deadline.js');
const { DISCARDS_PER_SECOND, discardsAsReadOnly } = require('../postgres/read_only.js');
const { Driver, newClientOf } = require('../postgres/driver.js');
const { LOST, NO_CONNECTION, isSqlstate } = require('../base/retry.js');
const { scope } = require('../base/scope.js');
const { Queue, within } = require('../base/waiting.js');

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/driver.js').Row} Row */
/** @typedef {{ client: any, release: (discards: boolean) => void }} Loan */
/** @typedef {import('pg').Pool & { connectOutside?: () => Promise<Loan> }} Pool */

// A stricter level would make concurrent retries fail, where they should wait.
const BEGIN = { text: 'BEGIN ISOLATION LEVEL READ COMMITTED' };
const COMMIT = { name: 'idempotency_commit', text: 'COMMIT' };
/** The milliseconds after which we stop waiting for the pool alone. */
const POOL_PATIENCE = 500;
/** The milliseconds that the pool gets after the server has refused a spare connection. */
const LAST_PATIENCE = 10_000;
/** The milliseconds after which an idle spare connection is closed. */
const SPARE_IDLE_MAX = 1000;

const ignore = () => {};

/**
 * Gives a SQLSTATE to an error of the network or of the pool, because that decides what follows.
 * @param {any} error
 * @param {string} code
 */
function withSqlstate(error, code) {
  if (isSqlstate(error.code) || error instanceof TypeError) return error;
  return Object.assign(new Error(`pg-idempotency: ${error.message}`, { cause: error }), { code });
}

/**
 * A connection with the settings and the setup of a pool, which does not count towards its size.
 * @param {Pool} pool
 * @returns {Promise<Loan>}
 */
async function connectOutside(pool) {
  if (pool.connectOutside) return pool.connectOutside();
  const client = newClientOf(pool).on('error', ignore);
  await client.connect();
  try {
    // The application may choose a role or a search_path there.
    await Reflect.get(pool.options, 'onConnect')?.(client);
    pool.emit('connect', client);
  } catch (error) {
    client.end().catch(ignore);
    throw error;
  }
  const release = () => {
    client.end().catch(ignore);
    pool.emit('remove', client);
  };
  return { client, release };
}

/** One connection outside of the pool, which stays open only while it is needed. */
class Spare {
  #pool;
  #queue = new Queue(1);
  /** @type {Loan | undefined} */
  #loan;
  /** @type {NodeJS.Timeout | undefined} */
  #idleTimer;
  #openedAt = 0;
  #uses = 0;

  /** @param {Pool} pool */
  constructor(pool) {
    this.#pool = pool;
  }

  get isOpen() {
    return this.#loan !== undefined;
  }

  /** @returns {Promise<Loan>} */
  async borrow() {
    await this.#queue.enter(Infinity);
    clearTimeout(this.#idleTimer);
    try {
      this.#loan ??= await this.#open();
    } catch (error) {
      this.#queue.leave();
      throw error;
    }
    const release = (/** @type {boolean} */ discards) => {
      this.#uses++;
      if (discards || this.#hasExpired) this.#close();
      else this.#idleTimer = setTimeout(() => this.#close(), SPARE_IDLE_MAX);
      this.#queue.leave();
    };
    return { client: this.#loan.client, release };
  }

  /** While the pool stays full, this connection is never idle for long enough to be closed. */
  get #hasExpired() {
    const { maxLifetimeSeconds, maxUses } = this.#pool.options;
    const seconds = (performance.now() - this.#openedAt) / 1000;
    return seconds >= (maxLifetimeSeconds || Infinity) || this.#uses >= (maxUses || Infinity);
  }

  /** A login that never ends would block everybody in the queue, so it has a time limit. */
  async #open() {
    const timeout = this.#pool.options.connectionTimeoutMillis || TIMEOUT_DEFAULT;
    const connecting = connectOutside(this.#pool);
    const loan = await within(timeout, connecting);
    if (!loan) {
      connecting.then((late) => late.release(true), ignore);
      throw new Error(`PostgreSQL did not reply to a new connection within ${timeout} ms`);
    }
    this.#openedAt = performance.now();
    this.#uses = 0;
    return loan;
  }

  #close() {
    this.#loan?.release(true);
    this.#loan = undefined;
  }
}

class ShortTransactions {
  #pool;
  #spare;
  /** Whether the last connection had query_timeout. Otherwise our commits have no deadline. */
  hasQueryTimeout = false;

  /** @param {Pool} pool */
  constructor(pool) {
    this.#pool = pool;
    this.#spare = new Spare(pool);
  }

  /** Whether the application has closed the pool. */
  get hasEnded() {
    return Boolean(this.#pool.ending);
  }

  /**
   * Runs statements in a transaction, and resolves with a row for each.
   * @param {Statement[]} statements
   * @param {(driver: Driver, rows: Row[]) => void} [onCommit] called while the connection is ours
   */
  run(statements, onCommit) {
    // These statements are not the handler's, so they are not watched.
    return scope.run(undefined, () => this.#run([BEGIN, ...statements, COMMIT], onCommit));
  }

  /**
   * @param {Statement[]} transaction
   * @param {(driver: Driver, rows: Row[]) => void} [onCommit]
   */
  async #run(transaction, onCommit) {
    for (let retries = 0; ; retries++) {
      const { client, release } = await this.#take();
      let isSpoiled = false;
      let driver;
      try {
        driver = Driver.of(client);
        driver.attach();
        this.hasQueryTimeout = driver.hasQueryTimeout;
        const rows = (await driver.run(transaction)).slice(1, -1);
        onCommit?.(driver, rows);
        return rows;
      } catch (/** @type {any} */ error) {
        await driver?.run([{ text: 'ROLLBACK' }]).catch(() => (isSpoiled = true));
        const isReadOnly = discardsAsReadOnly(this.#pool, error);
        isSpoiled ||= isReadOnly;
        if (!isReadOnly && !error.isStale) throw withSqlstate(error, LOST);
        // With slow logins, the limit per second would never end this loop.
        if (retries === DISCARDS_PER_SECOND) throw error;
      } finally {
        driver?.detach();
        release(isSpoiled);
      }
    }
  }

  /**
   * Takes a connection of the pool, or else the spare one. A request may hold a connection while it
   * waits for us, and if such requests fill the pool, none would ever become free.
   * @returns {Promise<Loan>}
   */
  async #take() {
    try {
      const pooled = this.#borrow();
      const early = await within(this.#spare.isOpen ? 0 : POOL_PATIENCE, pooled);
      return early || (await this.#takeFirst(pooled));
    } catch (error) {
      throw withSqlstate(error, NO_CONNECTION);
    }
  }

  /**
   * Takes whichever comes first: the connection of the pool or the spare one.
   * @param {Promise<Loan>} pooled
   */
  async #takeFirst(pooled) {
    const spare = this.#spare.borrow().catch(async (error) => {
      await within(LAST_PATIENCE, pooled);
      throw error;
    });
    /** @type {Loan | undefined} */
    let first;
    try {
      first = await Promise.race([pooled, spare]);
      return first;
    } finally {
      for (const one of [pooled, spare])
        one.then((loan) => loan !== first && loan.release(false), ignore);
    }
  }

  /** @returns {Promise<Loan>} */
  async #borrow() {
    const client = await this.#pool.connect();
    return { client, release: (discards) => client.release(discards) };
  }
}

exports.ShortTransactions = ShortTransactions;
