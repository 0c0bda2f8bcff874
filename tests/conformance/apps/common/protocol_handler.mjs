// The handler of the conformance services in Node.
// tests/conformance/protocol/README.md describes it.
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

// Only the rules about failovers set this timeout.
const timeout = 1000 * Number(process.env.APPLICATION_TIMEOUT ?? 0);
export const expectsFailovers = timeout > 0;
export const credentials = { password: '' };
const FOR_FAILOVERS = {
  query_timeout: timeout,
  connectionTimeoutMillis: timeout,
  keepAlive: true,
  password: () => credentials.password,
};

// The package leaves one connection of its pool to others, so requests get four.
const original = new pg.Pool({ max: 5, ...(expectsFailovers && FOR_FAILOVERS) });
// Rules cut the connections that handlers have borrowed, and pg would then end the process.
original.on('connect', (client) => client.on('error', () => {}));

const LISTED = { temporaryStatuses: [410, 423, 503], replayCookies: ['basket', 'theme'] };
const ANY_KEY = {
  keyFormat: 'text',
  maxBodyValues: Number(process.env.MAX_BODY_VALUES ?? 3000),
  routes: {
    '/any/own': { temporaryStatuses: [500] },
    '/any/plain': { atomic: true },
    '/any/steps': { atomic: true },
  },
};
const OPTIONS = {
  plain: {},
  required: { routes: { 'POST /required': { keyRequired: true } } },
  secret: {},
  location: { location: () => '/orders/{resource_id}' },
  known: { createPrincipals: false },
  ttl: { routes: { '/ttl': { ttl: '30 days' } } },
  ignore: { routes: { '/ignore': { ignoredFields: ['/sent_at'] } } },
  steps: { keyRequired: true },
  listed: { routes: { '/listed': LISTED } },
  own: { routes: { '/own': { ...LISTED, atomic: false } } },
  own_ignore: { atomic: false, routes: { '/own_ignore': { ignoredFields: ['/sent_at'] } } },
  own_secret: { atomic: false },
  'any/own': ANY_KEY,
  'any/plain': ANY_KEY,
  'any/steps': ANY_KEY,
};

/** @type {WeakMap<object, string>} */
const lateUsers = new WeakMap();

/**
 * Authenticates inside of the handler, when the package has asked for the user already.
 * @param {any} request as principal() gets it
 */
export function signInLate(request) {
  const user = request.headers.get?.('late-user') ?? request.headers['late-user'];
  if (user) lateUsers.set(request, user);
}

/** @param {import('pg-idempotency').Event} event */
function onEvent({ event, status = 0, detail = '' }) {
  console.error(`conformance event: ${event} ${status} ${detail}`);
}

/**
 * Returns the routes, each with its name and the functions of idempotency().
 * @param {(request: any) => string | null | undefined} principal
 */
export function routesWith(principal) {
  const tenant = ({ headers }) => headers.get?.('tenant') ?? headers.tenant;
  const guest = ({ headers }) => headers.get?.('guest') ?? headers.guest;
  original.setMaxListeners(0);
  return Object.entries(OPTIONS).map(([name, options]) => ({
    name,
    path: `/${name}`,
    hasSteps: name.endsWith('steps'),
    ...idempotency(original, {
      principal: (request) => lateUsers.get(request) ?? principal(request),
      guest,
      tenant,
      onEvent,
      action: () => `conformance.${name}`,
      ...(!name.startsWith('any/') && { atomic: true }),
      ...options,
    }),
  }));
}

/**
 * Takes a client before the package runs, as a middleware for row-level security would, and keeps
 * it until the response has finished. Resolves with a pool that lends only that client.
 * @param {string | undefined} statement the header Prepare
 * @param {import('node:http').ServerResponse} response
 */
export async function prepareEarly(statement, response) {
  if (!statement) return undefined;
  const client = await original.connect();
  response.once('close', async () => {
    await client.query('RESET search_path').catch(ignore);
    client.release();
  });
  await client.query(statement);
  return poolOf(client);
}

/** @param {import('pg').PoolClient} client the only one that the pool lends */
function poolOf(client) {
  const query = (...args) => client.query(...args);
  return { query, connect: async () => ({ query, release() {} }) };
}

/**
 * Begins a transaction before the package runs. Resolves with a pool that lends only its client,
 * and with the function that ends it, which resolves with whether the request has to fail.
 * @param {string | undefined} ending the header Outer
 */
export async function beginOuter(ending) {
  if (!ending) return undefined;
  const client = await original.connect();
  await client.query('BEGIN');
  async function end() {
    try {
      await client.query(ending === 'commit' ? 'COMMIT' : 'ROLLBACK');
      return ending !== 'commit';
    } catch {
      return true;
    } finally {
      client.release();
    }
  }
  return { pool: poolOf(client), end };
}

/**
 * Returns a function that throws if the handler can learn in any way that its client has hung up.
 * @param {import('node:http').IncomingMessage} request
 * @param {import('node:http').ServerResponse} response
 * @param {AbortSignal} [signal] of the framework
 */
