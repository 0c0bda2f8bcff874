'use strict';
// The adapter for Koa, a middleware that protects everything after it. Koa writes its response to
// Node's ServerResponse after all middleware has returned, so we hold it back there, as in Express.
const { isUtf8 } = require('node:buffer');
const { brotliDecompressSync, unzipSync } = require('node:zlib');
const { Exchange, isProtected, isWrite } = require('../exchange/exchange.js');
const { heldFor } = require('./express.js');
const { keepReadable } = require('../http/body.js');
const { BODY_MAX, afterEnd } = require('../http/held.js');
const { andThen } = require('../base/waiting.js');
const { withOriginalRequest } = require('./original_request.js');
const { setHeaders } = require('../http/headers.js');
const { WithoutLateHeaders } = require('../http/late_headers.js');
const { watchServerOf } = require('../exchange/unprotected_writes.js');
const { pin } = require('../http/overrides.js');

/** @typedef {import('../http/messages.js').Response} Response */
/**
 * @typedef {object} Chain
 * @property {() => Promise<unknown>} next runs later middleware
 * @property {(value: unknown) => void} resolve lets earlier middleware go on
 * @property {(error: unknown) => void} reject
 */

const FAILED_ON_OUR_BODY =
  'has earlier middleware that failed on a replay or a refusal, so headers may be missing. ' +
  "In such a request ctx.body is the finished body, and not the handler's value. Put middleware " +
  'that transforms ctx.body after this package.';

const DECODERS = new Map([
  ['br', brotliDecompressSync],
  ['deflate', unzipSync],
  ['gzip', unzipSync],
]);

/**
 * Builds a stand-in for the request from Koa's context, with the members that Exchange reads from a
 * request of Express.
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
    idempotencyOriginal: [ctx],
    // This is a getter because a body parser may run after us, and Exchange then warns of that.
    get body() {
      return ctx.request.body;
    },
    // This is a getter because @koa/router sets routerPath only when it has found the route.
    get route() {
      return { path: ctx.routerPath };
    },
  };
}

/**
 * Destroys the response if the stream in ctx.body fails after its first chunk. Koa 2 would leave
 * the response open, and so the key would never be closed.
 * @param {any} ctx
 */
function breakWithBody({ body, res }) {
  if (typeof body?.pipe !== 'function') return;
  body.once?.('error', (/** @type {Error} */ error) => {
    if (res.headersSent && !res.writableEnded) res.destroy(error);
  });
}

/**
 * Guesses from the stored bytes which value ctx.body had before Koa serialized it and a middleware
 * compressed it.
 * @param {any} response of Koa, which has the headers of these bytes
 * @param {Buffer} stored
 * @returns {unknown}
 */
function likelyBodyOf(response, stored) {
  const decode = DECODERS.get(response.get('Content-Encoding'));
  try {
    const bytes = decode?.(stored, { maxOutputLength: BODY_MAX }) ?? stored;
    if (!isUtf8(bytes) || response.type === 'application/octet-stream') return bytes;
    const wasJson = response.get('Idempotent-Replay') && /[/+]json$/.test(response.type);
    const value = wasJson && JSON.parse(String(bytes));
    return value && typeof value === 'object' ? value : String(bytes);
  } catch {
    return stored; // the headers do not describe these bytes
  }
}

/**
 * Puts a replay or a refusal into Koa's context, so that earlier middleware can compute a header
 * from it, such as a signature. A stored body has already passed through that middleware, so
 * ctx.body ignores assignments: if one middleware wraps the body again, the next one still sees
 * what the client will get.
 * @param {any} ctx
 * @param {Response} ours
 */
function putIntoContext(ctx, { status, headers, body }) {
  const others = Object.entries(headers).filter(([name]) => name !== 'Set-Cookie');
  ctx.status = status;
  setHeaders(ctx.res, Object.fromEntries(others));
  if (body?.length) pin(ctx.response, { body: likelyBodyOf(ctx.response, Buffer.from(body)) });
}

/**
 * Runs the later middleware in the exchange, and then lets the earlier middleware continue.
 * Resolves after Koa has ended the response.
 * @param {Exchange} exchange
 * @param {any} ctx
 * @param {Chain} chain
 */
async function handle(exchange, ctx, { next, resolve, reject }) {
  const held = new WithoutLateHeaders(heldFor(exchange, ctx.res), ctx.res);
  let hasResumed = false;
  let showsOurBody = false;

  /** @param {unknown} [value] */
  const resume = (value) => {
    if (hasResumed) return;
    hasResumed = true;
    held.endHandler();
    breakWithBody(ctx);
    resolve(value);
  };

  /** @param {unknown} error of later middleware, or of the commit that follows the response */
  const fail = (error) => {
    held.endHandler(error);
    if (hasResumed) ctx.onerror(error);
    else reject(error);
    hasResumed = true;
  };

  /** @type {import('../exchange/handler.js').Adapter} */
  const adapter = {
    held,
    run(_, onError) {
      // With own commits, an error after the response goes straight to Koa, as without a key.
      const isOver = () => exchange.hasOwnCommits && ctx.res.writableEnded;
      next().then(resume, (error) => (isOver() ? fail(error) : onError(error)));
    },
    fail,
    skip(ours, done) {
      if (hasResumed || held.hasEnded) return done();
      // Earlier middleware has to continue even if the handler is skipped, because it logs, renews
      // sessions, and removes temporary files.
      putIntoContext(ctx, ours);
      showsOurBody = true;
      return resume();
    },
  };
  try {
    const final = /** @type {Response} */ (await exchange.respond(adapter));
    if (showsOurBody && ctx.status === 500 && final.status !== 500)
      exchange.warn(FAILED_ON_OUR_BODY);
    held.send(final);
  } catch (error) {
    fail(error);
  }
  if (hasResumed) return;
  ctx.respond = false; // a timeout has responded, or the handler has written to ctx.res
  resume();
}

/**
 * @param {import('../exchange/exchange.js').Shared} shared
 * @returns {(ctx: any, next: () => Promise<unknown>) => Promise<unknown>}
 */
function koaMiddleware(shared) {
  const own = withOriginalRequest(shared);
  return (ctx, runRest) => {
    watchServerOf(shared, ctx.req);
    if (isProtected() || !isWrite(ctx)) return runRest();
    const whileReadable = keepReadable(ctx.req);
    const next = () => whileReadable(runRest);
    const request = standInFor(ctx);
    return andThen(Exchange.begin(own, request), (exchange) => {
      ctx.idempotency = request.idempotency;
      if (exchange.isLeftAlone) {
        afterEnd(ctx.res, (status) => exchange.endWithoutTransaction(status));
        return exchange.inScope(next);
      }
      return new Promise((resolve, reject) => {
        handle(exchange, ctx, { next, resolve, reject }).catch(reject);
      });
    });
  };
}

module.exports = { koaMiddleware };
