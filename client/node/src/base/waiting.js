'use strict';
// Helpers that wait until a time limit, or in a queue.

/**
 * Resolves with false after some milliseconds, or earlier with the result of the event.
 * @template Result
 * @param {number} milliseconds
 * @param {Promise<Result>} event
 * @returns {Promise<Result | false>}
 */
function within(milliseconds, event) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => resolve(false), milliseconds);
    event.then(
      (result) => {
        clearTimeout(timer);
        resolve(result);
      },
      (error) => {
        clearTimeout(timer);
        reject(error);
      },
    );
  });
}

/** Lets a limited number of callers in. The others wait in the order of their arrival. */
class Queue {
  #size;
  #inside = 0;
  /** @type {Set<() => void>} */
  #waiting = new Set();

  /** @param {number} size */
  constructor(size) {
    this.#size = size;
  }

  get isEmpty() {
    return this.#inside === 0;
  }

  /**
   * Resolves with true when it is the caller's turn, or with false after the time limit.
   * @param {number} milliseconds
   * @returns {Promise<boolean>}
   */
  async enter(milliseconds) {
    if (this.#inside < this.#size) {
      this.#inside++;
      return true;
    }
    return new Promise((resolve) => {
      const end = (hasTurn = true) => {
        this.#waiting.delete(end);
        clearTimeout(timer);
        resolve(hasTurn);
      };
      const timer = milliseconds < 2 ** 31 ? setTimeout(end, milliseconds, false) : undefined;
      this.#waiting.add(end);
    });
  }

  leave() {
    const [next] = this.#waiting;
    if (next) next();
    else this.#inside--;
  }
}

/** The work that a graceful shutdown waits for. */
class Running {
  /** @type {Set<Promise<unknown>>} */
  #promises = new Set();

  /** @param {Promise<unknown>} promise */
  add(promise) {
    const remove = () => this.#promises.delete(promise);
    this.#promises.add(promise);
    promise.then(remove, remove);
  }

  /** Also waits for work that begins meanwhile. */
  async drain() {
    while (this.#promises.size > 0) {
      await Promise.allSettled(this.#promises);
      await new Promise(setImmediate); // an adapter sends the response after its exchange
    }
  }
}

/**
 * Like then(), but it goes on in the same tick if the value is no promise.
 * @template Value, Next
 * @param {Value | Promise<Value>} value
 * @param {(value: Value) => Next | Promise<Next>} next
 * @returns {Next | Promise<Next>}
 */
const andThen = (value, next) => (value instanceof Promise ? value.then(next) : next(value));

exports.Queue = Queue;
exports.Running = Running;
exports.andThen = andThen;
exports.within = within;
