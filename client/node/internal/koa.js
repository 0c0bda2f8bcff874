'use strict';
// Koa: protects all that follows a middleware. Koa writes its response to Node's ServerResponse
// after the last middleware has returned, so the wrapper for Express can hold it back there.
const { isProtected, isWrite } = require('../exchange.js');
const { expressWrapper } = require('../express.js');
const { withAskedArguments } = require('./asked.js');

/**
 * A request with the members that an exchange reads in one of Express.
 * @param {any} ctx
 * @returns {any}
 */
function standInFor(ctx) {
  const { method, originalUrl, headers, rawBody, file, files } = ctx.request;
  return {
    method,
    originalUrl,
    headers,
    rawBody,
    file,
    files,
    raw: ctx.req,
    asked: [ctx],
    // A parser that runs too late still sets it, and the exchange warns of that.
    get body() {
      return ctx.request.body;
    },
  };
}

/**
 * @param {import('../exchange.js').Shared} shared whose rules allow a single attempt
 * @returns {(ctx: any, next: () => Promise<unknown>) => Promise<unknown>}
 */
function koaMiddleware(shared) {
  const idempotent = expressWrapper(withAskedArguments(shared));
  return (ctx, next) => {
    if (isProtected() || !isWrite(ctx)) return next();
    return new Promise((resolve, reject) => {
      let hasResumed = false;

      /** @param {import('../http/messages.js').Request} request */
      const runRest = async ({ idempotency }) => {
        ctx.idempotency = idempotency;
        resolve(await next());
        hasResumed = true;
      };

      /** @param {unknown} error of later middleware, or of the commit that follows the response */
      const fail = (error) => {
        if (hasResumed) ctx.onerror(error);
        else reject(error);
        hasResumed = true;
      };

      // After a replay, earlier middleware has to go on: it logs, and removes temporary files.
      const afterResponse = () => {
        if (hasResumed) return;
        ctx.respond = false;
        resolve(undefined);
      };

      idempotent(runRest)(standInFor(ctx), ctx.res, fail).then(afterResponse);
    });
  };
}

module.exports = { koaMiddleware };
