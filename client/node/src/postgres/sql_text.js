'use strict';
// Scans the SQL text of a handler for transaction control, changes of settings and constraints,
// advisory locks and notifications. All libraries share the test cases in sql_text.json and
// local_state.json of tests/vectors.

/**
 * @typedef {object} Control
 * @property {'BEGIN' | 'COMMIT' | 'ROLLBACK' | 'SAVEPOINT' | 'RELEASE' | 'ROLLBACK TO' | 'unknown'}
 *   command
 * @property {string} [modes] of BEGIN, such as READ ONLY
 * @property {string} [name] of the savepoint
 */
/** @typedef {{ text: string, control?: Control }} Statement */
/** @typedef {{ word: string, control?: Control['command'] }} Command with its first word */
/** @typedef {{ name: string, isLocal: boolean }} Change of a setting */
/** @typedef {{ name: string, flag: string, index: number }} Mention a change as it is written */

const FIRST_WORD = '(?:begin|start|commit|end|rollback|abort|savepoint|release|prepare)';
const MAY_HAVE_CONTROL = new RegExp(`(?:^|[;\\n\\r]|\\*/)[ \\t\\f\\v]*${FIRST_WORD}\\b`, 'i');
const IS_FIRST_WORD = new RegExp(`^${FIRST_WORD}$`, 'i');

