'use strict';
// The time limit for a reply to the package's own statements. After a failover, the old primary
// may neither reply nor reset its connections, and TCP needs a quarter of an hour to notice that.

/** The milliseconds for which we wait if the application has no timeout. */
const TIMEOUT_DEFAULT = 60_000;
// A tight query_timeout suits the application's queries, but our first call on a connection also
// loads and plans our functions.
const TIMEOUT_MIN = 1000;
/** Node runs a longer timer at once. */
const TIMER_MAX = 2 ** 31 - 1;

/**
 * The milliseconds that PostgreSQL gets for a statement of ours.
 * @param {{ query_timeout?: unknown, statement_timeout?: unknown }} settings of a client. Those
 *   from a connection string are texts.
 */
function timeoutOf(settings) {
  const queryTimeout = Number(settings.query_timeout);
  if (queryTimeout > 0) return Math.max(queryTimeout, TIMEOUT_MIN);
  return Math.max(Number(settings.statement_timeout) || 0, TIMEOUT_DEFAULT);
}

/** A deadline was missed. The server may be gone, or only slow. */
class NoReply extends Error {}

class Deadline {
  #timeout;
  #onMiss;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * @param {number} timeout in milliseconds
   * @param {(error: Error) => void} onMiss
   */
  constructor(timeout, onMiss) {
    this.#timeout = timeout;
    this.#onMiss = onMiss;
  }

  /**
   * Starts the clock, or starts it again.
   * @param {number} [extra] milliseconds on top of the timeout. Infinity stops the clock.
   * @param {string} [advice] for the message of a miss
   */
  start(extra = 0, advice = '') {
    this.stop();
    if (extra === Infinity) return;
    const limit = Math.min(this.#timeout + extra, TIMER_MAX);
    const miss = () =>
      this.#onMiss(new NoReply(`PostgreSQL did not reply within ${limit} ms${advice}`));
    // If the event loop was blocked, the reply may be in the socket already. Node reads sockets
    // after timers, but before immediates.
    const timer = setTimeout(() => setImmediate(() => this.#timer === timer && miss()), limit);
    this.#timer = timer;
  }

  stop() {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  /**
   * Lets the clock run until a reply has come.
   * @template Result
   * @param {Promise<Result>} reply
   * @param {number} [extra] milliseconds on top of the timeout
   * @param {string} [advice] for the message of a miss
   */
  until(reply, extra, advice) {
    this.start(extra, advice);
    return reply.finally(() => this.stop());
  }
}

exports.Deadline = Deadline;
exports.NoReply = NoReply;
exports.TIMEOUT_DEFAULT = TIMEOUT_DEFAULT;
exports.TIMER_MAX = TIMER_MAX;
exports.timeoutOf = timeoutOf;
