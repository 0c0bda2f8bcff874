// @ts-check
'use strict';
// The connection of a request, and the facts that the server reports about its transaction.
const { Batch, prepared, queryAfter } = require('./statements.js');

/** @typedef {import('./statements.js').Statement} Statement */

// The server is starting or shutting down, or has too many connections.
const NO_SESSION_YET = ['57P01', '57P02', '57P03', '53300'];
const CONFLICTS = ['40001', '40P01', '55P03'];
// Lost connections, conflicts, a lack of resources, timeouts, and a server that is read-only.
const TEMPORARY = /^(08|40001|40P01|53|55P03|57|58|25006|25P03)/;
// Several statements, or a COPY. Such a text cannot share its round trip.
const NEEDS_SIMPLE_PROTOCOL = /;\s*\S|\bfrom\s+stdin\b/i;

/**
 * For each client of the pool, the request that has it.
 * @type {WeakMap<object, Connection | undefined>}
 */
const borrowers = new WeakMap();

/**
 * The listeners stay, because most connections live for many requests.
 * @param {any} client
 */
function watch(client) {
  const { connection } = client;
  client.on('error', (error) => borrowers.get(client)?.lose(error));
  connection.on('errorMessage', (error) => borrowers.get(client)?.onError(error));
  connection.on('commandComplete', ({ text }) => borrowers.get(client)?.onCommand(text));
  connection.prependListener('readyForQuery', ({ status }) =>
    borrowers.get(client)?.onReady(status),
  );
}

class Connection {
  #take;
  #start;
  /** @type {((discards: boolean) => void) | undefined} */
  #giveBack;
  #hasPipeline = false;
  #status = 'T';
  #commands = 0;
  /**
   * After an error: the commands that were to go before the query, and the count before them.
   * @type {{ before: string[], commands: number } | undefined}
   */
  #unsettled;

  /** @type {any} */
  client;
  lastCommand = '';
  isLost = false;
  /** Whether the pool has to close it. */
  isSpoiled = false;
  /** Whether there was an error that a retry of the client might not get. */
  hadTemporaryError = false;
  /**
   * The last error, until a statement succeeds. It comes from the connection, because ORMs hide it.
   * @type {any}
   */
  error;

  /**
   * @param {() => Promise<{ client: any, release: (discards: boolean) => void }>} take
   * @param {Statement[]} start the statements that begin the transaction
   */
  constructor(take, start) {
    this.#take = take;
    this.#start = start;
  }

