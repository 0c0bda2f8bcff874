'use strict';
// Our own transactions around a handler with own commits: the claim, a mark alone, and the close.
// Each holds a connection for one round trip.
const { Driver, newClientOf } = require('../postgres/driver.js');
const { LOST, NO_CONNECTION, isSqlstate } = require('../retry.js');
const { scope } = require('../scope.js');
const { Queue, within } = require('../waiting.js');

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/driver.js').Row} Row */
/** @typedef {{ client: any, release: (discards: boolean) => void }} Loan */
/** @typedef {import('pg').Pool & { connectOutside?: () => Promise<Loan> }} Pool */

// A stricter level would make concurrent retries fail, where they should wait.
const BEGIN = { text: 'BEGIN ISOLATION LEVEL READ COMMITTED' };
const COMMIT = { text: 'COMMIT' };
const POOL_PATIENCE = 500;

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
 * A connection with the settings of a pool, which does not count towards its size.
 * @param {Pool} pool
 * @returns {Promise<Loan>}
 */
async function connectOutside(pool) {
  if (pool.connectOutside) return pool.connectOutside();
  const client = newClientOf(pool);
  await client.connect();
  return { client, release: () => void client.end().catch(() => {}) };
}

/**
 * @param {Loan} loan
 * @param {(driver: Driver) => Promise<Row[]>} work
 */
async function use({ client, release }, work) {
  let isSpoiled = false;
  let driver;
  try {
    driver = Driver.of(client);
    driver.attach();
    return await work(driver);
  } catch (error) {
    await driver?.run([{ text: 'ROLLBACK' }]).catch(() => (isSpoiled = true));
    throw withSqlstate(error, LOST);
  } finally {
    driver?.detach();
    release(isSpoiled);
  }
}

class ShortTransactions {
  #pool;
  /** There is at most one connection outside of the pool. */
  #outside = new Queue(1);

  /** @param {Pool} pool */
  constructor(pool) {
    this.#pool = pool;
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
    return this.#transaction(() => this.#borrow(), statements, onCommit);
  }

  /**
   * The same for a handler that waits while it holds a connection. If such handlers hold all
   * connections of the pool, none would ever become free.
   * @param {Statement[]} statements
   */
  runBesideHandler(statements) {
    return this.#transaction(async () => {
      const borrowing = this.#borrow();
      if (await within(POOL_PATIENCE, borrowing)) return borrowing;
      borrowing.then(({ release }) => release(false)).catch(() => {});
      return this.#borrowOutside();
    }, statements);
  }

  /**
   * @param {() => Promise<Loan>} take
   * @param {Statement[]} statements
   * @param {(driver: Driver, rows: Row[]) => void} [onCommit]
   */
  #transaction(take, statements, onCommit) {
    // These statements are not the handler's, so they are not watched.
    return scope.run(undefined, async () => {
      const loan = await take().catch((error) => {
        throw withSqlstate(error, NO_CONNECTION);
      });
      return use(loan, async (driver) => {
        const rows = (await driver.run([BEGIN, ...statements, COMMIT])).slice(1, -1);
        onCommit?.(driver, rows);
        return rows;
      });
    });
  }

  /** @returns {Promise<Loan>} */
  async #borrow() {
    const client = await this.#pool.connect();
    return { client, release: (discards) => client.release(discards) };
  }

  /** @returns {Promise<Loan>} */
  async #borrowOutside() {
    await this.#outside.enter(Infinity);
    const loan = await connectOutside(this.#pool).catch((error) => {
      this.#outside.leave();
      throw error;
    });
    const release = () => {
      loan.release(true);
      this.#outside.leave();
    };
    return { client: loan.client, release };
  }
}

module.exports = { ShortTransactions };
