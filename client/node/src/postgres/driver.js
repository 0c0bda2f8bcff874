'use strict';
// Everything that the package knows about the insides of node-postgres: the messages that a
// Submittable sends and gets, and the connection below a client. No other file uses those names.
const { Deadline, TIMER_MAX, timeoutOf } = require('./deadline.js');

/** @typedef {(string | null)[]} Row the values as text */
/**
 * A statement of ours.
 * @typedef {object} Statement
 * @property {string} text
 * @property {(string | Buffer | null)[]} [values]
 * @property {string} [name] lets the server keep it for the life of the connection
 * @property {number} [mayWait] the milliseconds for which it can wait for a key
 * @property {boolean} [isForHandler] whether it does the handler's work, such as deferred triggers
 * @property {(row: Row) => void} [onRow] gets its row, even if a later statement fails
 * @property {(error: any) => void} [onError] called if this is the statement that fails
 */
/**
 * @typedef {object} Observer
 * @property {(error: any) => void} onLoss the connection has ended
 * @property {(error: any) => void} onError the server has refused a statement
 * @property {(tag: string) => void} onCommand a statement has succeeded
 * @property {(status: string) => void} onReady the state of the transaction: I, T or E
 */
/** @typedef {any[]} Query the arguments of client.query(), without a callback */
/** @typedef {{ before: string[], after: string[], check?: Check }} Commands ours, around a query */
/** @typedef {Map<string, string>} Prepared the texts that the server keeps, by their names */
/** @typedef {'idle' | 'open' | 'failed'} Status of the transaction on a connection */
/**
 * @typedef {object} Shape
 * @property {string | undefined} text
 * @property {boolean} isPlain whether it gets all of its rows in one round trip
 */
/**
 * @typedef {object} Outcome
 * @property {string} [tag] of the query, if it has succeeded
 * @property {string[]} tags of our commands after it that have succeeded
 * @property {any} [result] as the driver makes it
 * @property {any} [error]
 */

/** @type {Record<string, Status>} */
const STATUSES = { I: 'idle', T: 'open', E: 'failed' };

// The driver's query_timeout leaves the connection open, so our statements have a Deadline instead.
const NO_TIMEOUT = TIMER_MAX;
// A query on which the application has given up still runs, and ours have to wait behind it. It
// gets this many milliseconds more, because we cannot tell a slow query from a silent server.
const GRACE = 5000;
// We do not cancel such a query, because the cancel request could arrive late and reach a COMMIT.
const BEHIND_QUERY =
  '. A query on which the application has given up may still be running. ' +
  'Set statement_timeout, so that PostgreSQL ends such queries.';
const DROPS_PREPARED = ['DEALLOCATE ALL', 'DISCARD ALL'];
const NOT_PREPARED = '26000';
// Several statements, or a COPY.
const NEEDS_SIMPLE_PROTOCOL = /;\s*\S|\bfrom\s+stdin\b/i;

/** The driver has run a copy of a query of ours, without the commands around it. */
class QueryReplaced extends Error {
  constructor() {
    super(
      'pg-idempotency: something that wraps client.query(), such as a monitoring library, has ' +
        'replaced a query object by a copy, so this package cannot protect that query. ' +
        'Make it pass on objects that have a method submit(), or turn it off for pg.',
    );
  }
}

/**
 * @param {any} connection
 * @param {Statement} statement
 * @param {Prepared} [prepared] without it, the server keeps nothing
 */
function sendStatement(connection, { text, values, name }, prepared) {
  const statement = prepared && name;
  if (!statement) {
    connection.parse({ text });
  } else if (prepared.get(statement) !== text) {
    connection.close({ type: 'S', name }); // after an error, the server may have it already
    connection.parse({ text, name });
    prepared.delete(statement);
  }
  connection.bind({ statement, values });
  connection.execute();
}

/**
 * A statement of ours that follows one query of the handler, and undoes that query if it fails. A
 * function can deallocate it without our knowledge. So we bind it ahead of the query: if it is
 * gone, the server skips the query, which is then safe to send again.
 */
class Check {
  #statement;
  #prepared;

