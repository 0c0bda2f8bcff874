'use strict';
// Decides in which order the statements of a request run on the request's single connection.

/**
 * @typedef {object} Job
 * @property {() => Promise<any>} run
 * @property {object} [link] of the handler. The jobs of one link keep their order.
 * @property {boolean} [begins] whether it begins a transaction of the handler
 */
/**
 * @typedef {{ job: Job, resolve: (result: any) => void, reject: (error: unknown) => void }} Waiting
 */
/**
 * @typedef {object} Rules
 * @property {(job: Job) => boolean} isFree whether no transaction of another link is in its way
 * @property {(job: Job) => boolean} isTransaction whether it belongs to a transaction of its link
 * @property {() => void} onEnd called after each job, before the handler gets the result
 */

const TRANSACTION_PATIENCE = 1000;

/**
 * Other work waits while a transaction of the handler is open. But if that transaction stops
 * sending statements, it may be waiting for this work, which then has to run inside of it. The
 * timers only decide when that happens, never what is committed: savepoints.js fails the request if
 * a rollback would take that work along.
 */
class Scheduler {
  #rules;
  /** @type {Waiting[]} */
  #waiting = [];
  /** @type {Job | undefined} */
  #running;
  /** @type {(() => void) | undefined} */
  #stopTimer;
  #lastUse = 0;

  hasWaitedForTimer = false;

  /** @param {Rules} rules */
  constructor(rules) {
    this.#rules = rules;
  }

  get isEmpty() {
    return !this.#running && this.#waiting.length === 0;
  }

  /** Whether a transaction of the handler is about to begin. */
  get hasBegin() {
    return Boolean(this.#running?.begins) || this.#waiting.some(({ job }) => job.begins);
  }

  /** @param {number} milliseconds */
  hasBeenQuiet(milliseconds) {
    return this.isEmpty && Date.now() - this.#lastUse >= milliseconds;
  }

  /**
   * Resolves with the result of the job.
   * @param {Job} job
   * @returns {Promise<any>}
   */
  add(job) {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ job, resolve, reject });
      this.#next();
    });
  }

  /**
   * Rejects the statements of the handler that wait.
   * @param {() => unknown} makeError
   */
  refuseWaiting(makeError) {
    const refused = this.#waiting.filter(({ job }) => job.link);
    if (refused.length === 0) return;
    this.#waiting = this.#waiting.filter(({ job }) => !job.link);
    for (const { reject } of refused) reject(makeError());
  }

  #next() {
    if (this.#running || this.#waiting.length === 0) return;
    this.#stopTimer?.();
    const free = this.#waiting.find(({ job }) => this.#rules.isFree(job));
    if (free) {
      this.#start(free);
      return;
    }
    // Many handlers query the pool in the middle of a transaction, so that must not take long.
    const single = this.#firstSingleStatement();
    if (single) {
      const timer = setImmediate(() => this.#start(single));
      this.#stopTimer = () => clearImmediate(timer);
    } else {
      const timer = setTimeout(() => {
        this.hasWaitedForTimer = true;
        this.#start(this.#waiting[0]);
      }, TRANSACTION_PATIENCE);
      this.#stopTimer = () => clearTimeout(timer);
    }
  }

  #firstSingleStatement() {
    const blocked = new Set();
    for (const waiting of this.#waiting) {
      const { job } = waiting;
      if (this.#rules.isTransaction(job)) blocked.add(job.link);
      if (!blocked.has(job.link)) return waiting;
    }
    return undefined;
  }

  /** @param {Waiting} waiting */
  async #start(waiting) {
    const { job, resolve, reject } = waiting;
    this.#waiting.splice(this.#waiting.indexOf(waiting), 1);
    this.#running = job;
    try {
      resolve(await job.run());
    } catch (error) {
      reject(error);
    }
    this.#running = undefined;
    this.#lastUse = Date.now();
    this.#rules.onEnd();
    this.#next();
  }
}

exports.Scheduler = Scheduler;
