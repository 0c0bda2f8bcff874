'use strict';
// Everything that the package knows about the insides of node-postgres: the messages that a
// Submittable sends and gets, and the connection below a client. No other file uses those names.

/** @typedef {(string | null)[]} Row the values as text */
/**
 * A statement of ours.
 * @typedef {object} Statement
 * @property {string} text
 * @property {(string | Buffer | null)[]} [values]
 * @property {string} [name] lets the server keep it for the life of the connection
 * @property {(row: Row) => void} [onRow] gets its row, even if a later statement fails
 */
/**
 * @typedef {object} Observer
 * @property {(error: any) => void} onLoss the connection has ended
 * @property {(error: any) => void} onError the server has refused a statement
 * @property {(tag: string) => void} onCommand a statement has succeeded
 * @property {(status: string) => void} onReady the state of the transaction: I, T or E
 */
/** @typedef {any[]} Query the arguments of client.query(), without a callback */
/** @typedef {'idle' | 'open' | 'failed'} Status of the transaction on a connection */
/**
 * @typedef {object} Shape
 * @property {string | undefined} text
 * @property {boolean} isPlain whether it gets all of its rows in one round trip
 */
/**
 * @typedef {object} Outcome
 * @property {string[]} tags of our commands that have succeeded
 * @property {any} [result] as the driver makes it
 * @property {any} [error]
 */

/** @type {Record<string, Status>} */
const STATUSES = { I: 'idle', T: 'open', E: 'failed' };

// Our statements may wait for a slow one of the application, so its query_timeout is not for them.
const NO_TIMEOUT = 2 ** 31 - 1;
// Several statements, or a COPY.
const NEEDS_SIMPLE_PROTOCOL = /;\s*\S|\bfrom\s+stdin\b/i;

/**
 * @param {any} connection
 * @param {string[]} commands
 */
function sendCommands(connection, commands) {
  for (const text of commands) {
    connection.parse({ text });
    connection.bind();
    connection.execute();
  }
}

/** @param {any} client */
function connectionOf({ connection }) {
  if (connection) return connection;
  throw new TypeError(
    'pg-idempotency: pg.native does not work here. Use new pg.Pool() of the same package.',
  );
}

/** Statements of ours that share a round trip. client.query() takes it, as it takes a cursor. */
class Batch {
  #statements;
  #prepared;
  /** @type {Row[]} */
  #rows = [];
  /** @type {Row} */
  #row = [];

  /** @type {number | undefined} */
  query_timeout;
  /** @type {any} The client sets it. */
  callback;

  /**
   * @param {Statement[]} statements
   * @param {Set<string> | undefined} prepared the names that the server has, if it can keep any
   */
  constructor(statements, prepared) {
    this.#statements = statements;
    this.#prepared = prepared;
  }

  /** @param {any} connection */
  submit(connection) {
    connection.stream.cork?.();
    for (const { text, values, name } of this.#statements) {
      const statement = this.#prepared && name;
      if (!statement) {
        connection.parse({ text });
      } else if (!this.#prepared?.has(statement)) {
        connection.close({ type: 'S', name }); // after an error, the server may have it already
        connection.parse({ text, name });
      }
      connection.bind(values && { statement, values });
      connection.execute();
    }
    connection.sync();
    connection.stream.uncork?.();
  }

  /** @param {{ fields: Row }} message */
  handleDataRow({ fields }) {
    this.#row = fields;
    this.#running.onRow?.(fields);
  }

  handleCommandComplete() {
    const { name } = this.#running;
    if (name) this.#prepared?.add(name);
    this.#rows.push(this.#row);
    this.#row = [];
  }

  /** @param {any} error */
  handleError(error) {
    const name = this.#running?.name;
    // The handler has deallocated it, or another version of the function returns other columns.
    if (name && this.#prepared?.has(name) && ['26000', '0A000'].includes(error.code)) {
      this.#prepared.clear();
      error.isStale = true;
    }
    this.callback(error);
  }