  /**
   * @param {Statement & { name: string }} statement
   * @param {Prepared | undefined} prepared
   */
  constructor(statement, prepared) {
    this.#statement = statement;
    this.#prepared = prepared;
    this.isPrepared = prepared?.get(statement.name) === statement.text;
  }

  /** @param {any} connection */
  sendAhead(connection) {
    const { name } = this.#statement;
    if (this.isPrepared) connection.bind({ portal: name, statement: name });
  }

  /** @param {any} connection */
  send(connection) {
    if (this.isPrepared) connection.execute({ portal: this.#statement.name });
    else sendStatement(connection, this.#statement, this.#prepared);
  }
}

/** @type {WeakMap<object, object>} */
const connectionsWithoutSync = new WeakMap();

/**
 * Versions of the driver send Sync at different times, but it has to follow our commands. So the
 * driver's own methods get this view of a connection.
 * @param {object} connection
 */
const withoutSync = (connection) =>
  connectionsWithoutSync.getOrInsertComputed(connection, () =>
    Object.assign(Object.create(connection), { sync() {}, flush() {} }),
  );

/** @param {any} client */
function connectionOf({ connection }) {
  if (connection) return connection;
  throw new TypeError(
    'pg-idempotency: pg.native does not work here. Use new pg.Pool() of the same package.',
  );
}

/** @type {WeakSet<object>} The clients whose end needs no further line in the log. */
const explained = new WeakSet();

/**
 * @param {object} client
 * @param {Error} error
 */
function logLoss(client, error) {
  if (explained.has(client)) return;
  explained.add(client);
  console.error(`pg-idempotency: lost a database connection: ${error.message}`);
}

/**
 * Keeps the loss of a client from ending the process, for the rest of the client's life. The
 * application may have held a lock on that client, so we log a loss for which nobody else listens.
 * @param {any} client
 */
function surviveLoss(client) {
  client.on('error', (/** @type {Error} */ error) => {
    if (client.listenerCount('error') === 1) logLoss(client, error);
  });
}

/**
 * A client can be lost after the pool has handed it out, and before our await gets it. Without a
 * listener, that ends the process. Later errors belong to the borrower, which may rely on ending
 * when it loses a lock.
 * @param {import('pg').Pool} pool
 */
function surviveLossInHandover(pool) {
  pool.on?.('acquire', (client) => {
    const ignore = () => {};
    client.on('error', ignore);
    setImmediate(() => client.off('error', ignore));
  });
}

/**
 * A deadline after which the queries of a client fail as they do on any lost connection.
 * @param {any} client
 */
function deadlineFor(client) {
  return new Deadline(timeoutOf(client.connectionParameters), (error) => {
    logLoss(client, error);
    client.on('error', () => {}); // without a listener, this event would end the process
    client.connection.stream.destroy(error);
  });
}

/** Statements of ours that share a round trip. client.query() takes it, as it takes a cursor. */
class Batch {
  #statements;
  #prepared;
  #deadline;
  /** The index of the statement from which on the deadline has its extra time. */
  #extendsAt = 0;
  #extra = 0;
  /** @type {Row[]} */
  #rows = [];
  /** @type {Row} */
  #row = [];

  /** @type {number | undefined} */
  query_timeout;
  /** @type {any} The client sets it. */
  callback;
  isSubmitted = false;

  /**
   * @param {Statement[]} statements
   * @param {Prepared | undefined} prepared
   * @param {{ deadline: Deadline, hasQueryTimeout: boolean }} limits
   */
  constructor(statements, prepared, { deadline, hasQueryTimeout }) {
    this.#statements = statements;
    this.#prepared = prepared;
    this.#deadline = deadline;
    for (const { mayWait = 0, isForHandler } of statements) {
      this.#extra += mayWait;
      if (isForHandler) this.#extra += hasQueryTimeout ? GRACE : Infinity;
    }
    // Each dead connection of the pool would cost all of the extra time. So we ask for the reply to
    // BEGIN ahead of the others, which takes one more packet, but no round trip.
    if (hasQueryTimeout) {
      this.query_timeout = NO_TIMEOUT;
      const waiting = statements.findIndex(({ mayWait }) => mayWait);
      if (waiting > 0) this.#extendsAt = waiting;
    } else if (statements.at(-1)?.text === 'COMMIT') {
      // A commit can wait for a standby, and its backend would stay if we closed the connection.
      this.#extra = Infinity;
      if (statements[0].text.startsWith('BEGIN')) this.#extendsAt = 1;
    }
  }

  /** @param {any} connection */
  submit(connection) {
    this.isSubmitted = true;
    this.#deadline.start(this.#extendsAt === 0 ? this.#extra : 0);
    connection.stream.cork?.();
    for (const [index, statement] of this.#statements.entries()) {
      sendStatement(connection, statement, this.#prepared);
      if (index + 1 === this.#extendsAt) connection.flush();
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
    const { name, text } = this.#running;
    if (name) this.#prepared?.set(name, text);
    this.#rows.push(this.#row);
    this.#row = [];
    if (this.#rows.length === this.#extendsAt) this.#deadline.start(this.#extra);
  }

  /** @param {any} error */
  handleError(error) {
    const name = this.#running?.name;
    // The handler has deallocated it, or another version of the function returns other columns.
    if (name && this.#prepared?.has(name) && [NOT_PREPARED, '0A000'].includes(error.code)) {
      this.#prepared.clear();
      error.isStale = true;
    }
    this.#running?.onError?.(error);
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
 * Makes the class for a query of the handler that shares its round trip with commands of ours.
 * @param {any} Query the class of the application's copy of the driver
 */
function sharingQueryClass(Query) {
  return class extends Query {
    #commands;
    /** The number of commands before the query whose reply has not come yet. */
    #ahead;
    /** @type {any} The connection as the driver's own methods get it. */
    #connection;
    #hasFailed = false;

    /** @type {string | undefined} That of the query, once it has succeeded. */
    tag;
    /** @type {string[]} Those of the commands after it. */
    tags = [];
    isSubmitted = false;

    /**
     * @param {Query} query
     * @param {string} text that of the query, also if it only names a prepared statement
     * @param {Commands} commands
     */
    constructor(query, text, commands) {
      super(...query);
      this.#commands = commands;
      this.#ahead = commands.before.length;
      this.text = text;
      // To add its SQL comment, OpenTelemetry replaces a query whose name is undefined by a copy.
      this.name ??= null;
      this.query_timeout = query[0].query_timeout;
    }

    requiresPreparation() {
      return true;
    }

    get result() {
      return this._result;
    }

    /** @param {any} connection */
    submit(connection) {
      this.isSubmitted = true;
      // The simple protocol, which this query would have used, has no binary results.
      if (!super.requiresPreparation()) this.binary = false;
      const { before, after, check } = this.#commands;
      this.#connection = withoutSync(connection);
      connection.stream.cork?.();
      check?.sendAhead(connection);
      for (const text of before) sendStatement(connection, { text });
      const error = super.submit(this.#connection);
      // The driver reports a value that it cannot convert to handleError(), and sends no query.
      if (!error && !this.#hasFailed) {
        for (const text of after) sendStatement(connection, { text });
        check?.send(connection);
      }
      if (!error) connection.sync();
      connection.stream.uncork?.();
      return error;
    }

    /** @param {unknown} message */
    handleDataRow(message) {
      if (this.tag === undefined) super.handleDataRow(message);
    }

    /** @param {{ text: string }} message */
    handleCommandComplete(message) {
      if (this.#ahead > 0) {
        this.#ahead--;
      } else if (this.tag === undefined) {
        this.tag = message.text;
        super.handleCommandComplete(message, this.#connection);
      } else {
        this.tags.push(message.text);
      }
    }

    /** A text that has only comments gets this reply in place of a tag. */
    handleEmptyQuery() {
      this.tag = '';
    }

    /**
     * @param {unknown} error
     * @param {unknown} connection
     */
    handleError(error, connection) {
      this.#hasFailed = true;
      super.handleError(error, this.#connection ?? connection);
    }
  };
}

/** @type {WeakMap<object, ReturnType<typeof sharingQueryClass>>} */
const sharingClasses = new WeakMap();

/**
 * Runs a query between commands of ours, in one round trip.
 * @param {{ client: any, send: (...args: any[]) => unknown }} via a client, and a query() of it
 * @param {ConstructorParameters<ReturnType<typeof sharingQueryClass>>} args
 * @returns {Promise<Outcome>}
 */
function runSharing({ client, send }, ...args) {
  const { Query } = client.constructor;
  const Sharing = sharingClasses.get(Query) ?? sharingQueryClass(Query);
  sharingClasses.set(Query, Sharing);
  const sharing = new Sharing(...args);
  return new Promise((resolve) => {
    send.call(client, sharing, (/** @type {unknown} */ error) => {
      const { tag, tags, result, isSubmitted, callback } = sharing;
      // The client gives its callback to a query before it refuses that or gives up on it.
      const isOurs = isSubmitted || (error && callback);
      resolve({ tag, tags, result, error: isOurs ? error : new QueryReplaced() });
    });
  });
}

/** @type {WeakMap<object, Driver>} */
const drivers = new WeakMap();

/** A client of the pool. This object lives as long as that client, which serves many requests. */
class Driver {
  /** @type {Observer | undefined} */
  #observer;
  /** @type {Prepared | undefined} */
  #prepared;
  #hadPipeline = false;
  #onLoss = (/** @type {Error} */ error) => {
    logLoss(this.client, error);
    this.#observer?.onLoss(error);
  };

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
    connection.on('errorMessage', (/** @type {unknown} */ error) => this.#observer?.onError(error));
    connection.on('commandComplete', (/** @type {{ text: string }} */ { text }) => {
      if (DROPS_PREPARED.includes(text)) this.#prepared?.clear();
      this.#observer?.onCommand(text);
    });
    connection.prependListener('readyForQuery', (/** @type {{ status: string }} */ { status }) =>
      this.#observer?.onReady(status),
    );
  }

  /**
   * Until detach(), the loss of the client is ours to handle. Afterwards it ends the process unless
   * the application listens, as it does for a client that has never served a key.
   * @param {Observer} [observer]
   */
  attach(observer) {
    this.#observer = observer;
    this.client.on('error', this.#onLoss);
    this.#hadPipeline = this.client.pipeline;
    this.client.pipeline = false; // it would refuse a Batch
  }

  detach() {
    this.#observer = undefined;
    this.client.off('error', this.#onLoss);
    this.client.pipeline = this.#hadPipeline;
  }

  /**
   * Lets the server keep the statements that have a name. Behind a pooler, each transaction can
   * reach another process of the server, so it keeps none.
   * @param {number} pid of the process that has run a statement
   */
  allowPrepared(pid) {
    if (pid === this.client.processID) this.#prepared ??= new Map();
  }

  get prepared() {
    return this.#prepared;
  }

  get hasQueryTimeout() {
    return Boolean(this.client.connectionParameters.query_timeout);
  }

  /**
   * Runs statements in one round trip. If they miss their deadline, the connection is destroyed.
   * @param {Statement[]} statements
   * @returns {Promise<Row[]>} a row for each, which can be empty
   */
  run(statements) {
    const deadline = deadlineFor(this.client);
    const { hasQueryTimeout } = this;
    const batch = new Batch(statements, this.#prepared, { deadline, hasQueryTimeout });
    return new Promise((resolve, reject) => {
      this.client.query(batch, (/** @type {unknown} */ error, /** @type {Row[]} */ rows) => {
        deadline.stop();
        if (error) reject(error);
        else resolve(rows);
      });
      // The batch starts the clock again when its turn has come.
      if (!batch.isSubmitted) deadline.start(GRACE, BEHIND_QUERY);
    });
  }

  /**
   * Limits our wait for a query on which the application has given up.
   * @param {Promise<unknown>} reply
   */
  limitAbandoned(reply) {
    const deadline = deadlineFor(this.client);
    deadline.until(reply, GRACE, BEHIND_QUERY).catch(() => {});
  }

  /**
   * Whether commands can go before a query in its round trip.
   * @param {Query} query
   */
  canFollow(query) {
    const { name, text } = query[0] ?? {};
    return canLead(query) && needsNoParse(this.client, name, text);
  }

  /**
   * Runs a query between commands, in one round trip. Ask canFollow() and canLead() first.
   * @param {Query} query
   * @param {Commands} commands
   */
  runBetween(query, commands) {
    const { client } = this;
    return runSharing({ client, send: client.query }, query, textOf(query), commands);
  }

  /** A number that changes whenever the connection sends or gets something. */
  get traffic() {
    const { bytesRead, bytesWritten } = this.client.connection.stream;
    return bytesRead + bytesWritten;
  }

  destroy() {
    explained.add(this.client);
    this.client.connection.stream.destroy();
  }
}

/** A client that the handler has borrowed, and on which we add commands to its queries. */
class Wire {
  #client;
  #send;
  /** @type {Status | undefined} */
  #status;
  #endedTransactions = 0;
  /** How many statements the server has bound on this connection. */
  #binds = 0;
  /** Whether the latest statement has failed, or was a rollback. */
  #isUndone = false;
  /** @type {PromiseWithResolvers<boolean> | undefined} See nextEnd(). */
  #end;

  /**
   * @param {any} client
   * @param {(...args: any[]) => any} send its own query()
   */
  constructor(client, send) {
    this.#client = client;
    this.#send = send;
    const connection = connectionOf(client);
    connection.prependListener('readyForQuery', (/** @type {{ status: string }} */ { status }) => {
      this.#status = STATUSES[status];
      if (this.#status === 'idle') this.#onEnd(!this.#isUndone);
    });
    connection.on('commandComplete', (/** @type {{ text: string }} */ { text }) => {
      this.#isUndone = text === 'ROLLBACK'; // also the tag of a COMMIT after an error
    });
    connection.on('errorMessage', () => (this.#isUndone = true));
    connection.on('bindComplete', () => this.#binds++);
    connection.once('end', () => this.#end?.resolve(false));
  }

  /** @param {boolean} hasCommitted */
  #onEnd(hasCommitted) {
    this.#endedTransactions++;
    this.#isUndone = false;
    this.#end?.resolve(hasCommitted);
    this.#end = undefined;
  }

  /** Resolves when the open transaction ends, with whether we have seen it commit. */
  async nextEnd() {
    if (this.isLost) return false;
    return (this.#end ??= Promise.withResolvers()).promise;
  }

  /** It is unknown while a query runs, and for a moment after an error. */
  get status() {
    return this.#client.readyForQuery ? this.#status : undefined;
  }

  get isLost() {
    return !this.#client._queryable;
  }

  /** Returns a function that says whether the transaction of the next query is still open. */
  followTransaction() {
    const ended = this.#endedTransactions;
    return () => this.#endedTransactions === ended && this.#status !== 'idle';
  }

  /** Waits for the queries that the client has, with an empty one. */
  async askStatus() {
    // A deadline would also limit the application's query that is still running.
    await (this.#client.readyForQuery ? this.#sendOwn('') : this.#send({ text: '' }));
    return /** @type {Status} */ (this.#status);
  }

  /** Ends the transaction that a running query leaves open if it fails. It does not wait. */
  rollBackAfterwards() {
    this.#send({ text: 'ROLLBACK', query_timeout: NO_TIMEOUT }).catch(() => {});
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
   * Runs commands of ours in one round trip, with a deadline. They must not commit a write.
   * @param {string[]} commands
   */
  run(commands) {
    return this.#outcomeOf(() => this.#sendOwn(commands.join('; ')));
  }

  /**
   * Runs a write of ours outside of a transaction. It commits, so it has no default deadline.
   * @param {string} text
   * @param {number} [mayWait] the milliseconds for which it can wait for a key
   */
  writeAlone(text, mayWait) {
    const extra = this.#client.connectionParameters.query_timeout ? mayWait : Infinity;
    return this.#outcomeOf(() => this.#sendOwn(text, extra));
  }

  /**
   * Runs commands in place of the handler's COMMIT, so only the application's timeout applies.
   * @param {string[]} commands
   */
  commit(commands) {
    return this.#outcomeOf(() => this.#send(commands.join('; ')));
  }

  /**
   * @param {string} text
   * @param {number} [mayWait]
   */
  #sendOwn(text, mayWait) {
    const reply = this.#send({ text, query_timeout: NO_TIMEOUT });
    return deadlineFor(this.#client).until(reply, mayWait);
  }

  /**
   * @param {() => Promise<unknown>} send
   * @returns {Promise<Outcome>} with the result of the last command
   */
  async #outcomeOf(send) {
    const { connection } = this.#client;
    /** @type {string[]} */
    const tags = [];
    const record = (/** @type {{ text: string }} */ { text }) => tags.push(text);
    connection.on('commandComplete', record);
    try {
      return { tags, result: [await send()].flat().at(-1) };
    } catch (error) {
      return { tags, error };
    } finally {
      connection.off('commandComplete', record);
    }
  }

  /**
   * Runs the first command of ours on this connection. The same round trip finds out whether the
   * server can keep our statements.
   * @param {string} command
   */
  async runFirst(command) {
    const pid = Number(this.#client.processID) || 0;
    const outcome = await this.run([command, `SELECT WHERE pg_catalog.pg_backend_pid() = ${pid}`]);
    if (outcome.tags[1] === 'SELECT 1') Driver.of(this.#client).allowPrepared(pid);
    return outcome;
  }

  /**
   * Runs a plain query and then a check, in one round trip. They share an implicit transaction, so
   * a check that fails undoes the query.
   * @param {Query} query
   * @param {Statement & { name: string }} statement the check
   * @returns {Promise<Outcome>}
   */
  async runChecked(query, statement) {
    const client = this.#client;
    const text = this.shapeOf(query).text ?? '';
    const prepared = canBeLed(client, query, text) ? Driver.of(client).prepared : undefined;
    const check = new Check(statement, prepared);
    const binds = this.#binds;
    const commands = { before: [], after: [], check };
    const outcome = await runSharing({ client, send: this.#send }, query, text, commands);
    if (!outcome.error) prepared?.set(statement.name, statement.text);

    const isGone =
      check.isPrepared && outcome.error?.code === NOT_PREPARED && binds === this.#binds;
    if (!isGone) return outcome;
    prepared?.clear();
    return this.runChecked(query, statement);
  }

  /**
   * Runs BEGIN, a plain query and then commands, in one round trip if the query allows that. The
   * result is that of the query.
   * @param {Query} query
   * @param {string[]} after
   * @returns {Promise<Outcome>}
   */
  async beginAndRun(query, after) {
    const client = this.#client;
    const text = this.shapeOf(query).text ?? '';
    const isShared = canBeLed(client, query, text);
    if (!isShared) await this.#sendOwn('BEGIN');
    const before = isShared ? ['BEGIN'] : [];
    return runSharing({ client, send: this.#send }, query, text, { before, after });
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
 * The client refuses a query with other values before it sends anything.
 * @param {Query} query
 */
const hasValidValues = ([first, values = first?.values]) => !values || Array.isArray(values);

/**
 * A query with a name can follow commands only once the server has it, because the client would
 * take their replies for its own.
 * @param {any} client
 * @param {string | undefined} name
 * @param {string} text
 */
const needsNoParse = (client, name, text) =>
  !name || client.connection.parsedStatements[name] === text;

/**
 * Whether messages of ours can go before a plain query in its round trip.
 * @param {any} client
 * @param {Query} query
 * @param {string} text that of the query
 */
const canBeLed = (client, query, text) =>
  hasValidValues(query) && needsNoParse(client, query[0].name, text);

/**
 * Whether commands can go after a query in its round trip.
 * @param {Query} query
 */
function canLead(query) {
  const [first] = query;
  const text = first?.text ?? first;
  const isPlain = typeof text === 'string' && !first.rows && !isCursor(first);
  return isPlain && hasValidValues(query) && !NEEDS_SIMPLE_PROTOCOL.test(text);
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
 * @param {{ onSuspended: (isSuspended: boolean) => void, onEnd: (error?: unknown) => void }}
 *   listener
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

exports.Driver = Driver;
exports.QueryReplaced = QueryReplaced;
exports.Wire = Wire;
exports.canLead = canLead;
exports.failCursor = failCursor;
exports.isCursor = isCursor;
exports.isDriverTimeout = isDriverTimeout;
exports.newClientOf = newClientOf;
exports.surviveLoss = surviveLoss;
exports.surviveLossInHandover = surviveLossInHandover;
exports.textOf = textOf;
exports.watchCursor = watchCursor;
exports.withoutCallback = withoutCallback;
