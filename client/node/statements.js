// @ts-check
'use strict';
// Statements that share a round trip, on a client of node-postgres.

/** @typedef {[text: string, values?: unknown[], name?: string]} Statement */

/**
 * Names of the statements that the server has prepared for a connection. A connection through PgBouncer is not in here: it reaches another process
 * of the server in each transaction.
 * @type {WeakMap<object, Set<string>>}
 */
const prepared = new WeakMap();

/**
 * For each connection, one of its class that only collects messages.
 * @type {WeakMap<object, any>}
 */
const collectors = new WeakMap();

/**
 * The messages that a function sends, in one piece. A socket takes several pieces more slowly.
 * @param {any} connection
 * @param {(collector: any) => void} send
 */
function messagesOf(connection, send) {
  /** @type {Buffer[]} */
  const pieces = [];
  let collector = collectors.get(connection);
  if (!collector) collectors.set(connection, (collector = Object.create(Object.getPrototypeOf(connection))));
  collector.stream = { writable: true, write: (/** @type {Buffer} */ piece) => pieces.push(piece) };
  collector.parsedStatements = connection.parsedStatements; // a Query looks into them
  collector.submittedNamedStatements = connection.submittedNamedStatements;
  send(collector);
  collector.stream = undefined;
  return Buffer.concat(pieces);
}

/**
 * @param {any} connection
 * @param {string | undefined} statement its name
 * @param {unknown[]} values
 */
function execute(connection, statement, values) {
  connection.bind({ statement, values: values.map((value) => (value == null || Buffer.isBuffer(value) ? value : String(value))) });
  connection.execute();
}

/** @type {Map<string, Buffer>} */
const constants = new Map();

/**
 * The messages that run a prepared statement without values, such as COMMIT. They are the same each time.
 * @param {any} connection
 * @param {string} statement its name
 */
function constant(connection, statement) {
  if (!constants.has(statement)) constants.set(statement, messagesOf(connection, (collector) => execute(collector, statement, [])));
  return constants.get(statement);
}

/** Statements of ours. client.query() takes it, as it takes a cursor, and calls back with the first row of each, as text. */
class Batch {
  /** @type {Statement[]} */ #statements;
  /** @type {any[]} */ #rows = [];
  #row;
  #prepared;

  query_timeout;
  /** The client sets it. @type {any} */
  callback;

  /**
   * @param {Statement[]} statements
   * @param {number | false} [timeout] that an application has for its own queries. One of ours may wait for a slow one of them, so it has none.
   */
  constructor(statements, timeout) {
    this.#statements = statements;
    this.query_timeout = timeout && 2 ** 31 - 1; // the client starts a timer for each limit
  }

  submit(connection) {
    this.#prepared = prepared.get(connection);
    connection._send(messagesOf(connection, (collector) => this.#send(collector)));
  }

  #send(connection) {
    for (const [text, values = [], name] of this.#statements) {
      const statement = this.#prepared && name;
      if (!this.#prepared?.has(statement)) {
        if (statement) connection.close({ type: 'S', name }); // after an error, the server may have it already
        connection.parse({ name: statement, text });
      }
      if (statement && !values.length) connection._send(constant(connection, statement));
      else execute(connection, statement, values);
    }
    connection.sync();
  }

  handleRowDescription() {}
  handleDataRow({ fields }) { this.#row ??= fields; }
  handleCommandComplete() {
    if (this.#name) this.#prepared?.add(this.#name);
    this.#rows.push(this.#row);
    this.#row = undefined;
  }
  handleError(error) {
    // The handler has deallocated it, or another version of the function returns other columns.
    if (this.#prepared?.has(this.#name) && ['26000', '0A000'].includes(error.code)) {
      this.#prepared.clear();
      error.isStale = true;
    }
    this.callback(error);
  }
  handleReadyForQuery() { this.callback(undefined, this.#rows); }

  /** Of the statement that is running. */
  get #name() { return this.#statements[this.#rows.length]?.[2]; }
}

/** @type {WeakMap<Function, new (before: string[], ...query: any[]) => any>} */
const classes = new WeakMap();

/**
 * A query of the handler, which is one statement, and commands that go before it in the same round trip.
 * @param {any} client
 * @param {string[]} before
 * @param {any[]} query the arguments of client.query()
 */
function queryAfter(client, before, query) {
  const { Query } = client.constructor;
  let Following = classes.get(Query);
  if (!Following) {
    Following = class extends Query {
      #before;
      #left = 0; // of the commands before it

      constructor(commands, ...rest) {
        super(...rest);
        this.#before = commands;
        const { name } = this;
        // The client takes the first statement that is parsed for the one that has the name.
        if (name) Object.defineProperty(this, 'name', { get: () => (this.#left ? undefined : name) });
      }

      /** In one text with the query, a wrong query would keep the server from running the commands. */
      requiresPreparation() { return true; }

      prepare(connection) {
        connection._send(messagesOf(connection, (collector) => {
          for (const text of this.#before) {
            collector.parse({ text });
            collector.bind();
            collector.execute();
          }
          super.prepare(collector);
        }));
        this.#left = this.#before.length;
      }

      handleCommandComplete(message, connection) {
        if (this.#left) this.#left--;
        else super.handleCommandComplete(message, connection);
      }
    };
    classes.set(Query, Following);
  }
  return new Following(before, ...query);
}

module.exports = { Batch, prepared, queryAfter };
