'use strict';
// Runs a handler in one transaction with its key. KeyedRequest runs the handler and decides what to
// do with its response. KeyedTransaction opens and closes the key, and commits, for a
// whole request or for one step. It repeats our own statements, but never the application's code.
const { discardsAsReadOnly } = require('../postgres/read_only.js');
const { ATTEMPTS, Unavailable, decideAfter, pauseAfter } = require('../base/retry.js');
const { factsOf, factsOfOneTimeSecret } = require('./facts.js');
const { Steps } = require('./steps.js');
const { undoes } = require('./store.js');
const { Transaction, current } = require('../transaction/transaction.js');
const {
  hidesException,
  responseIfDoomed,
  responseOfServer,
  storedResponse,
  warnIfIdle,
  warnOfLostCookie,
  warnOfUndoneCommit,
} = require('./responses.js');

/** @typedef {import('./exchange.js').KeyedParts} Parts */
/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {import('./store.js').Reply} Reply */
/** @typedef {import('./handler.js').Result} Result */
/**
 * What follows the handler:
 * - close: the server gets the response now, and decides whether to commit.
 * - close_after_steps: the handler has left this transaction, so a new one reports the response.
 * - roll_back: nothing is stored, and the key stays free.
 * @typedef {'close' | 'close_after_steps' | 'roll_back'} Verdict
 */
/**
 * The response of an attempt, and the hooks that follow its commit.
 * @typedef {object} Ending
 * @property {import('./store.js').Closing} response
 * @property {Buffer} [body]
 * @property {import('./context.js').Hooks} hooks
 */
/** @typedef {(transaction: Transaction, claim: string) => Promise<Ending | 'roll_back'>} Work */
/** @typedef {{ transaction: Transaction, claim: string, ending: Ending }} Closed */
/**
 * How an attempt has ended. Only the first one is final.
 * @typedef {{ name: 'replied', reply: Reply }
 *   | { name: 'added_principal' }
 *   | { name: 'temporary_error', error: unknown }} Outcome
 */

const REDIRECT_AFTER_WRITE = 'IK004';
const TIME_LIMITS = ['25P03', '25P04'];

const WAS_CUT_OFF =
  'has lost its connection to a time limit: idempotency.idle_timeout, ' +
  'idle_in_transaction_session_timeout or transaction_timeout. ' +
  'If the handler waits for a second connection or another service, give the route the rule ' +
  'atomic: false.';

/** @type {Reply} It takes the place of the server's reply if the work wants nothing stored. */
const ROLLED_BACK = { next: 'send', headers: {} };

/** @type {Reply} It takes the place of the reply that a read-only server could not give. */
const ON_ANOTHER_CONNECTION = { next: 'again', headers: {} };

/** @param {Reply} reply */
const isCommitted = ({ next }) => next === 'commit' || next === 'committed';

class KeyedRequest {
  #parts;
  #keyed;
  /** @type {Result} What the handler has responded. */
  #result = 'passed';
  /** @type {Verdict} */
  #verdict = 'roll_back';
  /** @type {import('./facts.js').Facts['ourHeaders']} */
  #ourHeaders;

  /** @param {Parts} parts */
  constructor(parts) {
    this.#parts = parts;
    this.#keyed = new KeyedTransaction(parts);
  }

  /**
   * Throws Unavailable, or an error that the application's error handler has to respond to.
   * @returns {Promise<Result>}
   */
  async respond() {
    const { route } = this.#parts;
    try {
      const reply = await this.#keyed.runHandler((transaction, claim) =>
        this.#run(transaction, claim),
      );
      if (this.#verdict === 'close_after_steps')
        return this.#responseTo(await this.#closeAfterSteps());
      return this.#responseTo(reply);
    } catch (/** @type {any} */ error) {
      const result = this.#result;
      if (error?.code !== REDIRECT_AFTER_WRITE) throw error;
      const status = result === 'passed' ? undefined : result.status;
      const text =
        `redirects with ${status} after a write, which cannot be stored. ` +
        'Redirect with 303 and a Location, or give the route the rule atomic: false.';
      throw route.logged(route.error(text, { cause: error }));
    }
  }

