'use strict';
// Runs a keyed handler that keeps its own commits: claims the key, lets the handler run without a
// connection of ours, and closes the key with its response.
const { randomUUID } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');
const { NoReply } = require('../postgres/deadline.js');
const { Attempt } = require('../own_commits/attempt.js');
const { MissingGrant } = require('../postgres/installation.js');
const { ATTEMPTS, Unavailable, decideOn, pauseAfter } = require('../base/retry.js');
const { scope } = require('../base/scope.js');
const { within } = require('../base/waiting.js');
const { factsOf, factsOfOneTimeSecret } = require('./facts.js');
const {
  documentOf,
  hidesException,
  reportedStatusOf,
  responseOfServer,
  storedResponse,
  warnOfLostCookie,
  warnOfNoWrite,
  warnOfStoredOutage,
} = require('./responses.js');
const { describeCase, failureOf } = require('./unknown_outcome.js');

/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {import('./store.js').Reply} Reply */
/** @typedef {import('./handler.js').Result} Result */
/** @typedef {import('./facts.js').Facts} Facts */

const FIRST_PAUSE = 10;
const PAUSE_MAX = 250;
/** The milliseconds for which the response of the handler waits for the close. */
const CLOSE_PATIENCE = 3000;
/** The milliseconds for which a call is repeated while the database is gone. */
const OUTAGE_MAX = 60_000;
const OUTAGE_PAUSE_MAX = 2000;
// The errors that idempotency_end_attempt calls temporary.
const TEMPORARY = /^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$/;
// A lock, a time limit or a full server, none of which is an outage.
const BUSY = /^(55P03|57014|53300)$/;
const SHORT_WAIT = { text: "SET LOCAL lock_timeout = '200ms'" };

const LOST_WRITE =
  'but the database has lost its write in a crash or a failover, or its key was deleted. Check ' +
  'whether the request took effect.';
const IN_STEPS =
  'runs in steps, which cannot be combined with own commits. ' +
  'Give this route the rule atomic: true.';

/** @type {Facts} It frees a key that has no mark. */
const NOT_RUN = { response: { status: 503 } };

/** @param {any} error */
const isBusy = (error) => BUSY.test(error.code) || error.cause instanceof NoReply;

class OwnCommitsRequest {
  #parts;
  #opening;
  /** Whether the server may have committed a claim whose reply we have not got. */
  #isInDoubt = false;
  /** @type {Facts['response']} What the latest try of the close has told the server. */
  #reported = {};
  /** @type {unknown} Why we have given up on the close. */
  #closeError;
  /** Whether the client has the handler's status, so that no 409 can make it retry. */
  #isSent = false;

  /** @param {import('./exchange.js').KeyedParts} parts */
  constructor(parts) {
    this.#parts = parts;
    this.#opening = { ...parts.opening, attempt: randomUUID() };
  }

  /**
   * Throws Unavailable, or an error that the application's error handler has to respond to.
   * @param {import('./turns.js').Turn} turn
   * @returns {Promise<Result>}
   */
  async respond(turn) {
    const { shared, route } = this.#parts;
    let reply;
    try {
      reply = await this.#claim(turn.since);
    } catch (error) {
      if (this.#isInDoubt) shared.running.add(this.#freeLostClaim());
      throw decideOn(error) === 'fail' ? error : new Unavailable({ cause: error });
    }
    // From here on the server keeps retries away, and it decides when one may take the key over.
    turn.end();
    if (reply.next !== 'run' || !reply.claim) return responseOfServer(route, reply);
    return this.#run(reply.claim);
  }

  /**
   * Waits without a connection while another attempt has the key.
   * @param {number} since the time at which this request began to wait
   */
  async #claim(since) {
    const { store } = this.#parts.shared;
    for (let pause = FIRST_PAUSE; ; pause = Math.min(2 * pause, PAUSE_MAX)) {
      const reply = await this.#withAttempts(() => this.#open());
      const timeLeft = since + store.waitTimeout - performance.now();
      if (!allowsWaiting(reply) || timeLeft <= 0) return reply;
      await sleep(Math.min(pause, timeLeft));
    }
  }

