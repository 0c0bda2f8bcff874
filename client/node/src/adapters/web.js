'use strict';
// The adapter for handlers that take a Request and return a Response, as in Next.js, Hono, Remix
// and SvelteKit.
const { Readable } = require('node:stream');
const { Exchange, isProtected, isWrite, rulesOf } = require('../exchange/exchange.js');
const { connectionOf, hideHangUp, whenAborted } = require('../http/hang_up.js');
const { BODY_MAX, STREAM_PATIENCE } = require('../http/held.js');
const { isTimeoutResult } = require('../http/timeouts.js');
const { recordStream } = require('../http/recorded.js');
const { RequestBody, likeExpress, requestOf } = require('../http/web_request.js');
const { withOriginalRequest } = require('./original_request.js');
const { remainingRoutes, replaceResponse } = require('./hono.js');
const { watchServerOf } = require('../exchange/unprotected_writes.js');
const { nameOf, pageOf, patternWith } = require('../base/route_name.js');
const { isResponse, statusOf, successOf } = require('./thrown_response.js');
const { printable, warn } = require('../base/log.js');
const { current } = require('../transaction/transaction.js');

/** @typedef {import('../exchange/exchange.js').Shared} Shared */
/** @typedef {import('../http/messages.js').Response} Given */
/** @typedef {import('../exchange/steps.js').AnyHandler} AnyHandler */

const FORM_WAS_READ =
  'got a form that was read before keyed(), so a key in its hidden field has no effect. ' +
  'Let the earlier code read request.clone() instead.';

/**
 * Reads the whole body of a response. Returns undefined for server-sent events, and for a body that
 * exceeds BODY_MAX or does not end within STREAM_PATIENCE.
 * @param {Response} response
 */
async function collected({ body, headers }) {
  if (!body) return Buffer.alloc(0);
  const reader = body.getReader();
  const chunks = [];
  let size = 0;
  let isCancelled = false;
  const cancel = () => {
    isCancelled = true;
    reader.cancel().catch(() => {});
  };
  const timer = setTimeout(cancel, STREAM_PATIENCE);
  if (headers.get('content-type')?.includes('event-stream')) cancel();
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      chunks.push(Buffer.from(part.value)); // the source may fill its buffer again
      size += part.value.length;
      if (size > BODY_MAX) cancel();
    }
  } finally {
    clearTimeout(timer);
  }
  return isCancelled ? undefined : Buffer.concat(chunks);
}

/**
 * Throws unless a handler has returned a Response.
 * @param {unknown} response
 * @param {() => string} action
 */
function checked(response, action) {
  if (isResponse(response)) return response;
  throw new TypeError(
    `pg-idempotency: ${action()} returned no Response. For form actions, put keyed() into ` +
      'the hook handle of SvelteKit or a middleware of React Router, as the README shows.',
  );
}

/** @param {Response} response */
function headersOf(response) {
  /** @type {Given['headers']} */
  const headers = Object.fromEntries(response.headers);
  // Only this header can occur several times.
  const cookies = [...response.headers].filter(([name]) => name === 'set-cookie');
  if (cookies.length > 0) headers['set-cookie'] = cookies.map(([, value]) => value);
  return headers;
}

/**
 * Converts the Response of a handler that runs in one transaction to the plain object that Exchange
 * works with. Throws for a stream that cannot be stored.
 * @param {Response} response
 * @param {() => string} action
 * @returns {Promise<Given>}
 */
async function givenBy(response, action) {
  const { status } = response;
  const headers = headersOf(response);
  const body = await collected(response);
  if (body) return { status, headers, body };
  current.getStore()?.interrupt();
  throw new Error(
    `pg-idempotency: ${action()} responds with a stream, and retries could not get it. ` +
      'Give its route the rule atomic: false.',
  );
}

/**
 * @param {Given} final
 * @param {Response | undefined} own the handler's Response, if any
 */
