'use strict';
// Undoes a handler's SET LOCAL where the handler would have committed. We turn its COMMIT into the
// release of a savepoint, which would leave the setting in force.

/** @typedef {import('../postgres/driver.js').Statement} Statement */
/** @typedef {import('../postgres/sql_text.js').Change} Change */

// These settings decide whether the session may change the others.
const FIRST = ['session_authorization', 'role'];

/** A function can change these without a trace in the text, so each transaction notes them. */
const ALWAYS_NOTED = ['role', 'search_path'];

/**
 * Notes the earlier value of each setting, in order to put it back. There is one for each
 * transaction of the handler, for each single statement, and for the request.
 */
class LocalState {
  /** @type {Map<string, string | null>} */
  #before = new Map();
  /** Whether the handler has changed one. */
  hasChanged = false;

  get names() {
    return [...this.#before.keys()];
  }

  /**
   * The statements that note the present values.
   * @param {string[]} names
   * @returns {Statement[]}
   */
  note(names) {
    return names
      .filter((name) => !this.#before.has(name))
      .map((name) => ({
        text: 'SELECT pg_catalog.current_setting($1, true)',
        values: [name],
        onRow: ([value]) => this.#before.set(name, value),
      }));
  }

  /**
   * The statements that go before a statement of the handler.
   * @param {Change[]} changes
   */
  prepareFor(changes) {
    const names = changes.filter(({ isLocal }) => isLocal).map(({ name }) => name);
    this.hasChanged ||= names.length > 0;
    return this.note(names);
  }

  /**
   * After a statement has succeeded. A change for the whole session stays after the commit.
   * @param {Change[]} changes
   */
  keepLasting(changes) {
    const lastChanges = new Map(changes.map(({ name, isLocal }) => [name, isLocal]));
    for (const [name, isLocal] of lastChanges) {
      if (isLocal) continue;
      if (name === 'all')
        this.#before = new Map([...this.#before].filter(([one]) => FIRST.includes(one)));
      this.#before.delete(name);
    }
  }

  /**
   * The statements that put the noted values back.
   * @returns {Statement[]}
   */
  restore() {
    const names = new Set([...FIRST, ...this.#before.keys()]);
    // The server knows each name with a dot, and no other one that had no value.
    const exists = (/** @type {string} */ name) =>
      name.includes('.') || typeof this.#before.get(name) === 'string';
    return [...names].filter(exists).map((name) => ({
      text: 'SELECT pg_catalog.set_config($1, $2, true)',
      values: [name, this.#before.get(name) ?? null],
    }));
  }
}

exports.ALWAYS_NOTED = ALWAYS_NOTED;
exports.LocalState = LocalState;