  /** @type {Work} */
  async #run(transaction, claim) {
    const { route, context } = this.#parts;
    route.report('started');
    context.beginAttempt(transaction, claim);
    context.beginSteps = () => this.#beginSteps(transaction);

    const result = await this.#runHandler(transaction);
    await transaction.drain();
    const { connection, session } = transaction;
    // A handler in steps has no use for this connection.
    if (connection.isLost && !context.steps) throw connection.loss;

    this.#result = context.steps?.refusal ?? result;
    this.#verdict = this.#judge(transaction);
    if (this.#verdict !== 'close') return 'roll_back';
    return this.#ending({ sqlstates: [...connection.sqlstates], hasEffect: session.hasNotified });
  }

  /**
   * Resolves with the result of the handler or, if it throws, of the error handler.
   * @param {Transaction} transaction
   * @returns {Promise<Result>}
   */
  async #runHandler(transaction) {
    const { context, handler } = this.#parts;
    try {
      return await handler.respondIn(transaction);
    } catch (error) {
      // A refused step ends the handler with an error that means nothing to the application.
      if (context.steps?.refusal) return context.steps.refusal;
      const concernsApplication = decideAfter(error, transaction.connection) === 'fail';
      if (!concernsApplication) throw error;
      return handler.respondToError(error);
    }
  }

  /**
   * Throws if the client must not get the response of the handler.
   * @param {Transaction} transaction
   * @returns {Verdict}
   */
  #judge(transaction) {
    const { route, context } = this.#parts;
    const { session } = transaction;
    const result = this.#result;
    if (context.steps) return this.#judgeSteps(context.steps);

    // The handler has met an error of ours, so even its error response may be wrong.
    if (session.isDoomed) {
      this.#result = responseIfDoomed(route, session.failure, result);
      return 'roll_back';
    }

    // There is no response to store.
    if (result === 'passed') return 'roll_back';

    if (result.status >= 400 || result.followsException) warnOfUndoneCommit(route, session);
    else warnIfIdle(route, transaction, result);
    return hidesException(result) ? 'roll_back' : 'close';
  }

  /**
   * The steps have committed their own work, and only the response is left. Throws if the client
   * must not get it.
   * @param {Steps} steps
   * @returns {Verdict}
   */
  #judgeSteps(steps) {
    const result = this.#result;
    // The refusal of a step is the response. Another request may be running the other steps.
    if (steps.refusal) return 'roll_back';
    if (steps.failure) {
      this.#result = responseIfDoomed(this.#parts.route, steps.failure, result);
      return 'roll_back';
    }
    const isStorable = result !== 'passed' && !hidesException(result);
    return isStorable ? 'close_after_steps' : 'roll_back';
  }

  /**
   * After a verdict to close, which only a response gets.
   * @param {{ sqlstates: string[], hasEffect: boolean }} facts about the work of the handler
   * @returns {Ending}
   */
  #ending({ sqlstates, hasEffect }) {
    const { route, context } = this.#parts;
    const { hasSecret, hooks } = context;
    const result = /** @type {Response} */ (this.#result);
    const { response, body, ourHeaders } = hasSecret
      ? factsOfOneTimeSecret(result, route.rules)
      : factsOf(result, this.#parts);
    this.#ourHeaders = ourHeaders;
    if (sqlstates.length > 0) response.sqlstates = sqlstates;
    if (hasEffect || !hooks.isEmpty) response.has_effect = true;
    if (result.status >= 400) {
      response.steps = context.steps?.names ?? [];
      response.resumed = context.isResumed;
    }
    return { response, body, hooks };
  }

  /**
   * @param {Reply} reply the last one of the server
   * @returns {Result}
   */
  #responseTo(reply) {
    const { route, context, handler } = this.#parts;
    const result = this.#result;
    const isStored = isCommitted(reply);
    // A replay or a problem takes the place of the handler's response.
    if (!isStored && reply.status !== undefined) return responseOfServer(route, reply);
    // The handler has no response of its own that an event could report.
    if (result === 'passed' || result.isOurs) return result;
    route.report(isStored ? 'stored' : 'not_stored', { status: result.status });
    if (isStored && !context.hasSecret) warnOfLostCookie(route, result, handler.outerCookies);
    return isStored ? storedResponse(result, this.#ourHeaders ?? reply.headers) : result;
  }

  /**
   * The handler goes on without a transaction, and each of its steps has one.
   * @param {Transaction} transaction
   */
  async #beginSteps(transaction) {
    const { route, context } = this.#parts;
    if (context.steps) return;
    await transaction.finish();
    const hasWritten = await transaction.undoAndAsk();
    await transaction.end();
    context.steps = new Steps(this.#parts, this.#keyed);
    if (!hasWritten) {
      transaction.resume();
      return;
    }
    transaction.fail();
    context.steps.failure = route.error(
      'has written before inSteps(), and that would be rolled back. ' +
        'Write in a step, or before idempotent().',
    );
    throw context.steps.failure;
  }

  /** A concurrent retry may have been faster. Then the server sends its response. */
  #closeAfterSteps() {
    const { sqlstates, hasBegun } = /** @type {Steps} */ (this.#parts.context.steps);
    const keyed = new KeyedTransaction(this.#parts);
    return keyed.run(async () => this.#ending({ sqlstates, hasEffect: hasBegun }));
  }
}

class KeyedTransaction {
  #parts;
  #opening;
  #failures = 0;
  #hasAddedPrincipal = false;
  /** Whether code of the application has run. A rollback cannot undo what it did in memory. */
  #hasRun = false;
  /** @type {unknown} Why the last attempt has failed. */
  #lastError;
  /** @type {Closed | undefined} The last attempt that has tried to commit, until we know more. */
  #closed;

  /**
   * @param {Parts} parts
   * @param {string} [step] its name, unless the transaction is for the whole request
   */
  constructor(parts, step) {
    this.#parts = parts;
    this.#opening = { ...parts.opening, step };
  }

  /** @param {string} name */
  forStep(name) {
    return new KeyedTransaction(this.#parts, name);
  }

  /**
   * Resolves with the last reply of the server, after the hooks have been called.
   * Throws Unavailable if the client should retry later, or else the error of the last attempt.
   * @param {Work} work
   */
  async run(work) {
    try {
      for (;;) {
        const outcome = await this.#attempt(work);
        if (outcome.name === 'replied') return outcome.reply;
        if (outcome.name === 'temporary_error') await this.#prepareNext(outcome.error);
      }
    } finally {
      this.#closed?.transaction.abandon();
    }
  }

  /**
   * Runs the transaction around code of the application, which runs at most once.
   * @param {Work} work
   */
  runHandler(work) {
    return this.run((transaction, claim) => {
      // The reply to its COMMIT was lost, and the key is free, so that COMMIT has failed.
      if (this.#hasRun) throw new Unavailable({ cause: this.#lastError, isExhausted: true });
      this.#hasRun = true;
      return work(transaction, claim);
    });
  }

  /**
   * @param {Work} work
   * @returns {Promise<Outcome>}
   */
  async #attempt(work) {
    const transaction = new Transaction(this.#parts.shared.database);
    let reply;
    try {
      reply = await this.#openAndClose(transaction, work);
    } catch (error) {
      await transaction.end();
      return this.#afterError(transaction, error);
    }
    await transaction.end();
    // The first request of a user needs one more attempt, which does not count as a failure.
    if (reply.next === 'commit_and_again' && !this.#hasAddedPrincipal) {
      this.#hasAddedPrincipal = true;
      return { name: 'added_principal' };
    }
    if (reply.next === 'again' || reply.next === 'commit_and_again') {
      transaction.abandon();
      if (this.#closed?.transaction === transaction) this.#closed = undefined;
      return { name: 'temporary_error', error: transaction.connection.error };
    }
    if (isCommitted(reply)) this.#afterCommit();
    else if (this.#closed?.transaction === transaction) this.#closed = undefined;
    transaction.resume();
    return { name: 'replied', reply };
  }

  /**
   * @param {Transaction} transaction
   * @param {Work} work
   */
  async #openAndClose(transaction, work) {
    const { shared, sealing } = this.#parts;
    const opened = await this.#open(transaction);
    if (opened.next === 'commit_and_again') await transaction.commit();
    const { claim } = opened;
    if (opened.next !== 'run' || !claim) return opened;

    this.#closed?.transaction.abandon(); // the key is free, so its COMMIT has failed
    this.#closed = undefined;
    const ending = await work(transaction, claim);
    if (ending === 'roll_back') return ROLLED_BACK;
    this.#closed = { transaction, claim, ending };
    const { response, body } = ending;
    return sealing.unseal(await shared.store.close(transaction, { claim, response, body }));
  }

  /**
   * Only the claim can reveal a read-only server. A transaction that has written becomes read-only
   * only if its handler asks for that.
   * @param {Transaction} transaction
   */
  async #open(transaction) {
    const { shared, sealing } = this.#parts;
    const previous = this.#closed?.claim;
    try {
      return await sealing.open(this.#opening, (request, isRepeated) =>
        shared.store.open(transaction, request, { previous, isRepeated }),
      );
    } catch (error) {
      if (!discardsAsReadOnly(transaction.pool, error)) throw error;
      transaction.connection.isSpoiled = true;
      return ON_ANOTHER_CONNECTION;
    }
  }

  /** The connection is back in the pool, and other connections see the rows. */
  #afterCommit() {
    if (!this.#closed) return;
    const { transaction, ending } = this.#closed;
    this.#closed = undefined;
    transaction.resume();
    if (!undoes(ending.response)) current.run(transaction, () => ending.hooks.run());
  }

  /**
   * @param {Transaction} transaction which has ended
   * @param {unknown} error
   * @returns {Outcome}
   */
  #afterError(transaction, error) {
    const { connection, session } = transaction;
    const isClosed = this.#closed?.transaction === transaction;
    if (isClosed && connection.isInDoubt) {
      // The next attempt asks the server whether this COMMIT has succeeded.
      this.#parts.route.report('in_doubt', { error });
      return { name: 'temporary_error', error };
    }
    if (isClosed) this.#closed = undefined;
    if (TIME_LIMITS.includes(connection.sqlstate ?? '')) {
      transaction.fail();
      this.#parts.route.warn(WAS_CUT_OFF);
      throw new Unavailable({ cause: error, isExhausted: true });
    }
    const decision = error instanceof Unavailable ? 'fail' : decideAfter(error, connection);
    if (decision === 'again') {
      transaction.abandon();
      return { name: 'temporary_error', error };
    }
    transaction.fail();
    if (decision === 'unavailable') throw new Unavailable({ cause: error });
    throw error === session.failure ? this.#parts.route.logged(error) : error;
  }

  /**
   * Pauses before the next attempt. Throws Unavailable if none is left, or if it would have to
   * run the application's code again.
   * @param {unknown} error why the attempt has failed
   */
  async #prepareNext(error) {
    const isInVain = this.#hasRun && !this.#closed;
    if (isInVain || ++this.#failures >= ATTEMPTS)
      throw new Unavailable({ cause: error, isExhausted: true });
    this.#lastError = error;
    this.#parts.route.report('retried', { error });
    await pauseAfter(this.#failures);
  }
}

exports.KeyedRequest = KeyedRequest;
exports.KeyedTransaction = KeyedTransaction;
