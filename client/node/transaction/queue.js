'use strict';
// Lets a limited number of requests in, and the others wait without a connection.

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

module.exports = { Queue };
