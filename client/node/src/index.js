'use strict';
// The entry point of the package. README.md and index.d.ts describe what it exports.
const { adopt } = require('./adapters/adopt.js');
const { isToken, ruleFinder, ruleFunction } = require('./exchange/route.js');
const { Turns } = require('./exchange/turns.js');
const { expressMiddleware, expressWrapper, routesWrapper } = require('./adapters/express.js');
const { fastifyPlugin } = require('./adapters/fastify.js');
const { pathOf } = require('./fingerprint/fingerprint.js');
const { formPages, idempotencyField } = require('./http/form.js');
const { install } = require('./install.js');
const { BodyLimits } = require('./http/body_limits.js');
const { ADVICE } = require('./base/unprotected_writes_advice.js');
const { honoMiddleware } = require('./adapters/hono.js');
const { koaMiddleware } = require('./adapters/koa.js');
const { depthInExpress, depthInHono, depthInKoa, mounted } = require('./adapters/mounts.js');
const { isLogged, printable, warn } = require('./base/log.js');
const { nestInterceptor } = require('./adapters/nest.js');
const {
  connectKnex,
  connectPrisma,
  connectSequelize,
  mikroOrmOptions,
  typeOrmOptions,
} = require('./adapters/orms.js');
const { ShortTransactions } = require('./own_commits/short_transactions.js');
const { watchPool } = require('./own_commits/watch.js');
const { current } = require('./base/scope.js');
const { stepsWrapper } = require('./exchange/steps.js');
const { Store } = require('./exchange/store.js');
const { toolWrapper } = require('./adapters/tool.js');
const { ambient, checkPool, databaseOf, poolsWithMemory } = require('./transaction/pool.js');
const { Running, andThen } = require('./base/waiting.js');
const { webWrapper } = require('./adapters/web.js');

const KEY_FORMATS = ['uuidv7', 'uuid', 'text'];

const UNCHOSEN_MODE =
  'runs each handler in one transaction if its request has a key. In code that was not written ' +
  'for this, events leave before their rows, and an error response undoes a count of failed ' +
  'logins. Set the option atomic to false and give single routes the rule atomic: true, or set ' +
  'the option to true if you want this everywhere.';
const UNCHOSEN_WITHOUT_KEY =
  'opens a transaction for requests without a key too, so an error response undoes a count of ' +
  'failed logins. Set the option transactionWithoutKey to false, or to true if you want this.';

/**
 * @type {Omit<import('./exchange/exchange.js').Options,
 *   'principal' | 'header' | 'guest' | 'tenant'>}
 */
const defaults = {
  action({ method, originalUrl, url, routeOptions }) {
    return `${method} ${routeOptions?.url ?? pathOf(originalUrl ?? new URL(url).pathname)}`;
  },
  atomic: true,
  correlationId({ headers }) {
    return typeof headers.get === 'function'
      ? headers.get('correlation-id')
      : headers['correlation-id'];
  },
  createPrincipals: true,
  keyRequired: false,
  location: () => undefined,
  onEvent({ event, action, error }) {
    if (event === 'failed' && !isLogged(error)) console.error('%s:', printable(action), error);
  },
  run: ({ _meta, sessionId }) => _meta?.run ?? sessionId,
  transactionWithoutKey: true,
};

/**
 * @param {import('./index.js').Options} given
 * @returns {import('./exchange/exchange.js').Options}
 */
function optionsOf(given) {
  const {
    atomic = defaults.atomic,
    header = 'Idempotency-Key',
    guest = () => undefined,
    keyFormat,
    tenant = () => undefined,
  } = given ?? {};
  if (!isToken(header))
    throw new TypeError(
      "pg-idempotency: the option header has to be a name, such as 'Request-Id'.",
    );
  if (typeof atomic !== 'boolean')
    throw new TypeError('pg-idempotency: the option atomic has to be true or false.');
  if (keyFormat !== undefined && !KEY_FORMATS.includes(keyFormat))
    throw new TypeError(
      "pg-idempotency: the option keyFormat has to be 'uuidv7', 'uuid' or 'text'.",
    );
  for (const [name, value] of Object.entries({ guest, tenant })) {
    if (typeof value !== 'function')
      throw new TypeError(
        `pg-idempotency: the option ${name} has to be a function of the request.`,
      );
  }
  return { ...defaults, ...given, atomic, header: header.toLowerCase(), guest, tenant };
}

