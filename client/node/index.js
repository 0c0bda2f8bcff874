'use strict';
// The functions of this package. See README.md and index.d.ts.
const { pathOf } = require('./body.js');
const { express, nest } = require('./express.js');
const { fastify } = require('./fastify.js');
const { formPages, idempotencyField } = require('./form.js');
const { printable } = require('./log.js');
const { ambient, checkPool, lender } = require('./pool.js');
const { inSteps } = require('./steps.js');
const { tool } = require('./tool.js');
const { web } = require('./web.js');

const defaults = {
  action: ({ method, originalUrl, url, routeOptions }) => `${method} ${routeOptions?.url ?? pathOf(originalUrl ?? new URL(url).pathname)}`,
  correlationId: ({ headers }) => (typeof headers.get === 'function' ? headers.get('correlation-id') : headers['correlation-id']),
  createPrincipals: true,
  isolationLevel: undefined,
  keyRequired: false,
  location: () => undefined,
  onEvent: ({ event, action, error }) => {
    if (event === 'failed') console.error('%s:', printable(action), error);
  },
  run: ({ _meta, sessionId }) => _meta?.run ?? sessionId,
  transactionWithoutKey: true,
};

function idempotency(pool, options) {
  checkPool(pool);
  const context = { pool, take: lender(pool), running: new Map(), options: { ...defaults, ...options } };
  const idempotent = express(context);
  const stepsNeedKey = web({ ...context, options: { ...context.options, keyRequired: true } });
  return {
    pool: ambient(pool),
    idempotent,
    keyed: web(context),
    inSteps: inSteps(idempotent, stepsNeedKey),
    idempotentTool: tool(context),
    fastify: fastify(context),
    interceptor: nest(context),
  };
}

module.exports = { formPages, idempotency, idempotencyField };
