'use strict';
// A failed statement fails the whole transaction. Without this package a single statement fails
// alone, so each gets a savepoint, which stays until the next command and shares its round trip.

// After 64 savepoints that have written, other sessions of the server slow down.
const GUARDED_WRITES_MAX = 50;

class Guard {
  #connection;
  /**
   * The savepoint in front of the last single statement. The first statement of a keyed request
   * uses the savepoint of the operation, which is ready.
   * @type {'ready' | 'operation' | 'statement' | undefined}
   */
  #savepoint;
  #writes = 0;

  /** @param {import('./connection.js').Connection} connection */
  constructor(connection) {
    this.#connection = connection;
  }

  get isSet() {
    return this.#savepoint !== undefined;
  }

  /** After SAVEPOINT operation. */
  useOperation() {
    this.#savepoint = 'ready';
  }

  countWrite() {
    this.#writes++;
  }

  /**
   * The commands that go before a single statement.
   * @param {{ commands: string[], isRequired: boolean }} needs commands that go before the savepoint
   */
  enter({ commands, isRequired }) {
    if (this.#savepoint === 'ready' && commands.length === 0) {
      this.#savepoint = 'operation';
      return [];
    }
    const before = [...this.leave(), ...commands];
    if (this.#writes >= GUARDED_WRITES_MAX && !isRequired) return before;
    this.#savepoint = 'statement';
    return [...before, 'SAVEPOINT statement'];
  }

  /** The commands that end the savepoint, and undo its statement if that has failed. */
  leave() {
    const savepoint = this.#savepoint;
    this.#savepoint = undefined;
    const commands = [];
    if (savepoint && this.#connection.hasFailed) commands.push(`ROLLBACK TO ${savepoint}`);
    if (savepoint === 'statement') commands.push('RELEASE statement');
    return commands;
  }
}

module.exports = { GUARDED_WRITES_MAX, Guard };
