'use strict';
// SET LOCAL ends with a transaction, but outlives a savepoint. So we note the earlier value of each
// setting, and put it back where the handler would have committed.

/** @typedef {import('./driver.js').Statement} Statement */
/** @typedef {{ name: string, isLocal: boolean }} Change */

const NAME = String.raw`(?<name>time\s+zone|session\s+authorization|[\w."$]+)`;
const SET_LOCAL = new RegExp(String.raw`\bset\s+local\s+${NAME}`, 'gi');
const SET_SESSION = new RegExp(
  String.raw`(?:^|;)\s*(?:re)?set\s+(?!local\b)(?:session\s+(?!authorization))?${NAME}`,
  'gi',
);
const SET_CONFIG =
  /\bset_config\s*\(\s*(?<name>'[^']+'|\$\d+)[^;]*?,\s*(?<isLocal>true|false|'\w+'|\$\d+)\s*\)/gi;
const MAY_SET = /(?:^|;)\s*(?:re)?set\b|\bset(?:\s+local\b|_config\b)/i;

const ALIASES = new Map([
  ['time zone', 'timezone'],
  ['schema', 'search_path'],
  ['session authorization', 'session_authorization'],
]);
// They decide whether the session may change the others.
const FIRST = ['session_authorization', 'role'];

/** A function can change these without a trace in the text, so each transaction notes them. */
const ALWAYS_NOTED = ['role', 'search_path'];

/**
 * The settings that a statement of the handler changes.
 * @param {string} text
 * @param {unknown[]} values of its parameters
 * @returns {Change[]} in the order of the text
 */
function changesIn(text, values) {
  if (!MAY_SET.test(text)) return [];
  /** @param {string} word */
  const valueOf = (word) =>
    word.startsWith('$') ? String(values[Number(word.slice(1)) - 1]) : word.replace(/['"]/g, '');
  /** @type {(pattern: RegExp, isLocal: string) => (Change & { index: number })[]} */
  const find = (pattern, isLocal) =>
    Array.from(text.matchAll(pattern), ({ groups = {}, index }) => {
      const name = valueOf(groups.name).toLowerCase().replace(/\s+/, ' ');
      return {
        name: ALIASES.get(name) ?? name,
        isLocal: /^(t|on|y|1)/i.test(valueOf(groups.isLocal ?? isLocal)),
        index,
      };
    });
  return [...find(SET_LOCAL, 'true'), ...find(SET_SESSION, 'false'), ...find(SET_CONFIG, '')]
    .filter(({ name }) => !name.startsWith('transaction')) // those end with their savepoint
    .sort((one, other) => one.index - other.index);
}

/**
 * @param {string} text
 * @param {unknown[]} values of its parameters
 */
const maySetLocal = (text, values) => changesIn(text, values).some(({ isLocal }) => isLocal);

/** The settings of one transaction of the handler, of one single statement, or of the request. */
class LocalSettings {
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

module.exports = { ALWAYS_NOTED, LocalSettings, changesIn, maySetLocal };