  async #open() {
    const { store, shortTransactions } = this.#parts.shared;
    try {
      for (let count = 0; count < ATTEMPTS; count++) {
        const reply = await this.#parts.sealing.open(this.#opening, (request) =>
          store.claim(shortTransactions, request),
        );
        if (reply.next !== 'commit_and_again') return reply;
      }
    } catch (error) {
      this.#isInDoubt ||= decideOn(error) === 'again';
      throw error;
    }
    throw new Unavailable({ isExhausted: true });
  }

  /** The client gets a 503, and its retry must not wait for a handler that never ran. */
  async #freeLostClaim() {
    try {
      const { next, claim } = await this.#throughOutage(() => this.#open());
      if (next === 'run' && claim) await this.#report(claim, NOT_RUN);
    } catch (error) {
      this.#parts.route.report('failed', { error });
    }
  }

  /**
   * @param {string} claim
   * @returns {Promise<Result>}
   */
  async #run(claim) {
    const { route, context, handler } = this.#parts;
    const attempt = this.#attemptOf(claim);
    route.report('started');
    context.beginAttempt(undefined, claim);
    context.markEffect = () => attempt.markAlone();
    context.beginSteps = () => Promise.reject(route.logged(route.error(IN_STEPS)));

    const own = { idempotency: context.idempotency, attempt };
    const isUsed = () => attempt.isUsed || !context.hooks.isEmpty;
    const result = await scope.run(own, () => handler.respondUntouched(isUsed));
    if (result === 'passed') {
      // The next handler claims this key again. A write that begins only now, as an ORM's may, is
      // like one of earlier middleware, and its mark would refuse that handler.
      attempt.stopWatching();
    } else if (reportedStatusOf(result) < 400 && attempt.openWrites.length > 0) {
      await attempt.forgetReads();
      if (attempt.openWrites.length > 0) {
        this.#endAfterCommit(attempt, claim, { ...result, isSent: true });
        return result;
      }
    }
    return this.#end(attempt, claim, result);
  }

  /**
   * Earlier middleware may commit only when it has got the response, so the response leaves first,
   * and is stored after that commit. If the transaction never ends, the key stays claimed, as after
   * a crash, and nothing but its connection refers to this request.
   * @param {Attempt} attempt
   * @param {string} claim
   * @param {Response} result
   */
  #endAfterCommit(attempt, claim, result) {
    const { running } = this.#parts.shared;
    const commits = Promise.all(attempt.openWrites.map((write) => write.hasCommitted()));
    attempt.onResponse(Promise.resolve());
    running.add(within(CLOSE_PATIENCE, commits));
    commits.then((all) => {
      const outcome = all.every(Boolean) ? result : { status: 500, headers: {}, isSent: true };
      running.add(this.#end(attempt, claim, outcome));
    });
  }

  /**
   * Closes the key, and resolves with what the client should get.
   * @param {Attempt} attempt
   * @param {string} claim
   * @param {Result} result
   */
  async #end(attempt, claim, result) {
    const { shared } = this.#parts;
    const facts = this.#factsOf(result, attempt);
    this.#isSent = result !== 'passed' && Boolean(result.isSent);
    const closing = this.#close(attempt, claim, facts);
    shared.running.add(closing.then((reply) => this.#runHooks(reply, result)));
    const closingInTime = within(CLOSE_PATIENCE, closing);
    attempt.onResponse(closingInTime);
    const reply = (await closingInTime) || 'no_reply';
    if (reply === 'no_reply') this.#isSent = true;
    if (result !== 'passed' && reply !== 'no_reply')
      this.#advise(attempt, { result, facts, reply });
    const final = this.#responseTo(result, facts, reply);
    const end = { claim, result, final };
    if (reply !== 'no_reply' || this.#closeError) this.#reportFailure(reply, end);
    else shared.running.add(closing.then((late) => this.#reportFailure(late, end)));
    return final;
  }

  /**
   * Tells the operator of a response that a retry will not treat as the handler may expect.
   * @param {Attempt} attempt
   * @param {{ result: Response, facts: Facts, reply: Reply }} end
   */
  #advise(attempt, { result, facts: { response }, reply }) {
    const { route } = this.#parts;
    if (response.sqlstates?.some((sqlstate) => TEMPORARY.test(sqlstate))) {
      if (reply.next === 'stored' && result.status >= 400) warnOfStoredOutage(route);
      return;
    }
    const hasEffect = attempt.hasMark || response.has_effect;
    if (!hasEffect && isFinal(reply)) warnOfNoWrite(route, result);
  }

  /**
   * Tells the operator if the close has not left the key as the client would expect.
   * @param {Reply | 'no_reply'} reply to the close, which may have come after the response
   * @param {{ claim: string, result: Result, final: Result }} end the handler's result, and what
   *   the client has got
   */
  #reportFailure(reply, { claim, result, final }) {
    const { route } = this.#parts;
    const status = reportedStatusOf(final);
    // The client has got the handler's response before the server could replace it.
    const hasLostWrite =
      this.#reported.marked && hasProblem(reply) && result !== 'passed' && final === result;
    const cause = hasLostWrite
      ? route.error(`has responded with ${result.status}, ${LOST_WRITE}`)
      : this.#closeError;
    const detail = failureOf(this.#reported, reply);
    if (detail)
      route.reportCase(describeCase(detail, claim, this.#opening), { status, detail, cause });
    else if (cause) route.logged(cause);
  }

  /** @param {string} claim */
  #attemptOf(claim) {
    const { store, shortTransactions } = this.#parts.shared;
    const call = store.markCallOf(claim);
    const mayWait = store.waitTimeout;
    const mark = { text: `SELECT ${call(true)}`, mayWait };
    const alone = (/** @type {boolean} */ waits) =>
      waits
        ? this.#withAttempts(() => store.mark(shortTransactions, [mark]))
        : store.mark(shortTransactions, [SHORT_WAIT, mark]);
    return new Attempt({ call, alone, mayWait });
  }

  /**
   * @param {Result} result
   * @param {Attempt} attempt
   * @returns {Facts}
   */
  #factsOf(result, attempt) {
    const { route, context } = this.#parts;
    if (result === 'passed') return NOT_RUN;
    if (hidesException(result)) return factsOf({ status: 500, headers: {} }, this.#parts);
    const facts = context.hasSecret
      ? factsOfOneTimeSecret(result, route.rules)
      : factsOf(result, this.#parts);
    const { response } = facts;
    if (attempt.sqlstates.size > 0) response.sqlstates = [...attempt.sqlstates];
    // The mark of a hook would come too late.
    if (result.status < 400 && !context.hooks.isEmpty) response.has_effect = true;
    return facts;
  }

  /**
   * @param {Attempt} attempt
   * @param {string} claim
   * @param {Facts} facts
   * @returns {Promise<Reply | 'no_reply'>}
   */
  async #close(attempt, claim, facts) {
    /** @type {Reply | 'no_reply'} */
    let reply = 'no_reply';
    try {
      reply = await this.#report(claim, facts, attempt);
      // The response has left during that call, which has freed the key for a retry that never
      // comes. A second close makes the key an open case.
      if (this.#isSent && this.#reported.single_commit && reply.next === 'watch') {
        attempt.onFailure();
        reply = await this.#report(claim, facts, attempt);
      }
    } catch (error) {
      this.#closeError = error;
    }
    if (reply !== 'no_reply' && reply.next === 'watch') attempt.onFailure();
    if (isFinal(reply)) attempt.stopWatching();
    else attempt.watchOnlyFor(JSON.parse(claim).takeover_seconds);
    return reply;
  }

  /**
   * @param {string} claim
   * @param {Facts} facts
   * @param {Attempt} [attempt] none if the handler has not run
   */
  async #report(claim, facts, attempt) {
    const { store, shortTransactions } = this.#parts.shared;
    const hasLaterEffect = Boolean(facts.response.has_effect);
    const send = (/** @type {Facts} */ { response, body }) =>
      this.#throughOutage(() => {
        // The handler may go on during an outage, so each try has the latest facts about the mark.
        this.#reported = { ...response, ...attempt?.reportMark(hasLaterEffect || this.#isSent) };
        return store.closeAttempt(shortTransactions, { claim, response: this.#reported, body });
      }, isBusy);
    try {
      return await send(facts);
    } catch (error) {
      if (decideOn(error) !== 'fail' || error instanceof MissingGrant) throw error;
      // The server cannot take this response. Retries should at least learn its status.
      this.#parts.route.logged(error);
      const { status, temporary } = facts.response;
      return send({ response: { status, temporary, incomplete: true } });
    }
  }

  /**
   * @param {Reply | 'no_reply'} reply
   * @param {Result} result
   */
  async #runHooks(reply, result) {
    if (!isFinal(reply) || result === 'passed' || result.status >= 400) return;
    await this.#parts.context.hooks.run();
  }

  /**
   * @param {Result} result
   * @param {Facts} facts
   * @param {Reply | 'no_reply'} reply
   * @returns {Result}
   */
  #responseTo(result, { ourHeaders }, reply) {
    const { route, context, handler } = this.#parts;
    if (result === 'passed') return result;
    const { status, isSent } = result;
    if (reply === 'no_reply') {
      route.report('in_doubt', { status });
      return result;
    }
    if (reply.next === 'stored') {
      route.report('stored', { status });
      if (!context.hasSecret) warnOfLostCookie(route, result, handler.outerCookies);
      return isSent ? result : storedResponse(result, ourHeaders ?? reply.headers);
    }
    if (hasProblem(reply) && !isSent) return responseOfServer(route, reply);
    route.report('not_stored', { status });
    return result;
  }

  /**
   * Repeats a call a few times, while somebody waits for it.
   * @template Value
   * @param {() => Promise<Value>} call
   */
  async #withAttempts(call) {
    for (let failures = 1; ; failures++) {
      try {
        return await call();
      } catch (error) {
        if (decideOn(error) !== 'again' || failures === ATTEMPTS) throw error;
        this.#parts.route.report('retried', { error });
        await pauseAfter(failures);
      }
    }
  }

  /**
   * Repeats a call until the database is back.
   * @template Value
   * @param {() => Promise<Value>} call
   * @param {(error: any) => boolean} [startsAfresh] whether an error restarts the time limit
   */
  async #throughOutage(call, startsAfresh) {
    const { shortTransactions } = this.#parts.shared;
    let end = performance.now() + OUTAGE_MAX;
    for (let pause = FIRST_PAUSE; ; pause = Math.min(2 * pause, OUTAGE_PAUSE_MAX)) {
      try {
        return await call();
      } catch (error) {
        if (startsAfresh?.(error)) end = performance.now() + OUTAGE_MAX;
        const isInVain = decideOn(error) === 'fail' || shortTransactions.hasEnded;
        if (isInVain || performance.now() > end) throw error;
        await sleep(pause);
      }
    }
  }
}

/**
 * Whether a retry may wait for the attempt that has its key. For a slow attempt, PostgreSQL leaves
 * the choice to us by adding age_ms to its 409. We always wait, because that takes no thread.
 * @param {Reply} reply from idempotency_open
 */
function allowsWaiting(reply) {
  if (reply.next === 'wait') return true;
  if (reply.status !== 409 || reply.headers['Idempotent-Replay']) return false;
  return documentOf(reply)?.age_ms !== undefined;
}

/**
 * Whether the key needs no mark any more, whatever the handler still writes.
 * @param {Reply | 'no_reply'} reply to the close
 */
function isFinal(reply) {
  return reply !== 'no_reply' && reply.next !== 'watch';
}

/**
 * Whether the attempt has lost its key or its mark, so that a 409 replaces the handler's response.
 * @param {Reply | 'no_reply'} reply to the close
 */
function hasProblem(reply) {
  return reply !== 'no_reply' && reply.next === 'watch' && reply.status !== undefined;
}

exports.OwnCommitsRequest = OwnCommitsRequest;
