'use strict';
// The functions of this package. See README.md and index.d.ts.
const { expressWrapper } = require('./express.js');
const { fastifyPlugin } = require('./fastify.js');
const { pathOf } = require('./fingerprint.js');
const { formPages, idempotencyField } = require('./form.js');
const { printable } = require('./log.js');
const { nestInterceptor } = require('./nest.js');
const { ambient, checkPool, databaseOf } = require('./pool.js');
const { stepsWrapper } = require('./steps.js');
const { Store } = require('./store.js');
const { toolWrapper } = require('./tool.js');
const { webWrapper } = require('./web.js');

/** @type {Omit<import('./exchange.js').Options, 'principal'>} */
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
 * @param {import('pg').Pool} pool
 * @param {import('./index.js').Options} given
 */
function idempotency(pool, given) {
  checkPool(pool);
  const options = { ...defaults, ...given };
  /** @type {import('./exchange.js').Shared} */
  const shared = {
    options,
    database: databaseOf(pool, options.isolationLevel),
    store: new Store(),
    running: new Map(),
  };
  const idempotent = expressWrapper(shared);
  const keyedForSteps = webWrapper({ ...shared, options: { ...options, keyRequired: true } });
  return {
    pool: ambient(pool),
    idempotent,
    keyed: webWrapper(shared),
    inSteps: stepsWrapper(idempotent, keyedForSteps),
    idempotentTool: toolWrapper(shared),
    fastify: fastifyPlugin(shared),
    interceptor: nestInterceptor(shared),
  };
}

module.exports = { formPages, idempotency, idempotencyField };
