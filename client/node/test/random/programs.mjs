// Generates handlers as data. interpreter.mjs says what each action does.
import * as fc from 'fast-check';

/** @typedef {{ do: string, id?: number, body?: Action[], [member: string]: any }} Action */
/** @typedef {{ actions: Action[], response: string, mode: string }} Program */

const SAVEPOINT_NAMES = ['a', 'operation', 'statement', 'handler_1', '"a b"'];
const SETTINGS = ['role', 'search_path', 'flag'];

const action = (name, members = {}) => fc.record({ do: fc.constant(name), ...members });
const weighted = (...pairs) =>
  fc.oneof(...pairs.map(([weight, arbitrary]) => ({ weight, arbitrary })));
const listOf = (item, maxLength) => fc.array(item, { minLength: 1, maxLength });

const statement = weighted(
  [12, action('write')],
  [3, action('read')],
  [3, action('fail')],
  [1, action('hook')],
  [1, action('notify')],
  [1, action('forward reference', { isResolved: fc.boolean() })],
);

const setLocal = action('set local', { setting: fc.constantFrom(...SETTINGS) });

/** A transaction of the ORM. "outside" leaves it for a moment, and uses another connection. */
function transaction(depth) {
  const items = [
    [14, statement],
    [2, setLocal],
    [1, action('outside', { body: listOf(statement, 2) })],
  ];
  if (depth > 0) {
    const inner = transaction(depth - 1);
    items.push([4, inner], [1, action('outside', { body: listOf(inner, 1) })]);
  }
  return action('transaction', { body: listOf(weighted(...items), 4), commits: fc.boolean() });
}

/** Control in any order, also where PostgreSQL refuses it. */
const control = weighted(
  [4, action('control', { text: fc.constantFrom('BEGIN', 'BEGIN', 'COMMIT', 'ROLLBACK', 'END') })],
  [
    3,
    action('control', {
      text: fc
        .tuple(
          fc.constantFrom('SAVEPOINT', 'SAVEPOINT', 'RELEASE', 'ROLLBACK TO'),
          fc.constantFrom(...SAVEPOINT_NAMES),
        )
        .map((words) => words.join(' ')),
    }),
  ],
);

const onClient = weighted(
  [8, statement],
  [8, control],
  [1, action('text', { body: listOf(setLocal, 1) })],
  [1, action('driver error', { isCircular: fc.boolean() })],
  [1, action('copy', { fails: fc.boolean() })],
  [1, action('cursor')],
  [
    2,
    action('text', {
      body: listOf(
        weighted([3, action('write')], [1, action('fail')], [1, setLocal], [3, control]),
        4,
      ),
    }),
  ],
);

/** @param {{ hasClients: boolean }} driver whether it can send any text on one connection */
export function programsFor({ hasClients }) {
  const client = action('client', { body: listOf(onClient, 7), commits: fc.boolean() });
  const work = weighted([4, statement], [5, transaction(2)], ...(hasClients ? [[5, client]] : []));
  const top = weighted(
    [80, work],
    [8, action('parallel', { body: fc.array(work, { minLength: 2, maxLength: 3 }) })],
    [6, action('not awaited', { body: listOf(work, 1) })],
    [1, action('many writes')],
    [10, action('set for request', { setting: fc.constantFrom(...SETTINGS) })],
  );
  const successes = fc.constantFrom('json', 'json', 'empty', 'binary', 'page', 'redirect');
  const failures = fc.constantFrom('final error', 'temporary error', 'exception', '307');
  const actions = listOf(top, 3);
  const response = weighted([9, successes], [1, failures]);
  return weighted(
    [30, fc.record({ actions, response, mode: fc.constant('key') })],
    [3, fc.record({ actions, response: successes, mode: fc.constant('steps') })],
    [
      1,
      fc.record({
        actions: listOf(transaction(0), 1),
        response: successes,
        mode: fc.constant('pair'),
      }),
    ],
  )
    .map(withoutUnclearSettings)
    .map(numbered);
}

/** A setting for the request ends with its transaction, so steps and late work can miss it. */
function withoutUnclearSettings(program) {
  if (program.mode !== 'steps' && !uses(program, 'not awaited')) return program;
  const replaced = (one) => (one.do === 'set for request' ? { do: 'write' } : one);
  return { ...program, actions: program.actions.map(replaced) };
}

/** Gives each action an id, which names its rows and its results. */
function numbered(program) {
  let count = 0;
  const number = (one) => ({
    ...one,
    id: ++count,
    ...(one.body && { body: one.body.map(number) }),
  });
  return { ...program, actions: program.actions.map(number) };
}

/**
 * @param {Program} program
 * @param {string[]} names of actions
 */
export function uses(program, ...names) {
  const has = (one) => names.includes(one.do) || Boolean(one.body?.some(has));
  return program.actions.some(has);
}

/**
 * Resolves with whether a property holds. If not, it prints the smallest program that fails.
 * @param {fc.Property<[Program]>} property
 * @param {fc.Parameters<[Program]>} parameters
 * @returns {Promise<boolean>}
 */
export async function passes(property, parameters) {
  try {
    await fc.assert(property, parameters);
    return true;
  } catch (error) {
    console.log(`${error.cause ?? ''}\n${error.message}`.replace(/^/gm, '# '));
    return false;
  }
}
