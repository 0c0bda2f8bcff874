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
const { isLogged, printable } = require('./base/log.js');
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
const { Secrets } = require('./base/secrets.js');
const { stepsWrapper } = require('./exchange/steps.js');
const { Store } = require('./exchange/store.js');
const { toolWrapper } = require('./adapters/tool.js');
const { ambient, checkPool, databaseOf } = require('./transaction/pool.js');
const { Running, andThen } = require('./base/waiting.js');
const { webWrapper } = require('./adapters/web.js');

const KEY_FORMATS = ['uuidv7', 'uuid', 'text'];

const NO_TRANSACTION_WITHOUT_KEY =
  'pg-idempotency: the option transactionWithoutKey can only be false, because a request without ' +
  'a key is left alone. Remove the option. If a handler relies on a rollback or on SET LOCAL, ' +
  'let it begin a transaction of its own.';
const LEVEL_WITHOUT_MODE =
  'pg-idempotency: the option isolationLevel applies only in one transaction, so it needs the ' +
  'option atomic. Set that to true, or to false if only routes with the rule atomic: true need ' +
  'the level.';

/**
 * @type {Omit<import('./exchange/exchange.js').Options,
 *   'principal' | 'header' | 'guest' | 'tenant'>}
 */
const defaults = {
  action({ method, originalUrl, url, routeOptions }) {
    return `${method} ${routeOptions?.url ?? pathOf(originalUrl ?? new URL(url).pathname)}`;
  },
  atomic: false,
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
  if (given?.transactionWithoutKey) throw new TypeError(NO_TRANSACTION_WITHOUT_KEY);
  if (given?.isolationLevel && given.atomic === undefined) throw new TypeError(LEVEL_WITHOUT_MODE);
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
  const options = { ...defaults, ...given, atomic, header: header.toLowerCase(), guest, tenant };
  delete options.secret; // so that no dump of an object shows it
  return options;
}

/**
 * Builds the adapters for all frameworks, which both idempotency() and protect() return.
 * @param {import('pg').Pool} pool
 * @param {import('./index.js').Options} given
 */
function wrappersOf(pool, given) {
  const routes = given?.routes ?? {};
  /** @type {import('./exchange/exchange.js').Shared} */
  const shared = {
    options: optionsOf(given),
    bodyLimits: new BodyLimits(given?.maxBodyValues),
    rulesFor: typeof routes === 'function' ? ruleFunction(routes) : ruleFinder(routes),
    hasRuleFunction: typeof routes === 'function',
    advice: ADVICE.express,
    database: databaseOf(pool, given?.isolationLevel),
    shortTransactions: new ShortTransactions(pool),
    running: new Running(),
    secrets: new Secrets(given?.secret),
    store: new Store(),
    turns: new Turns(),
  };
  /**
   * Each step is one transaction, even if the option or a rule says atomic: false.
   * @type {import('./exchange/exchange.js').Shared}
   */
  const withSteps = {
    ...shared,
    rulesFor: (request, depth) =>
      andThen(shared.rulesFor(request, depth), (own) => ({
        ...own,
        atomic: true,
        keyRequired: true,
      })),
  };
  const inExpress = mounted(shared, depthInExpress);
  return {
    idempotent: expressWrapper(inExpress),
    middleware: expressMiddleware(inExpress),
    idempotentRoutes: routesWrapper(inExpress),
    keyed: webWrapper({ ...shared, advice: ADVICE.web }),
    inSteps: stepsWrapper(
      expressWrapper(mounted(withSteps, depthInExpress)),
      webWrapper({ ...withSteps, advice: ADVICE.web }),
    ),
    idempotentTool: toolWrapper(shared),
    fastify: fastifyPlugin({ ...shared, advice: ADVICE.fastify }),
    hono: honoMiddleware(webWrapper(mounted({ ...shared, advice: ADVICE.hono }, depthInHono))),
    koa: koaMiddleware(mounted({ ...shared, advice: ADVICE.koa }, depthInKoa)),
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
  const wrappers = wrappersOf(pool, given);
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
  if (others.length > 0 && given.atomic === true) {
    throw new TypeError(
      'pg-idempotency: one transaction cannot span several pools. Remove the option atomic.',
    );
  }
  const pool = adopt(first);
  others.forEach(adopt);
  const wrappers = wrappersOf(pool, given);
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
