'use strict';
// The functions of this package. See README.md and index.d.ts.
const { ruleFinder } = require('./exchange/route.js');
const { Turns } = require('./exchange/turns.js');
const { expressMiddleware, expressWrapper, routesWrapper } = require('./express.js');
const { fastifyPlugin } = require('./fastify.js');
const { pathOf } = require('./fingerprint.js');
const { formPages, idempotencyField } = require('./http/form.js');
const { install } = require('./install.js');
const { printable, warn } = require('./log.js');
const { nestInterceptor } = require('./nest.js');
const {
  connectKnex,
  connectPrisma,
  connectSequelize,
  mikroOrmOptions,
  typeOrmOptions,
} = require('./orms.js');
const { stepsWrapper } = require('./steps.js');
const { Store } = require('./store.js');
const { toolWrapper } = require('./tool.js');
const { ambient, checkPool, databaseOf, poolsWithMemory } = require('./transaction/pool.js');
const { webWrapper } = require('./web.js');

const UNCHOSEN_DEFAULT =
  'opens a transaction for requests without a key too, and an error response rolls it back. That ' +
  'also undoes a count of failed logins. Set the option transactionWithoutKey to false, or to ' +
  'true if you want this.';

/** @type {Omit<import('./exchange.js').Options, 'principal' | 'header' | 'guest' | 'tenant'>} */
const defaults = {
  action({ method, originalUrl, url, routeOptions }) {
    return `${method} ${routeOptions?.url ?? pathOf(originalUrl ?? new URL(url).pathname)}`;
  },
  correlationId({ headers }) {
    return typeof headers.get === 'function'
      ? headers.get('correlation-id')
      : headers['correlation-id'];
  },
  createPrincipals: true,
  keyRequired: false,
  location: () => undefined,
  onEvent({ event, action, error }) {
    if (event === 'failed') console.error('%s:', printable(action), error);
  },
  run: ({ _meta, sessionId }) => _meta?.run ?? sessionId,
  transactionWithoutKey: true,
};

/**
 * @param {import('./index.js').Options} given
 * @returns {import('./exchange.js').Options}
 */
function optionsOf(given) {
  const {
    header = 'Idempotency-Key',
    guest = () => undefined,
    tenant = () => undefined,
  } = given ?? {};
  if (typeof header !== 'string' || !/^[\w!#$%&'*+.^`|~-]+$/.test(header))
    throw new TypeError(
      "pg-idempotency: the option header has to be a name, such as 'Request-Id'.",
    );
  for (const [name, value] of Object.entries({ guest, tenant })) {
    if (typeof value !== 'function')
      throw new TypeError(
        `pg-idempotency: the option ${name} has to be a function of the request.`,
      );
  }
  return { ...defaults, ...given, header: header.toLowerCase(), guest, tenant };
}

/**
 * @param {import('pg').Pool} pool
 * @param {import('./index.js').Options} given
 */
function idempotency(pool, given) {
  checkPool(pool);
  const ownRulesFor = ruleFinder(given?.routes ?? {});
  /** @type {import('./exchange/route.js').RuleFinder} */
  const rulesFor = (request) => ({
    singleAttempt: poolsWithMemory.has(pool),
    ...ownRulesFor(request),
  });
  /** @type {import('./exchange.js').Shared} */
  const shared = {
    options: optionsOf(given),
    rulesFor,
    database: databaseOf(pool, given?.isolationLevel),
    store: new Store(),
    turns: new Turns(),
  };
  if (!Object.hasOwn(given ?? {}, 'transactionWithoutKey')) warn('idempotency()', UNCHOSEN_DEFAULT);
  const idempotent = expressWrapper(shared);
  const keyedForSteps = webWrapper({
    ...shared,
    rulesFor: (request) => ({ ...rulesFor(request), keyRequired: true }),
  });
  return {
    pool: ambient(pool),
    idempotent,
    middleware: expressMiddleware(shared),
    idempotentRoutes: routesWrapper(idempotent),
    keyed: webWrapper(shared),
    inSteps: stepsWrapper(idempotent, keyedForSteps),
    idempotentTool: toolWrapper(shared),
    fastify: fastifyPlugin(shared),
    interceptor: nestInterceptor(shared),
  };
}

module.exports = {
  connectKnex,
  connectPrisma,
  connectSequelize,
  formPages,
  idempotency,
  idempotencyField,
  install,
  mikroOrmOptions,
  typeOrmOptions,
};
