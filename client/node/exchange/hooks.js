'use strict';
// The functions that a handler wants to have called after the commit.

class Hooks {
  /** @type {(() => unknown)[]} */
  #calls = [];
  #report;
  #hasRun = false;

  /** @param {(error: unknown) => void} report gets the error of a hook */
  constructor(report) {
    this.#report = report;
  }

  get isEmpty() {
    return this.#calls.length === 0;
  }

  /**
   * After the commit, this calls the function at once.
   * @param {() => unknown} call
   */
  add(call) {
    if (this.#hasRun) this.#call(call);
    else this.#calls.push(call);
  }

  /** Calls each hook once, including those that a hook adds. It does not wait for them. */
  run() {
    for (let call = this.#calls.shift(); call; call = this.#calls.shift()) this.#call(call);
    this.#hasRun = true;
  }

  /** @param {() => unknown} call */
  async #call(call) {
    try {
      await call();
    } catch (error) {
      this.#report(error);
    }
  }
}

module.exports = { Hooks };
