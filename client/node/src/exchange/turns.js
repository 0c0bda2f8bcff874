'use strict';
// A queue for each key. A retry waits in the queue while this process runs an earlier request with
// the same key. A waiting retry holds no connection, so it leaves the pool to other requests.
const { Queue } = require('../base/waiting.js');

/**
 * @typedef {object} Turn
 * @property {number} since the time at which its request began to wait
 * @property {() => void} end lets the next request go on. Further calls do nothing.
 */

class Turns {
  /** @type {Map<string, Queue>} One for each key that is in use. */
  #queues = new Map();

  /**
   * Resolves when it is the caller's turn, or after the time limit.
   * @param {string} name of a key and its owner
   * @param {number} milliseconds
   * @returns {Promise<Turn | 'timeout'>}
   */
  async take(name, milliseconds) {
    const since = performance.now();
    const queue = this.#queues.get(name) ?? new Queue(1);
    this.#queues.set(name, queue);
    if (!(await queue.enter(milliseconds))) return 'timeout';
    let hasEnded = false;
    const end = () => {
      if (hasEnded) return;
      hasEnded = true;
      queue.leave();
      if (queue.isEmpty) this.#queues.delete(name);
    };
    return { since, end };
  }
}

exports.Turns = Turns;
