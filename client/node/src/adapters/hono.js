'use strict';
// The adapter for Hono, a middleware that protects everything after it. Hono keeps one response in
// its context, with the headers of all middleware. The headers of earlier middleware belong to a
// single request, so they are not stored, and a replay gets fresh ones.
const { isThrownSuccess } = require('../exchange/responses.js');
const { decide, sqlstateOf } = require('../base/retry.js');
const { current } = require('../transaction/transaction.js');
const { isTimeoutError } = require('../http/timeouts.js');

/** @typedef {[name: string, value: string][]} Pairs */
/** @typedef {import('../exchange/steps.js').AnyHandler} AnyHandler */

const NO_RESPONSE =
  'pg-idempotency: a handler of Hono has returned no Response. Return one, or await next().';

/** @type {(pairs: Pairs, pair: Pairs[number]) => boolean} */
const includes = (pairs, [name, value]) => pairs.some((one) => one[0] === name && one[1] === value);

/**
 * The routes and middleware that match a request, from the one that is running to the last.
 * @param {any} req c.req
 * @returns {{ method: string, path: string, basePath?: string }[] | undefined} nothing outside of
 *   Hono
 */
function remainingRoutes(req) {
  if (req?.routeIndex === undefined) return undefined;
  if (req.matchedRoutes) return req.matchedRoutes.slice(req.routeIndex); // Hono 4
  // Hono 5 keeps them behind a symbol that only its helper hono/route knows. We cannot import that
  // helper, because the application may have no Hono, or a copy of its own in a bundle.
  const members = Object.getOwnPropertySymbols(Object.getPrototypeOf(req)).map((key) => req[key]);
  /** @type {any[] | undefined} */
  const matches = members.find((member) => Array.isArray(member?.[0]))?.[0];
  return matches?.slice(req.routeIndex).map((match) => match[0][1]);
}

/**
 * Replaces the response in Hono's context. It clears c.res first, because Hono would otherwise
 * merge the old response's headers into the new response.
 * @param {any} context
 * @param {Response} response
 */
function replaceResponse(context, response) {
  context.res = undefined;
  context.res = response;
}

/**
 * @param {Response} response
 * @param {Pairs} earlier
 */
function withoutEarlier({ body, status, statusText, headers }, earlier) {
  // Keep Content-Type even if earlier middleware has set it, because it describes the body.
  const added = [...headers].filter(
    (pair) => pair[0] === 'content-type' || !includes(earlier, pair),
  );
  return new Response(body, { status, statusText, headers: added });
}

/**
 * Adds the headers of earlier middleware, unless the handler has set the same header. Cookies of
 * both are kept, with the handler's last, so that they take precedence in a browser.
 * @param {Headers} headers
 * @param {Pairs} earlier
 */
function addEarlier(headers, earlier) {
  const kept = earlier.filter(([name]) => name === 'set-cookie' || !headers.has(name));
  const cookies = [...headers].filter(([name]) => name === 'set-cookie');
  headers.delete('set-cookie');
  for (const [name, value] of [...kept, ...cookies]) headers.append(name, value);
}

/**
 * Throws if the response in Hono's context must not count as the handler's result. After an
 * exception, that response comes from the application's error handler, which Hono has already
 * called.
 * @param {any} context
 */
function checkResponse({ finalized, res, error }) {
  // If no handler has responded, c.res returns an empty 200, although Hono would send a 500.
  if (!finalized) throw new Error(NO_RESPONSE);
  if (!error || isThrownSuccess(error, res)) return;
  if (isTimeoutError(error)) current.getStore()?.interrupt();
  // Throw the error again if the error handler has made a status below 400 from it, which must not
  // commit, or if it is a temporary database error, which has to become a 503.
  if (res.status < 400 || decide(sqlstateOf(error)) !== 'fail') throw error;
}

/**
 * @param {(handler: AnyHandler) => AnyHandler} keyed
 * @returns {(context: any, next: () => Promise<void>) => Promise<void>}
 */
const honoMiddleware = (keyed) => async (context, next) => {
  /** @type {Pairs} */
  const earlier = [...context.newResponse(null).headers];
  let isLeftAlone = false;

  const runRest = async () => {
    isLeftAlone = !context.req.raw.idempotency?.attempt;
    await next();
    if (isLeftAlone) return context.res;
    checkResponse(context);
    return withoutEarlier(context.res, earlier);
  };

  try {
    const response = await keyed(runRest)(context);
    if (isLeftAlone) return;
    addEarlier(response.headers, earlier);
    replaceResponse(context, response);
  } catch (error) {
    // The response of the error handler must not get the cookies of work that was rolled back.
    if (!isLeftAlone) replaceResponse(context, new Response(null, { headers: earlier }));
    throw error;
  }
};

module.exports = { honoMiddleware, remainingRoutes, replaceResponse };