  handleReadyForQuery() {
    this.callback(undefined, this.#rows);
  }

  get #running() {
    return this.#statements[this.#rows.length];
  }
}

/**
 * Makes the class for a query of the handler that follows commands of ours in one round trip.
 * @param {any} Query the class of the application's copy of the driver
 */
function followingQueryClass(Query) {
  return class extends Query {
    #commands;

    /**
     * @param {string[]} commands
     * @param {Query} query
     */
    constructor(commands, query) {
      super(...query);
      this.#commands = [...commands];
      this.query_timeout = query[0].query_timeout;
    }

    /** With the simple protocol, the server would skip the query if a command fails. */
    requiresPreparation() {
      return true;
    }

    /** @param {any} connection */
    submit(connection) {
      connection.stream.cork?.();
      sendCommands(connection, this.#commands);
      const error = super.submit(connection);
      connection.stream.uncork?.();
      return error;
    }

    /** @param {unknown[]} message */
    handleCommandComplete(...message) {
      if (this.#commands.length > 0) this.#commands.shift();
      else super.handleCommandComplete(...message);
    }
  };
}

/**
 * Makes the class for a query of the handler that commands of ours follow in one round trip.
 * @param {any} Query the class of the application's copy of the driver
 */
function leadingQueryClass(Query) {
  return class extends Query {
    #commands;
    /** @type {any} The connection as the driver's own methods get it. */
    #connection;
    #isComplete = false;

    /** @type {string[]} */
    tags = [];

    /**
     * @param {Query} query
     * @param {string} text that of the query, also if it only names a prepared statement
     * @param {string[]} commands
     */
    constructor(query, text, commands) {
      super(...query);
      this.#commands = commands;
      this.text = text;
      this.query_timeout = query[0].query_timeout;
    }

    get result() {
      return this._result;
    }

    /** @param {any} connection */
    submit(connection) {
      // The simple protocol, which this query would have used, has no binary results.
      if (!super.requiresPreparation()) this.binary = false;
      this.requiresPreparation = () => true;
      // Versions of the driver send Sync at different times. Here it has to follow our commands.
      this.#connection = Object.assign(Object.create(connection), {
        sync() {},
        flush() {},
        execute: (/** @type {unknown} */ portal) => {
          connection.execute(portal);
          sendCommands(connection, this.#commands);
        },
      });
      connection.stream.cork?.();
      const error = super.submit(this.#connection);
      if (!error) connection.sync();
      connection.stream.uncork?.();
      return error;
    }

    /** @param {unknown} message */
    handleDataRow(message) {
      if (!this.#isComplete) super.handleDataRow(message);
    }

    /** @param {{ text: string }} message */
    handleCommandComplete(message) {
      if (this.#isComplete) this.tags.push(message.text);
      else super.handleCommandComplete(message, this.#connection);
      this.#isComplete = true;
    }

    /**
     * @param {unknown} error
     * @param {unknown} connection
     */
    handleError(error, connection) {
      super.handleError(error, this.#connection ?? connection);
    }
  };
}

/** @type {WeakMap<object, ReturnType<typeof followingQueryClass>>} */
const followingClasses = new WeakMap();
/** @type {WeakMap<object, ReturnType<typeof leadingQueryClass>>} */
const leadingClasses = new WeakMap();
/** @type {WeakMap<object, Driver>} */
const drivers = new WeakMap();

/** A client of the pool. This object lives as long as that client, which serves many requests. */
class Driver {
  /** @type {Observer | undefined} */
  #observer;
  /** @type {Set<string> | undefined} */
  #prepared;
  #hadPipeline = false;

  /** @param {any} client */
  static of(client) {
    const driver = drivers.get(client) ?? new Driver(client);
    drivers.set(client, driver);
    return driver;
  }

  /** @param {any} client */
  constructor(client) {
    const connection = connectionOf(client);
    this.client = client;
    client.on('error', (/** @type {unknown} */ error) => this.#observer?.onLoss(error));
    connection.on('errorMessage', (/** @type {unknown} */ error) => this.#observer?.onError(error));
    connection.on('commandComplete', (/** @type {{ text: string }} */ { text }) =>
      this.#observer?.onCommand(text),
    );
    connection.prependListener('readyForQuery', (/** @type {{ status: string }} */ { status }) =>
      this.#observer?.onReady(status),
    );
  }

  /** @param {Observer} [observer] */
  attach(observer) {
    this.#observer = observer;
    this.#hadPipeline = this.client.pipeline;
    this.client.pipeline = false; // it would refuse a Batch
  }

  detach() {
    this.#observer = undefined;
    this.client.pipeline = this.#hadPipeline;
  }

  /**
   * Lets the server keep the statements that have a name. Behind a pooler, each transaction can
   * reach another process of the server, so it keeps none.
   * @param {number} pid of the process that has run a statement
   */
  allowPrepared(pid) {
    if (pid === this.client.processID) this.#prepared ??= new Set();
  }

  /**
   * Runs statements in one round trip.
   * @param {Statement[]} statements
   * @returns {Promise<Row[]>} a row for each, which can be empty
   */
  run(statements) {
    const batch = new Batch(statements, this.#prepared);
    if (this.client.connectionParameters.query_timeout) batch.query_timeout = NO_TIMEOUT;
    return this.#submit(batch);
  }

  /**
   * Runs commands and then a query, in one round trip. Ask canFollow() first.
   * @param {string[]} commands
   * @param {Query} query
   */
  runFollowing(commands, query) {
    const { Query } = this.client.constructor;
    const Following = followingClasses.get(Query) ?? followingQueryClass(Query);
    followingClasses.set(Query, Following);
    return this.#submit(new Following(commands, query));
  }

  /** A number that changes whenever the connection sends or gets something. */
  get traffic() {
    const { bytesRead, bytesWritten } = this.client.connection.stream;
    return bytesRead + bytesWritten;
  }

  destroy() {
    this.client.connection.stream.destroy();
  }

  /**
   * @param {object} submittable
   * @returns {Promise<any>}
   */
  #submit(submittable) {
    return new Promise((resolve, reject) => {
      this.client.query(
        submittable,
        (/** @type {unknown} */ error, /** @type {unknown} */ result) =>
          error ? reject(error) : resolve(result),
      );
    });
  }
}

/** A client that the handler has borrowed, and on which we add commands to its queries. */
class Wire {
  #client;
  #send;
  /** @type {Status | undefined} */
  #status;

  /**
   * @param {any} client
   * @param {(...args: any[]) => any} send its own query()
   */
  constructor(client, send) {
    this.#client = client;
    this.#send = send;
    connectionOf(client).prependListener(
      'readyForQuery',
      (/** @type {{ status: string }} */ { status }) => (this.#status = STATUSES[status]),
    );
  }

  /** It is unknown while a query runs, and for a moment after an error. */
  get status() {
    return this.#client.readyForQuery ? this.#status : undefined;
  }

  get isLost() {
    return !this.#client._queryable;
  }

  /** Waits for the queries that the client has, with an empty one. */
  async askStatus() {
    await this.#send({ text: '' });
    return /** @type {Status} */ (this.#status);
  }

  /**
   * @param {Query} query
   * @returns {Shape}
   */
  shapeOf([first]) {
    const prepared = first.name && this.#client.connection.parsedStatements[first.name];
    const text = first.text ?? first.cursor?.text ?? prepared ?? first;
    return {
      text: typeof text === 'string' ? text : undefined,
      isPlain: !isCursor(first) && !first.rows,
    };
  }

  /**
   * Runs commands in one round trip. The result is that of the last one.
   * @param {string[]} commands
   * @returns {Promise<Outcome>}
   */
  async run(commands) {
    const { connection } = this.#client;
    /** @type {string[]} */
    const tags = [];
    const record = (/** @type {{ text: string }} */ { text }) => tags.push(text);
    connection.on('commandComplete', record);
    try {
      return { tags, result: [await this.#send(commands.join('; '))].flat().at(-1) };
    } catch (error) {
      return { tags, error };
    } finally {
      connection.off('commandComplete', record);
    }
  }

  /**
   * Runs a plain query and then commands, in one round trip. The result is that of the query.
   * @param {Query} query
   * @param {string[]} commands
   * @returns {Promise<Outcome>}
   */
  runAfter(query, commands) {
    const { Query } = this.#client.constructor;
    const Leading = leadingClasses.get(Query) ?? leadingQueryClass(Query);
    leadingClasses.set(Query, Leading);
    const leading = new Leading(query, this.shapeOf(query).text ?? '', commands);
    return new Promise((resolve) => {
      this.#send(leading, (/** @type {unknown} */ error) =>
        resolve({ tags: leading.tags, result: leading.result, error }),
      );
    });
  }
}

/**
 * Takes the callback out of the arguments of client.query(), in which it has three places.
 * @param {any[]} args
 * @returns {{ query: Query, callback?: (...args: unknown[]) => void }}
 */
function withoutCallback([first, second, third]) {
  const isSecond = typeof second === 'function';
  const values = isSecond ? undefined : second;
  const callback = third ?? (isSecond ? second : first?.callback);
  if (typeof callback !== 'function') return { query: [first, values, third] };
  if (!first?.callback) return { query: [first, values], callback };
  // The text and the values can be getters of a class.
  const config = { ...first, text: first.text, values: first.values, callback: undefined };
  return { query: [config, values], callback };
}

/**
 * A client as this pool would make it.
 * @param {any} pool
 */
const newClientOf = (pool) => new pool.Client(pool.options);

/**
 * Whether a query can share its round trip. The client would take the reply to our commands for
 * that to a named statement, and it refuses some queries before it sends them.
 * @param {Query} query
 */
function canFollow([first, values = first?.values]) {
  const text = first?.text ?? first;
  const isPlain = typeof text === 'string' && !first.name && !first.rows;
  return isPlain && (!values || Array.isArray(values)) && !NEEDS_SIMPLE_PROTOCOL.test(text);
}

/**
 * The text of a query, also of a cursor or a stream.
 * @param {Query} query
 */
function textOf([first]) {
  const text = first?.text ?? first?.cursor?.text ?? first;
  return typeof text === 'string' ? text : '';
}

/**
 * Whether it is an object that talks to the server itself, and that client.query() returns at once.
 * @param {any} first the first argument of client.query()
 */
const isCursor = (first) => typeof first?.submit === 'function';

/**
 * Gives an error to a cursor that the client has never got.
 * @param {Query} query
 * @param {unknown} error
 */
function failCursor([cursor, ...rest], error) {
  cursor.callback ??= rest.find((argument) => typeof argument === 'function');
  cursor.handleError(error);
}

/**
 * Reports what the client tells a cursor.
 * @param {any} cursor
 * @param {{ onSuspended: (isSuspended: boolean) => void, onEnd: (error?: unknown) => void }} listener
 */
function watchCursor(cursor, { onSuspended, onEnd }) {
  /** @type {Record<string, (message: unknown) => void>} */
  const listeners = {
    handleDataRow: () => onSuspended(false),
    handlePortalSuspended: () => onSuspended(true),
    handleReadyForQuery: () => onEnd(),
    handleError: onEnd,
  };
  for (const [name, listener] of Object.entries(listeners)) {
    const method = cursor[name];
    cursor[name] = (/** @type {unknown[]} */ ...args) => {
      listener(args[0]);
      return method?.apply(cursor, args);
    };
  }
}

/** @param {any} error of a query */
const isDriverTimeout = (error) => error.message === 'Query read timeout';

module.exports = {
  Driver,
  Wire,
  canFollow,
  failCursor,
  isCursor,
  isDriverTimeout,
  newClientOf,
  textOf,
  watchCursor,
  withoutCallback,
};