export function watchClient(request, response, signal) {
  const { socket } = request;
  let hasClosed = false;
  for (const emitter of [socket, response]) emitter.once('close', () => (hasClosed = true));
  return () => {
    signal?.throwIfAborted();
    if (hasClosed || socket.destroyed || !socket.writable || response.destroyed || request.aborted)
      throw new Error('the client has hung up');
  };
}

export async function inTransaction(pool, end, work) {
  const client = await pool.connect();
  let discards = false;
  try {
    await client.query('BEGIN');
    const results = await work(client);
    await client.query(end);
    return results;
  } catch (error) {
    discards = expectsFailovers; // as pool.query() does after any error
    if (!discards) await client.query('ROLLBACK').catch(ignore);
    throw error;
  } finally {
    client.release(discards);
  }
}

const ignore = () => [];

/** What a handler throws in order to respond, unless its framework has a class for that. */
const THROWN = { refusal: (status) => Object.assign(new Error('refused'), { status }) };

/** Each gets the text of the action, and resolves with its results or with nothing. */
const ACTIONS = {
  async sql(text, { pool, database }) {
    // PostgreSQL takes a savepoint only in a transaction, and so does the package.
    if (text.startsWith('SAVEPOINT')) await inTransaction(pool, 'COMMIT', (one) => one.query(text));
    else await database.query(text);
  },
  query: async (text, { database }) =>
    (await database.query({ text, rowMode: 'array' })).rows[0].map(String),
  throw: () => Promise.reject(new Error('planned')),
  redirect: (location, { thrown }) => Promise.reject(thrown.redirect(location)),
  refuse: (status, { thrown }) => Promise.reject(thrown.refusal(Number(status))),
  async take(text, { json }) {
    const body = await json();
    const value = body[text];
    delete body[text];
    return [value];
  },
  catch: (text, { database }) => database.query(text).then(ignore, ignore),
  wrap: (text, { database }) =>
    database.query(text).then(ignore, (cause) => Promise.reject(new Error('wrapped', { cause }))),
  commit: (text, { pool }, inner) => inTransaction(pool, 'COMMIT', inner),
  rollback: (text, { pool }, inner) => inTransaction(pool, 'ROLLBACK', inner),
  hook: (text, { pool, own }) => own.onCommit(() => pool.query(text)),
  key: (text, { own }) => [own.key(text)],
  step: (text, { own }, inner) => own.step(text, inner),
  ignore: (text, place, inner) => inner().catch(ignore),
  sleep: (text) => sleep(Number(text)),
  mark: (text, { own }) => own.markEffect(),
  beside: (text, { pool }) => pool.query(text).then(ignore),
  later: (text, { responded }, inner) => void responded.then(() => inner()).catch(ignore),
};

async function runAll(actions, place) {
  const results = [];
  for (const action of actions) {
    place.checkClient?.();
    const inner = (database = place.database) =>
      runAll(action.actions, { ...place, database, checkClient: undefined });
    results.push(...((await ACTIONS[action.do](action.text, place, inner)) ?? []));
  }
  return results;
}

/**
 * Does what the header Script says. Resolves with the status, the pairs of headers, and the body.
 * @param {ReturnType<typeof routesWith>[number]} route
 * @param {{ script: string, own: object, json: () => unknown, responded: Promise<unknown>,
 *   checkClient?: () => void, early?: object, thrown?: object }} request
 */
export async function runScript(route, { script, early, thrown = THROWN, ...request }) {
  const { name } = route;
  const pool = early ?? route.pool;
  const { actions, status, headers, body } = JSON.parse(script);
  if (name.endsWith('secret')) request.own.oneTimeSecret();
  const rest = route.hasSteps ? actions.slice(leadingStatements(actions).length) : actions;
  const results = await runAll(rest, { ...request, thrown, pool, database: pool });
  return {
    status,
    headers,
    body: body === null ? Buffer.from(JSON.stringify(results)) : Buffer.from(body, 'hex'),
  };
}

function leadingStatements(actions) {
  const index = actions.findIndex((action) => action.do !== 'sql');
  return index < 0 ? actions : actions.slice(0, index);
}

/**
 * Wraps the handler in inSteps() if its route has steps. The statements before the first step run
 * in front of inSteps(), as a middleware's would, because inside of it they would commit at once.
 */
export function withSteps(route, handler, scriptOf = (request) => request.headers.script) {
  if (!route.hasSteps) return handler;
  const inSteps = route.inSteps(handler);
  return async (request, ...others) => {
    const { actions } = JSON.parse(scriptOf(request));
    await runAll(leadingStatements(actions), { database: route.pool });
    return inSteps(request, ...others);
  };
}

/** @param {[string, string][]} pairs */
export function groupHeaders(pairs) {
  const headers = {};
  for (const [name, value] of pairs)
    headers[name] = name in headers ? [headers[name], value].flat() : value;
  return headers;
}