function responseOf(final, own) {
  const headers = new Headers(final.isOurs ? {} : own?.headers);
  for (const [name, values] of Object.entries(final.headers)) {
    headers.delete(name);
    for (const value of [values].flat()) headers.append(name, value);
  }
  const init = { status: final.status, statusText: final.isOurs ? '' : own?.statusText, headers };
  const content = /** @type {string | Buffer<ArrayBuffer> | undefined} */ (final.body);
  const body = content?.length ? content : null;
  if (body && headers.has('Transfer-Encoding')) {
    // Return a stream, because for plain bytes the HTTP server would add Content-Length, and
    // clients refuse a response that has both that header and Transfer-Encoding.
    headers.delete('Content-Length');
    return new Response(new Blob([body]).stream(), init);
  }
  return new Response(body, init);
}

/**
 * Calls a handler as if this package was not there, and then the handler's onCommit() hooks.
 * @param {Exchange} exchange
 * @param {() => Promise<unknown>} call
 * @param {unknown} first the first argument of the handler
 */
async function withoutTransaction(exchange, call, first) {
  try {
    const response = await exchange.inScope(call);
    exchange.endWithoutTransaction(isResponse(response) ? response.status : 200);
    return response;
  } catch (error) {
    exchange.endWithoutTransaction(successOf(error, first).status);
    throw error;
  }
}

/**
 * Returns a placeholder for the response that the framework will make from an error. With own
 * commits the status matters, because a retry after a 429 runs even if the handler has written.
 * @param {unknown} error
 * @param {Exchange} exchange
 * @returns {Given}
 */
function standInFor(error, { hasOwnCommits }) {
  const status = statusOf(error);
  const isRefusal = hasOwnCommits && status >= 400 && status < 600;
  return isRefusal ? { status, headers: {}, isIncomplete: true } : { status: 500, headers: {} };
}

/**
 * Runs the handler in its exchange, and returns the final Response. If the handler throws, the
 * error is thrown to the framework only after the exchange has ended, so the framework's error page
 * is never stored.
 * @param {Exchange} exchange
 * @param {() => Promise<{ own: Response, given: Given }>} run
 */
async function respond(exchange, run) {
  /** @type {Response | undefined} */
  let own;
  /** @type {{ error: unknown } | undefined} */
  let failure;
  /** @type {(given: Given) => void} */
  let settle;
  const final = await exchange.respond({
    held: {
      next: (start) => new Promise((resolve, reject) => start((settle = resolve), reject)),
      reset() {},
    },
    run(resolve, reject) {
      const transaction = current.getStore();
      run().then((result) => {
        own = result.own;
        if (isTimeoutResult(own)) transaction?.interrupt();
        resolve(result.given);
      }, reject);
    },
    fail(error) {
      failure = { error };
      settle(standInFor(error, exchange));
    },
    skip: (ours, done) => done(),
  });
  if (final === 'passed' || (failure && !final.isOurs)) throw failure?.error;
  return responseOf(final, own);
}

/**
 * Runs a handler with own commits. If its body is a slow stream, the promise resolves early, so
 * that the client gets the stream while recordStream() is still recording it.
 * @param {Exchange} exchange
 * @param {() => Promise<Response>} run
 * @param {AbortSignal} hangUp fires when the client has gone
 * @returns {Promise<Response>}
 */
function withOwnCommits(exchange, run, hangUp) {
  return new Promise((resolve, reject) => {
    const record = async () => {
      const own = await run();
      const { status, statusText } = own;
      const headers = headersOf(own);
      if (!own.body) return { own, given: { status, headers } };
      const source = Readable.fromWeb(own.body);
      const content = await recordStream(source, headers['content-type'], (stream) => {
        // Destroy the stream ourselves after a hang-up. If the client left before the response
        // began, the framework never cancels the stream.
        whenAborted(hangUp, () => stream.destroy());
        const body = Readable.toWeb(stream);
        resolve(new Response(body, { status, statusText, headers: own.headers }));
      });
      return { own, given: { status, headers, ...content } };
    };
    respond(exchange, record).then(resolve, reject);
  });
}

/**
 * Hides a client's hang-up from a handler of Hono on Node, which can reach the socket through
 * c.env. Returns the function that stops hiding it, or undefined if there is no socket.
 * @param {import('../http/messages.js').Request} seen
 * @param {any} first the first argument of the handler
 */
