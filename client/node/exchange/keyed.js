'use strict';
// A request with a key: claims the key, runs the handler, and stores its response.
const { fingerprintsOf, hasStream, snapshotOf } = require('../http/body.js');
const { ContentTooLarge } = require('../http/spool.js');
const { Unavailable, decide, decideAfter } = require('../retry.js');
const { Steps } = require('../steps.js');
const { Attempts } = require('./keyed_transaction.js');
const {
  contentTooLarge,
  factsOf,
  isGraphqlFailure,
  responseIfDoomed,
  responseOfServer,
  storedResponse,
  unavailable,
  warnIfIdle,
  warnOfUndoneCommit,
} = require('./responses.js');

/** @typedef {import('./keyed_transaction.js').Ending} Ending */
/** @typedef {import('./responses.js').Response} Response */
/** @typedef {import('../store.js').Opening} Opening */
/** @typedef {import('../transaction.js').Transaction} Transaction */

const REDIRECT_AFTER_WRITE = 'IK004';

class KeyedRequest {
  #parts;
  #request;
  /** @type {string | undefined} The parsed body as it was before the first attempt. */
  #snapshot;
  /** @type {Response | undefined} That of the last run of the handler. */
  #response;
  #hasStream = false;

  /**
   * @param {import('../exchange.js').Parts} parts
   * @param {any} request
   */
  constructor(parts, request) {
    this.#parts = parts;
    this.#request = request;
  }

  /**
   * Throws the errors that the application's error handler has to respond to.
   * @param {import('../exchange.js').Identity} identity
   * @returns {Promise<Response | undefined>}
   */
  async respond(identity) {
    const { shared, route } = this.#parts;
    this.#hasStream = hasStream(this.#request);
    try {
      const ignoredFields = [...(route.rules.ignoredFields ?? [])];
      const fingerprints = await fingerprintsOf(this.#request, ignoredFields);
      this.#snapshot = snapshotOf(this.#request);
      return this.#responseTo(
        await this.#lastReply({ ...identity, ...route.members, ...fingerprints }),
      );
    } catch (/** @type {any} */ error) {
      if (error instanceof Unavailable) return unavailable(route, error);
      if (error instanceof ContentTooLarge)
        return contentTooLarge(route, error, shared.store.errorUrl);
      if (error?.code !== REDIRECT_AFTER_WRITE) throw error;
      const text =
        `redirects with ${this.#response?.status} after a write, which cannot be stored. ` +
        'Redirect with 303 and a Location.';
      throw route.logged(route.error(text, { cause: error }));
    }
  }

  /** @param {Opening} opening */
  async #lastReply(opening) {
    const { context } = this.#parts;
    const reply = await new Attempts(this.#parts, opening).runHandler((transaction, claim) =>
      this.#attempt(transaction, { opening, claim }),
    );
    const { steps } = context;
    const hasResponseOfSteps = steps && reply.status === undefined && this.#canBeStored;
    if (!hasResponseOfSteps) return reply;
    // A copy of the request may have been faster. Then the server sends its response.
    const facts = { sqlstates: steps.sqlstates, hasEffect: steps.hasBegun };
    return new Attempts(this.#parts, opening).run(async () => this.#ending(facts));
  }

  /** @param {import('../store.js').Reply} reply */
  #responseTo(reply) {
    const { route, context } = this.#parts;
    const response = this.#response;
    const isStored = reply.next === 'commit' || reply.next === 'committed';
    if (!isStored && reply.status !== undefined) return responseOfServer(route, reply);
    if (!response || response.isOurs) return response;
    route.report(isStored ? 'stored' : 'not_stored', { status: response.status });
    return isStored ? storedResponse(response, reply, context.hasSecret) : response;
  }

  /**
   * @param {Transaction} transaction
   * @param {{ opening: Opening, claim: string }} key
   * @returns {Promise<Ending | undefined>}
   */
  async #attempt(transaction, { opening, claim }) {
    const { route, context, handler } = this.#parts;
    if (!handler.canRunAgain) throw new Unavailable({});
    if (this.#hasStream) handler.canRunAgain = false;
    route.report('started');
    context.beginAttempt(transaction, claim);
    context.beginSteps = () => this.#beginSteps(transaction, opening);
    // The handler may have changed it.
    if (context.idempotency.attempt > 1 && this.#snapshot)
      this.#request.body = JSON.parse(this.#snapshot);

    const response = await this.#run(transaction);
    await transaction.drain();
    const { connection, session } = transaction;
    const { steps } = context;
    if (connection.isLost && !steps) throw connection.loss;
    this.#response = steps?.refusal ?? response;
    if (steps?.refusal) return undefined;
    if (steps?.failure || session.isDoomed) {
      this.#response = responseIfDoomed(route, steps?.failure ?? session.failure, response);
      return undefined;
    }
    if (!response || steps) return undefined;
    const hadTemporaryError = [...connection.sqlstates].some(
      (sqlstate) => decide(sqlstate) !== 'fail',
    );
    if (hadTemporaryError && isGraphqlFailure(response))
      throw new Unavailable({ cause: connection.error });

    if (response.status >= 400 || response.followsException) warnOfUndoneCommit(route, session);
    else warnIfIdle(route, transaction, response);
    if (!this.#canBeStored) return undefined;
    return this.#ending({ sqlstates: [...connection.sqlstates], hasEffect: session.hasNotified });
  }

  /**
   * Resolves with the response of the handler or, if it throws, of the error handler.
   * @param {Transaction} transaction
   */
  async #run(transaction) {
    const { context, handler } = this.#parts;
    try {
      return await handler.respondIn(transaction);
    } catch (error) {
      if (context.steps?.refusal) return undefined;
      const concernsApplication = decideAfter(error, transaction.connection) === 'fail';
      if (!concernsApplication) throw error;
      return handler.respondToError(error);
    }
  }

  /** An exception rolls back, even if the error handler responds with a page or a redirect. */
  get #canBeStored() {
    const response = this.#response;
    if (!response || response.isOurs || this.#parts.context.steps?.failure) return false;
    return !response.followsException || response.status >= 400;
  }

  /**
   * @param {{ sqlstates: string[], hasEffect: boolean }} facts about the work of the handler
   * @returns {Ending}
   */
  #ending({ sqlstates, hasEffect }) {
    const { hasSecret, hooks } = this.#parts.context;
    const { response, body } = factsOf(/** @type {Response} */ (this.#response), hasSecret);
    if (sqlstates.length > 0) response.sqlstates = sqlstates;
    if (hasEffect || !hooks.isEmpty) response.has_effect = true;
    return { response, body, hooks };
  }

  /**
   * The handler goes on without a transaction, and each of its steps has one.
   * @param {Transaction} transaction
   * @param {Opening} opening
   */
  async #beginSteps(transaction, opening) {
    const { route, context } = this.#parts;
    if (context.steps) return;
    await transaction.finish();
    const hasWritten = await transaction.undoAndAsk();
    await transaction.end();
    context.steps = new Steps(this.#parts, opening);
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
}

module.exports = { KeyedRequest };