/**
 * Builds the adapters for all frameworks, which both idempotency() and protect() return.
 * @param {import('pg').Pool} pool
 * @param {import('./index.js').Options} given
 * @param {{ asksWithoutKey: boolean }} manner
 */
function wrappersOf(pool, given, { asksWithoutKey }) {
  const routes = given?.routes ?? {};
  const ownRulesFor = typeof routes === 'function' ? ruleFunction(routes) : ruleFinder(routes);
  /** @type {import('./exchange/exchange.js').Shared} */
  const shared = {
    options: optionsOf(given),
    bodyLimits: new BodyLimits(given?.maxBodyValues),
    rulesFor: (request, depth) =>
      andThen(ownRulesFor(request, depth), (own) => ({
        singleAttempt: poolsWithMemory.has(pool),
        ...own,
      })),
    hasRuleFunction: typeof routes === 'function',
    advice: ADVICE.express,
    asksWithoutKey,
    database: databaseOf(pool, given?.isolationLevel),
    shortTransactions: new ShortTransactions(pool),
    running: new Running(),
    store: new Store(),
    turns: new Turns(),
  };
  /** @type {(rules: import('./index.js').Rules) => import('./exchange/exchange.js').Shared} */
  const overriding = (rules) => ({
    ...shared,
    rulesFor: (request, depth) =>
      andThen(shared.rulesFor(request, depth), (own) => ({ ...own, ...rules })),
  });
  const once = overriding({ singleAttempt: true });
  const inExpress = mounted(shared, depthInExpress);
  return {
    idempotent: expressWrapper(inExpress),
    middleware: expressMiddleware(inExpress),
    idempotentRoutes: routesWrapper(inExpress),
    keyed: webWrapper({ ...shared, advice: ADVICE.web }),
    // Each step is one transaction, even if the option or a rule says atomic: false.
    inSteps: stepsWrapper(
      expressWrapper(mounted(overriding({ atomic: true }), depthInExpress)),
      webWrapper({ ...overriding({ atomic: true, keyRequired: true }), advice: ADVICE.web }),
    ),
    idempotentTool: toolWrapper(shared),
    fastify: fastifyPlugin({ ...shared, advice: ADVICE.fastify }),
    // In Hono and Koa, next() cannot run twice, so their handlers get a single attempt.
    hono: honoMiddleware(webWrapper(mounted({ ...once, advice: ADVICE.hono }, depthInHono))),
    koa: koaMiddleware(mounted({ ...once, advice: ADVICE.koa }, depthInKoa)),
    interceptor: nestInterceptor({ ...inExpress, advice: ADVICE.nest, hasGuards: true }),
    drain: () => shared.running.drain(),
  };
}

/**
 * @param {import('pg').Pool} pool
 * @param {import('./index.js').Options} given
 */
function idempotency(pool, given) {
  checkPool(pool);
  const wrappers = wrappersOf(pool, given, { asksWithoutKey: true });
  const hasChosen = Object.hasOwn(given ?? {}, 'transactionWithoutKey') || given?.atomic === false;
  if (given?.atomic === undefined) warn('idempotency()', UNCHOSEN_MODE);
  if (!hasChosen) warn('idempotency()', UNCHOSEN_WITHOUT_KEY);
  watchPool(pool);
  return { pool: ambient(pool), ...wrappers };
}

/**
 * @param {unknown} pools a pool or a Knex of the application, or an array of them
 * @param {import('./index.js').Options} given
 */
function protect(pools, given) {
  if (typeof given?.principal !== 'function') {
    throw new TypeError(
      'pg-idempotency: protect() needs the option principal, such as (req) => req.user?.id.',
    );
  }
  const [first, ...others] = [pools].flat();
  if (others.length > 0 && given.atomic !== false) {
    throw new TypeError(
      'pg-idempotency: one transaction cannot span several pools. Set the option atomic to false.',
    );
  }
  const pool = adopt(first);
  others.forEach(adopt);
  const { transactionWithoutKey = false } = given;
  const wrappers = wrappersOf(
    pool,
    { ...given, transactionWithoutKey },
    { asksWithoutKey: transactionWithoutKey },
  );
  if (given.atomic === undefined) warn('protect()', UNCHOSEN_MODE);
  return Object.assign(wrappers.middleware, wrappers);
}

module.exports = {
  connectKnex,
  connectPrisma,
  connectSequelize,
  current,
  formPages,
  idempotency,
  idempotencyField,
  install,
  mikroOrmOptions,
  protect,
  typeOrmOptions,
};