  get isTaken() {
    return Boolean(this.#giveBack);
  }

  /** Whether the server refuses statements until a rollback. Call settle() first. */
  get hasFailed() {
    return this.#status === 'E';
  }

  /** Whether the server is outside of a transaction. Call settle() first. */
  get hasEnded() {
    return this.#status === 'I';
  }

  /** Whether a new attempt can help. */
  get isRetryable() {
    if (this.error?.code === '25P03') return false; // the handler waits too long for something else
    return Boolean(this.isLost || this.error?.isStale || CONFLICTS.includes(this.error?.code));
  }

  /** @param {unknown} error */
  lose(error) {
    this.isLost = true;
    this.error ??= error;
  }

  /** @param {any} error */
  onError(error) {
    if (error.code !== '25P02') this.error = error; // that one only says that there was another one
    if (/^(08|57P|25P03)/.test(error.code)) this.isLost = true;
    if (TEMPORARY.test(error.code)) this.hadTemporaryError = true;
  }

  /** @param {string} tag */
  onCommand(tag) {
    this.lastCommand = tag;
    this.#commands++;
    if (!['SAVEPOINT', 'RELEASE', 'ROLLBACK'].includes(tag)) this.error = undefined;
  }

  /** @param {string} status */
  onReady(status) {
    this.#status = status;
  }

  /**
   * Lets the server keep our statements that have a name, unless a pooler is in between.
   * @param {string} pid of the process of the server that has run one
   */
  prepare(pid) {
    const { connection, processID } = this.client;
    if (Number(pid) === processID && !prepared.has(connection)) prepared.set(connection, new Set());
  }

  /**
   * Runs statements of ours in one round trip. Resolves with the first row of each, as text.
   * @param {Statement[]} statements
   * @returns {Promise<any[]>}
   */
  async run(statements) {
    const before = this.isTaken ? [] : this.#start;
    try {
      if (!this.isTaken) this.#use(await this.#take());
      const { query_timeout: timeout } = this.client.connectionParameters;
      const rows = await this.#submit(new Batch([...before, ...statements], timeout));
      return rows.slice(before.length);
    } catch (/** @type {any} */ error) {
      const isFromServer = Boolean(error.severity);
      if (!isFromServer && !(error instanceof TypeError)) this.lose(error);
      if (!this.isTaken && NO_SESSION_YET.includes(error.code)) this.lose(error);
      if (this.isTaken) this.unsettle();
      throw error;
    }
  }

  /**
   * Runs a query of the handler, and commands that go before it.
   * @param {string[]} before
   * @param {any[]} query the arguments of client.query()
   */
  async send(before, query) {
    if (NEEDS_SIMPLE_PROTOCOL.test(query[0].text ?? query[0]) && before.length > 0) {
      await this.sendCommands(before);
      return this.send([], query);
    }
    const commands = this.#commands;
    try {
      if (before.length === 0) return await this.client.query(...query);
      const following = queryAfter(this.client, before, query);
      following.query_timeout = query[0].query_timeout;
      return await this.#submit(following);
    } catch (error) {
      this.#unsettled = { before, commands };
      this.#examine(error);
      throw error;
    }
  }

  /**
   * Runs the commands that go before a query, in a round trip of their own.
   * @param {string[]} before
   */
  async sendCommands(before) {
    const commands = this.#commands;
    try {
      await this.run(before.map((text) => [text]));
    } catch (error) {
      this.#unsettled = { before, commands };
      throw error;
    }
  }

  /** Notes that a statement has failed. Its error arrives before the state of the transaction. */
  unsettle() {
    this.#unsettled = { before: [], commands: this.#commands };
  }

  /**
   * After an error, asks the server for the state of the transaction. If the driver has refused the
   * query, the commands before it were not sent either, so this sends them.
   * @returns {Promise<boolean>} false if one of these commands has failed
   */
  async settle() {
    if (!this.#unsettled || this.isLost) return true;
    const { before, commands } = this.#unsettled;
    this.#unsettled = undefined;
    try {
      await this.run([]);
      const missing = before.slice(this.#commands - commands);
      if (missing.length === 0) return true;
      if (this.hasFailed) return false;
      await this.run(missing.map((text) => [text]));
      return true;
    } catch {
      return false;
    }
  }

  /** Ends the request's use of the client. Returns the function that gives it back to the pool. */
  detach() {
    const giveBack = this.#giveBack;
    this.#giveBack = undefined;
    this.client.pipeline = this.#hasPipeline;
    borrowers.set(this.client, undefined);
    return (discards = false) => giveBack?.(discards || this.isLost || this.isSpoiled);
  }

  /** @param {{ client: any, release: (discards: boolean) => void }} loan */
  #use({ client, release }) {
    if (!client.connection) {
      release(false);
      throw new TypeError(
        'pg-idempotency: pg.native does not work here. Use new pg.Pool() of the same package.',
      );
    }
    this.client = client;
    this.isLost = false; // an earlier statement may have got no connection
    this.#giveBack = release;
    this.#hasPipeline = client.pipeline;
    client.pipeline = false; // it would refuse a Batch
    if (!borrowers.has(client)) watch(client);
    borrowers.set(client, this);
  }

  /**
   * @param {object} query
   * @returns {Promise<any>}
   */
  #submit(query) {
    return new Promise((resolve, reject) => {
      this.client.query(query, (error, result) => (error ? reject(error) : resolve(result)));
    });
  }

  /** @param {any} error of a query of the handler */
  #examine(error) {
    if (error.message === 'Query read timeout') this.hadTemporaryError = true;
    // A table has changed under a prepared statement, which would fail on this connection for ever.
    if (error.code === '0A000' && error.routine === 'RevalidateCachedQuery') {
      error.isStale = true;
      this.hadTemporaryError = true;
      this.isSpoiled = true;
    }
  }
}

module.exports = { Connection };
