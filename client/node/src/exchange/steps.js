'use strict';
// Runs the handlers of inSteps(). Each step is a short transaction with a stored result, and
// between steps the handler holds no connection.
const { Context } = require('./context.js');
const { responseOfServer, unavailable } = require('./responses.js');
const { requestOf } = require('../http/web_request.js');
const { asProtector } = require('./unprotected_writes.js');
const { printable } = require('../base/log.js');
const { Unavailable } = require('../base/retry.js');
const { current } = require('../transaction/transaction.js');

/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {import('../transaction/transaction.js').Transaction} Transaction */
/** @typedef {(...args: any[]) => any} AnyHandler */

/**
 * The error that ends a handler whose request gets this response in place of its own.
 * @param {Response} response
 */
function refusalError({ status }) {
  const error = new Error(`pg-idempotency: the request ends with the status ${status}`);
  return Object.assign(error, { status, statusCode: status, expose: true });
}

/** The steps of a handler. */
class Steps {
  #parts;
  #keyed;
  /** @type {Set<string>} */
  #names = new Set();
  /** @type {Map<Transaction | undefined, string>} The key of each transaction's step. */
  #keys = new Map();

  /**
   * Our response after a step was refused. The client gets it even if the handler catches the error
   * and goes on.
   * @type {Response | undefined}
   */
  refusal;
  /** @type {unknown} An error of ours that fails the request, even if the handler catches it. */
  failure;
  /** @type {string[]} The SQLSTATEs of the database errors in the steps that have failed. */
  sqlstates = [];

  /**
   * @param {import('./exchange.js').KeyedParts} parts
   * @param {import('./keyed_transaction.js').KeyedTransaction} keyed the transaction of
   *   the whole request
   */
  constructor(parts, keyed) {
    this.#parts = parts;
    this.#keyed = keyed;
  }

  /** The steps that the handler has reached. */
  get names() {
    return [...this.#names];
  }

  get hasBegun() {
    return this.#names.size > 0;
  }

  /**
   * Runs a step, unless an earlier request with this key has done that. All get the same result.
   * @param {string} name
   * @param {() => unknown} operation
   */
  async run(name, operation) {
    const { route, context, sealing } = this.#parts;
    this.#register(name);
    const outerKey = this.#keys.get(current.getStore());
    /** @type {Transaction | undefined} The transaction in which the operation has started. */
    let used;
    /** @type {Buffer | undefined} */
    let result;
    /** @type {import('./keyed_transaction.js').Work} */
    const work = async (transaction, claim) => {
      this.#checkNotEnded(); // another step may have been refused meanwhile
      used = transaction;
      this.#keys.set(transaction, JSON.parse(claim).step_key);
      const hooks = context.newHooks(transaction);
      const value = await transaction.lend(operation);
      await transaction.finish();
      result = Buffer.from(JSON.stringify(value) ?? 'null');
      const response = { size: result.length, resource_id: outerKey };
      return { response, body: sealing.sealStep(name, result), hooks };
    };
    const keyed = this.#keyed.forStep(name);
    const reply = await keyed.runHandler(work).catch((error) => this.#rethrow(error, used));
    if (reply.next === 'send') this.#refuse(responseOfServer(route, reply));
    return JSON.parse(String(reply.next === 'skip' ? reply.body : result));
  }

  /** @param {string} name */
  #register(name) {
    if (this.#names.has(name)) {
      this.failure ??= this.#parts.route.error(
        `has two steps with the name "${printable(name)}". Give each step a name of its own.`,
      );
    }
    this.#names.add(name);
    this.#checkNotEnded();
  }

  /**
   * No step runs after one was refused. The handler could take the refusal for a failure, and undo
   * what another request is still doing.
   */
  #checkNotEnded() {
    if (this.refusal) throw refusalError(this.refusal);
    if (this.failure) throw this.failure;
  }

  /**
   * A handler can go on only after an error of the step's own function.
   * @param {unknown} error
   * @param {Transaction | undefined} used
   * @returns {never}
   */
  #rethrow(error, used) {
    this.#checkNotEnded();
    if (error instanceof Unavailable && (error.isExhausted || !used)) {
      this.#refuse(unavailable(this.#parts.route, error));
    }
    this.sqlstates.push(...(used?.connection.sqlstates ?? []));
    const isOurs = !used || used.session.isDoomed || error === used.session.failure;
    if (isOurs) this.failure = used?.session.failure ?? error;
    throw error instanceof Unavailable ? error.cause : error;
  }

  /**
   * @param {Response} response
   * @returns {never}
   */
  #refuse(response) {
    this.refusal ??= response;
    throw refusalError(response);
  }
}

/**
 * An error of another service is not the final response: a 409 of a bank can mean that its key is
 * in use. An error with the member expose is one that the handler has made for its client.
 * @param {any} error
 * @param {import('./route.js').Route} route
 */
function unfinished(error, route) {
  const wouldBeFinal = (error?.status ?? error?.statusCode) < 500 && !error.expose;
  if (!wouldBeFinal || route.rules.exclude) return error; // an excluded route stores nothing
  const message = 'The request is not finished. Retry later with the same key.';
  const members = { status: 503, statusCode: 503, headers: { 'Retry-After': '1' } };
  return route.logged(Object.assign(new Error(message, { cause: error }), members));
}

/**
 * Returns inSteps(). Its arguments wrap a handler that no transaction is around yet.
 * @param {(handler: AnyHandler) => AnyHandler} idempotent for Express
 * @param {(handler: AnyHandler) => AnyHandler} keyed for a handler that gets a Request
 */
const stepsWrapper = (idempotent, keyed) => (/** @type {AnyHandler} */ handler) => {
  const run = async (/** @type {any[]} */ ...args) => {
    const [first, , next] = args;
    /** @type {Context | undefined} A request that only reads has none. */
    let context;
    try {
      context = Context.behind((requestOf(first) ?? first).idempotency);
      await context.beginSteps();
      return await handler(...args);
    } catch (thrown) {
      const error = context ? unfinished(thrown, context.route) : thrown;
      if (!next) throw error;
      return next(error); // Express 4 does not wait for handlers
    }
  };
  const onExpress = idempotent(run);
  const onWeb = keyed(run);
  return asProtector((/** @type {any[]} */ ...args) => {
    const request = requestOf(args[0]);
    if ((request ?? args[0]).idempotency) return run(...args);
    return (request ? onWeb : onExpress)(...args);
  });
};

exports.Steps = Steps;
exports.stepsWrapper = stepsWrapper;
