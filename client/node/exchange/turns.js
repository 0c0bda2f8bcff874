'use strict';
// Concurrent retries of a request that runs in this process wait here for their turn. They hold no
// connection meanwhile, so they leave the pool to others.
const { Queue } = require('../waiting.js');

class Turns {
  /** @type {Map<string, Queue>} One for each key that is in use. */
  #queues = new Map();

  /**
   * Resolves with true when it is the caller's turn, or with false after the time limit.
   * @param {string} name of a key and its owner
   * @param {number} milliseconds
   */
  take(name, milliseconds) {
    const queue = this.#queues.get(name) ?? new Queue(1);
    this.#queues.set(name, queue);
    return queue.enter(milliseconds);
  }

  /**
   * Ends a turn that take() has given.
   * @param {string} name
   */
  leave(name) {
    const queue = this.#queues.get(name);
    queue?.leave();
    if (queue?.isEmpty) this.#queues.delete(name);
  }
}

module.exports = { Turns };