const TOKEN = new RegExp(
  [
    /--[^\n\r]*/,
    /\/\*/,
    /e'[^'\\]*(?:(?:\\[^]|'')[^'\\]*)*'?/,
    /'[^']*'?/,
    /(?:"[^"]*"?)+/,
    /(\$(?:[a-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$)[^]*?(?:\1|$)/,
    /[\w\u0080-\uffff][\w$\u0080-\uffff]*/,
    /[^ \t\n\r\f\v]/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'gi',
);

const NOISE = '(?: work| transaction)?';
const NAME = '(?<name>"[^]+"|[^ ]+)';
/** @type {[Control['command'], RegExp][]} */
const FORMS = [
  ['BEGIN', new RegExp(`^(?:begin${NOISE}|start transaction)(?: (?<modes>[a-z ,]+))?$`, 'i')],
  ['COMMIT', new RegExp(`^(?:commit|end)${NOISE}(?: and no chain)?$`, 'i')],
  ['ROLLBACK', new RegExp(`^(?:rollback|abort)${NOISE}(?: and no chain)?$`, 'i')],
  ['SAVEPOINT', new RegExp(`^savepoint ${NAME}$`, 'i')],
  ['RELEASE', new RegExp(`^release(?: savepoint)? ${NAME}$`, 'i')],
  ['ROLLBACK TO', new RegExp(`^rollback${NOISE} to(?: savepoint)? ${NAME}$`, 'i')],
];

const SETTING = String.raw`(?<name>time\s+zone|session\s+authorization|[\w."$]+)`;
const SET_LOCAL = new RegExp(String.raw`\bset\s+local\s+${SETTING}`, 'gi');
const SET_SESSION = new RegExp(
  String.raw`(?:^|;)\s*(?:re)?set\s+(?!local\b)(?:session\s+(?!authorization))?${SETTING}`,
  'gi',
);
const SET_CONFIG = /\bset_config\s*\(/gi;
// The arguments of set_config() whose value we know without asking PostgreSQL.
const KNOWN_NAME = /^(?:'[^']+'|\$\d+)/;
const KNOWN_FLAG = /^(?:true|false|'\w+'|\$\d+)$/i;
const MAY_SET = /(?:^|;)\s*(?:re)?set\b|\bset(?:\s+local\b|_config\b)/i;

const ALIASES = new Map([
  ['time zone', 'timezone'],
  ['schema', 'search_path'],
  ['session authorization', 'session_authorization'],
]);

const LOCK = /\bpg_(?:try_)?advisory_lock/gi;
const UNLOCK = /\bpg_advisory_unlock/gi;
// Both err on the safe side. A line break or */ can be the end of a comment.
const MAY_CREATE = /(?:^|[;\n\r]|\*\/)[ \t\f\v]*(?:create|alter|do|call)\b/i;
const SET_CONSTRAINTS = /(?:\bset|[\n\r]|\*\/)[ \t\f\v]*constraints\b/i;
const NOTIFY = /(^|;)\s*notify\b|\bpg_notify\b/i;

/**
 * The position after a block comment. Such comments can be nested.
 * @param {string} text
 * @param {number} start
 */
function endOfComment(text, start) {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = start;
  let depth = 0;
  for (let mark = marks.exec(text); mark; mark = marks.exec(text)) {
    depth += mark[0] === '/*' ? 1 : -1;
    if (depth === 0) return marks.lastIndex;
  }
  return text.length;
}

/**
 * The words, literals and signs of a text, without its comments.
 * @param {string} text
 * @returns {Generator<{ token: string, position: number }>}
 */
function* tokensOf(text) {
  const pattern = new RegExp(TOKEN);
  for (let match = pattern.exec(text); match; match = pattern.exec(text)) {
    const [token] = match;
    if (token === '/*') pattern.lastIndex = endOfComment(text, match.index);
    else if (!token.startsWith('--')) yield { token, position: match.index };
  }
}

/**
 * Splits a text at its semicolons, except those in parentheses and in BEGIN ATOMIC ... END.
 * @param {string} text
 * @returns {{ text: string, tokens: string[] }[]}
 */
function split(text) {
  /** @type {{ text: string, tokens: string[] }[]} */
  const statements = [];
  /** @type {string[]} */
  let tokens = [];
  let start = 0;
  let parentheses = 0;
  let blocks = 0;
  for (const { token, position } of tokensOf(text)) {
    if (token === ';' && parentheses <= 0 && blocks === 0) {
      statements.push({ text: text.slice(start, position), tokens });
      tokens = [];
      start = position + 1;
      continue;
    }
    const word = token.toLowerCase();
    if (word === '(') parentheses++;
    if (word === ')') parentheses--;
    if (word === 'atomic' && tokens.at(-1)?.toLowerCase() === 'begin') blocks++;
    if (word === 'case' && blocks > 0) blocks++;
    if (word === 'end' && blocks > 0) blocks--;
    tokens.push(token);
  }
  statements.push({ text: text.slice(start), tokens });
  return statements.filter((statement) => statement.tokens.length > 0);
}

/**
 * The name that PostgreSQL makes of an identifier.
 * @param {string} identifier
 */
function nameOf(identifier) {
  if (identifier.startsWith('"')) return identifier.slice(1, -1).replaceAll('""', '"');
  return identifier.toLowerCase();
}

/**
 * @param {string[]} tokens of one statement
 * @returns {Control | undefined}
 */
function controlOf(tokens) {
  if (!IS_FIRST_WORD.test(tokens[0])) return undefined;
  const words = tokens.join(' ');
  if (/^prepare (?!transaction e?['$])/i.test(words)) return undefined; // a prepared statement
  for (const [command, form] of FORMS) {
    const match = form.exec(words);
    if (!match) continue;
    const { modes, name } = match.groups ?? {};
    return { command, modes, name: name && nameOf(name) };
  }
  return { command: 'unknown' };
}

/**
 * The statements of a text that has transaction control. The result is empty for all other texts.
 * @param {string} text
 * @returns {Statement[]}
 */
function statementsWithControl(text) {
  if (!MAY_HAVE_CONTROL.test(text)) return [];
  const statements = split(text).map((one) => ({ text: one.text, control: controlOf(one.tokens) }));
  return statements.some(({ control }) => control) ? statements : [];
}

/**
 * The commands of all statements in a text.
 * @param {string} text
 * @returns {Command[]}
 */
function commandsOf(text) {
  // Most texts are one statement, which can be long. Its first word says enough.
  const word = /^\s*([a-z]+)\s/i.exec(text)?.[1];
  if (word && !IS_FIRST_WORD.test(word) && !text.includes(';'))
    return [{ word: word.toLowerCase() }];

  return split(text).map(({ tokens }) => ({
    word: tokens.find((token) => token !== '(')?.toLowerCase() ?? '',
    control: controlOf(tokens)?.command,
  }));
}

/**
 * Whether a statement is SET, or a SELECT whose columns are all calls of set_config().
 * @param {string[]} tokens
 */
function isSetting(tokens) {
  let depth = 0;
  const outermost = [];
  for (const token of tokens) {
    if (token === ')') depth--;
    if (depth === 0) outermost.push(token.toLowerCase());
    if (token === '(') depth++;
  }
  const [command, ...rest] = outermost;
  if (command !== 'select') return command === 'set' || command === 'reset';
  const [columns, ...clauses] = rest.join(' ').split(/ (?:from|where) /);
  // SELECT * FROM set_config(...) has the same columns.
  const calls = columns === '*' && clauses.length > 0 ? clauses[0] : columns;
  if (columns === '*' && / join /.test(calls)) return false;
  return calls.split(' , ').every((call) => /^(pg_catalog \. )?set_config \(/.test(call));
}

/**
 * Whether the statements of a text do nothing but change settings.
 * @param {string} text
 */
const onlySets = (text) => split(text).every(({ tokens }) => isSetting(tokens));

/**
 * Empties the strings that are only data. The server may run the body of DO, and a string in
 * parentheses can be the argument of a function that runs it.
 * @param {string} text
 */
function withoutData(text) {
  let kept = '';
  let end = 0;
  let depth = 0;
  let command = '';
  for (const { token, position } of tokensOf(text)) {
    command ||= token.toLowerCase();
    if (token === '(') depth++;
    if (token === ')') depth--;
    if (token === ';') command = '';
    const isData = /^e?'/i.test(token) && depth === 0 && command !== 'do';
    if (!isData) continue;
    kept += `${text.slice(end, position)}''`;
    end = position + token.length;
  }
  return kept + text.slice(end);
}

/**
 * The arguments of a call, without the spaces between their tokens.
 * @param {string} text that follows its opening parenthesis
 */
function argumentsIn(text) {
  const found = [''];
  let depth = 0;
  for (const { token } of tokensOf(text)) {
    if (token === '(' || token === '[') depth++;
    if (token === ')' || token === ']') depth--;
    if (depth < 0) return found;
    if (token === ',' && depth === 0) found.push('');
    else found[found.length - 1] += token;
  }
  return [];
}

/**
 * The calls of set_config() whose name and flag is_local are constants or parameters.
 * @param {string} text
 * @returns {Mention[]}
 */
function callsOfSetConfig(text) {
  return Array.from(text.matchAll(SET_CONFIG)).flatMap(({ 0: start, index }) => {
    const [first = '', , flag = ''] = argumentsIn(text.slice(index + start.length));
    const name = KNOWN_NAME.exec(first)?.[0];
    return name && KNOWN_FLAG.test(flag) ? [{ name, flag, index }] : [];
  });
}

/**
 * The settings that a statement of the handler changes.
 * @param {string} text
 * @param {unknown[]} values of its parameters
 * @returns {Change[]} in the order of the text
 */
function changesIn(text, values) {
  if (!MAY_SET.test(text)) return [];
  const code = withoutData(text);
  /** @type {(pattern: RegExp, flag: string) => Mention[]} */
  const find = (pattern, flag) =>
    Array.from(code.matchAll(pattern), ({ groups = {}, index }) => ({
      name: groups.name,
      flag,
      index,
    }));
  /** @param {string} word */
  const valueOf = (word) =>
    word.startsWith('$') ? String(values[Number(word.slice(1)) - 1]) : word.replace(/['"]/g, '');
  return [...find(SET_LOCAL, 'true'), ...find(SET_SESSION, 'false'), ...callsOfSetConfig(code)]
    .sort((one, other) => one.index - other.index)
    .map((mention) => {
      const name = valueOf(mention.name).toLowerCase().replace(/\s+/, ' ');
      return {
        name: ALIASES.get(name) ?? name,
        isLocal: /^(t|on|y|1)/i.test(valueOf(mention.flag)),
      };
    })
    .filter(({ name }) => !name.startsWith('transaction')); // those end with their savepoint
}

/**
 * @param {string} text
 * @param {unknown[]} values of its parameters
 */
const maySetLocal = (text, values) => changesIn(text, values).some(({ isLocal }) => isLocal);

/** @param {string} text */
const takesLock = (text) => text.search(LOCK) >= 0;

/** @param {string} text */
const releasesLock = (text) => text.search(UNLOCK) >= 0;

/**
 * The number of locks that a client may hold after a query.
 * @param {number} count before it
 * @param {string} text
 */
function locksAfter(count, text) {
  if (/\bpg_advisory_unlock_all/i.test(text)) return 0;
  const taken = text.match(LOCK)?.length ?? 0;
  const released = text.match(UNLOCK)?.length ?? 0;
  return Math.max(0, count + taken - released);
}

/**
 * A notification is an effect, but it needs no transaction id before the commit.
 * @param {string} text
 */
const notifies = (text) => NOTIFY.test(text);

/** @param {string} text */
const mayCreateConstraint = (text) => MAY_CREATE.test(text);

/** @param {string} text */
const setsConstraints = (text) => SET_CONSTRAINTS.test(text);

module.exports = {
  changesIn,
  commandsOf,
  locksAfter,
  mayCreateConstraint,
  maySetLocal,
  notifies,
  onlySets,
  releasesLock,
  setsConstraints,
  statementsWithControl,
  takesLock,
};