function hideOnNode(seen, first) {
  const response = first.env?.outgoing;
  if (!response?.req?.socket) return undefined;
  // We keep request.signal from firing when the client disconnects, so that the handler finishes.
  // Our own whenGone() still has to notice the disconnect, so it watches the socket instead.
  seen.socket = connectionOf(response.req);
  return hideHangUp(response);
}

/**
 * Returns the route of a request in the shape of Express's req.route, such as
 * { path: '/orders/:id' }.
 * @param {Request} request
 * @param {any[]} args of the handler
 */
async function routeOf(request, [first, second]) {
  const routes = remainingRoutes(first.req);
  if (routes) {
    // In Hono, middleware has the method ALL.
    return { path: routes.filter(({ method }) => method !== 'ALL').map(({ path }) => path) };
  }
  const parameters = await (first.params ?? second?.params);
  return {
    get path() {
      return patternWith(parameters, new URL(request.url).pathname);
    },
  };
}

/**
 * @param {Shared} shared the result of withOriginalRequest(). Callbacks such as principal() then
 *   get the real Request, not the imitation of an Express request that we build below.
 * @param {{ request: Request, body: RequestBody, args: any[], call: () => Promise<any> }} handler
 */
async function handle(shared, { request, body, args, call }) {
  const [first] = args;
  const route = await routeOf(request, args);
  /** @type {import('../http/messages.js').Request} */
  const seen = { ...likeExpress(request), route, idempotencyOriginal: [request, first] };
  const action = () => printable(nameOf(seen));
  const mayHaveField = body.isForm && !(await rulesOf(shared, seen)).exclude;
  if (mayHaveField && body.isGone) warn(action(), FORM_WAS_READ, pageOf(action(), seen));
  else if (mayHaveField) seen.body = await body.fields(request.headers.has(shared.options.header));

  const exchange = await Exchange.begin(shared, seen);
  request.idempotency = seen.idempotency;
  const { isKeyed } = exchange;
  // If earlier code has consumed the body, the failure to read it is the application's fault, and
  // is reported. Any other failure to read the body is the client's.
  const wasRead = body.isGone;
  if (isKeyed)
    seen.rawBody = await body.content().catch((error) => {
      throw wasRead ? exchange.logged(error) : error;
    });
  if (body.refusal) return responseOf(exchange.refuseBody(body.refusal), undefined);
  if (exchange.isLeftAlone) return withoutTransaction(exchange, call, first);
  const run = async () => checked(await call().catch((error) => successOf(error, first)), action);
  const showHangUp = hideOnNode(seen, first);
  try {
    if (exchange.hasOwnCommits) return await withOwnCommits(exchange, run, request.signal);
    return await respond(exchange, async () => {
      const own = await run();
      return { own, given: await givenBy(own, action) };
    });
  } finally {
    showHangUp?.();
  }
}

/**
 * Builds the function keyed().
 * @param {Shared} shared
 * @returns {(handler: AnyHandler) => AnyHandler}
 */
function webWrapper(shared) {
  // Option functions such as principal() get the real Request and the handler's first argument, not
  // our stand-in for the request.
  const own = withOriginalRequest(shared);

  return (handler) =>
    /** @this {unknown} */
    async function keyed(...args) {
      const [first] = args;
      const request = requestOf(first);
      if (!request) {
        throw new TypeError(
          'pg-idempotency: keyed() is for handlers that get a Request. In Express, ' +
            'use idempotent().',
        );
      }
      watchServerOf(shared, first.env?.incoming); // Hono on Node
      const call = async () => handler.apply(this, args);
      if (isProtected() || !isWrite(request)) return call();
      const body = new RequestBody(request, first.req, shared.bodyLimits);
      const response = await handle(own, { request, body, args, call }).finally(() => body.close());
      // In a middleware that has called next(), Hono would send c.res instead of the response that
      // we return. We have already consumed the body of c.res, so it has to be replaced.
      if (first.finalized && isResponse(response) && response !== first.res)
        replaceResponse(first, response);
      return response;
    };
}

module.exports = { webWrapper };
