'use strict';
// The adapter for Fastify. It wraps the handler of each route, and holds back the response to a
// write request in the onSend hook.
const { AsyncResource } = require('node:async_hooks');
const { Exchange, isProtected, isWrite } = require('../exchange/exchange.js');
const { afterEnd } = require('../http/held.js');
const { HeldReply, endOf } = require('./fastify_reply.js');
const { watchRequest, watchServer } = require('../exchange/unprotected_writes.js');
const { depthOf, mounted } = require('./mounts.js');
const { intercept } = require('../http/overrides.js');

/** @typedef {import('../exchange/exchange.js').Shared} Shared */
/** @typedef {import('../http/messages.js').FastifyReply} Reply */
/** @typedef {import('../http/messages.js').FastifyRequest} Request */
/** @typedef {import('./fastify_reply.js').Send} Send */
/** @typedef {(request: Request, reply: Reply, done: (error?: unknown) => void) => void} Hook */
/** @typedef {(this: unknown, request: Request, reply: Reply) => unknown} RouteHandler */
/**
 * @typedef {object} Call one request to a route
 * @property {Reply} reply
 * @property {() => any} handler
 * @property {(error: unknown) => void} reject rejects the promise that Fastify has got from us
 */

/** @type {WeakMap<Reply, HeldReply>} */
const heldReplies = new WeakMap();
/**
 * The asynchronous context of each request at its first failure. onError() restores that context
 * for the application's error handler.
 * @type {WeakMap<Reply, AsyncResource>}
 */
const failures = new WeakMap();

/**
 * Returns what the handler returns, so that Fastify treats it as it would without us.
 * @param {Exchange} exchange
 * @param {Reply} reply
 * @param {() => unknown} handler
 */
function leaveAlone(exchange, reply, handler) {
  afterEnd(reply.raw, (status) => exchange.endWithoutTransaction(status));
  intercept(reply, 'send', (send) => exchange.inScope(send)); // for current() in Fastify's hooks
  return exchange.inScope(handler);
}

/**
 * Passes an error to the application's error handler.
 * @param {Call} call
 * @param {any} error
 */
function fail({ reply, reject }, error) {
  if (reply.sent) {
    // After reply.hijack(), reply.sent is true and Fastify sends nothing, so we send the 500.
    reply.log.error({ err: error });
    reply.raw.writeHead(500).end();
  } else if (failures.has(reply)) {
    // This is the second failure: the handler threw a redirect, and then the commit failed. The
    // promise that Fastify got from us has already rejected, so only reply.send() is left.
    reply.send(error instanceof Error ? error : Object.assign(new Error(String(error)), error));
  } else {
    // Reject the promise that Fastify got from us, as a failing handler does. With reply.send(),
    // Fastify's tracing would miss the failure, and a thrown string or plain object would go to the
    // client as a success.
    failures.set(reply, new AsyncResource('pg-idempotency'));
    reject(error);
  }
}

/**
 * Runs the handler, and sends its result as Fastify would. Resolves with undefined, unless the
 * result came after Fastify's handlerTimeout. Then it resolves with that unsent result.
 * @param {Call} call
 * @param {HeldReply} held
 */
async function run({ reply, handler }, held) {
  const result = handler();
  const isPromise = typeof result?.then === 'function';
  const payload = isPromise ? await result : result;
  if (reply.sent && !held.hasPayload) return undefined; // the handler has taken over reply.raw
  // After handlerTimeout, the error handler may still be making its response. Sending the handler's
  // late result now would overtake that response, so leave the result to Fastify.
  if (isPromise && reply.request.signal?.reason?.code === 'FST_ERR_HANDLER_TIMEOUT') return payload;
  // A handler that returns no promise replies in a callback.
  const owesReply = isPromise && !held.hasPayload && !held.hasRawHead;
  if (payload !== undefined || owesReply) reply.send(payload);
  return undefined;
}

/**
 * Runs the handler in its exchange, and sends the final response. If the handler returns or throws
 * something too late for that response, the promise settles with it, so that Fastify discards and
 * logs it as usual.
 * @param {Exchange} exchange
 * @param {Call} call
 */
async function respond(exchange, call) {
  const { reply } = call;
  const held = new HeldReply(reply, exchange);
  /** @type {Promise<unknown> | undefined} */
  let lateResult;
  heldReplies.set(reply, held);
  const final = await exchange.respond({
    held,
    run(resolve, reject) {
      lateResult = run(call, held).catch((error) => {
        reject(error);
        if (held.hasPayload || reply.raw.writableEnded) throw error;
      });
      lateResult.catch(() => {}); // nobody awaits it yet
    },
    fail: (error) => fail(call, error),
    skip: (ours) => held.begin(ours),
  });
  heldReplies.delete(reply);
  if (final !== 'passed') held.send(final);
  await endOf(reply);
  return lateResult;
}

/**
 * Handles a request once its exchange has begun. Resolves with any result of the handler that
 * Fastify still has to send.
 * @param {Exchange | Promise<Exchange>} beginning
 * @param {Call} call
 */
async function handle(beginning, call) {
  const exchange = await beginning;
  // A timeout may have responded while we waited for principal() or another option function.
  if (call.reply.sent) return undefined;
  if (!exchange.isLeftAlone) return respond(exchange, call);
  const result = leaveAlone(exchange, call.reply, call.handler);
  return result === undefined ? endOf(call.reply) : result;
}

/**
 * @param {Shared} shared
 * @param {RouteHandler} original
 * @returns {RouteHandler}
 */
function wrap(shared, original) {
  return function keyed(request, reply) {
    const handler = () => original.call(this, request, reply);
    if (isProtected() || !isWrite(request)) return handler();
    const exchange = Exchange.begin(shared, request);
    if (exchange instanceof Exchange && exchange.isLeftAlone)
      return leaveAlone(exchange, reply, handler);
    return new Promise((resolve, reject) => {
      handle(exchange, { reply, handler, reject }).then(resolve, reject);
    });
  };
}

/**
 * Runs Fastify's error handler in the asynchronous context of the failed request, so that we treat
 * its database writes like those of the route. Without this hook, Fastify would call the error
 * handler outside of that context.
 * @type {(request: Request, reply: Reply, error: unknown, done: () => void) => void}
 */
function onError(request, reply, error, done) {
  const context = failures.get(reply);
  if (context) context.runInAsyncScope(done);
  else done();
}

/**
 * Notes the headers that earlier preSerialization hooks have set, so that they are stored with the
 * response. Those hooks do not run for a replay, whose body is already serialized.
 * @type {(request: Request, reply: Reply, payload: unknown, done: Send) => void}
 */
function preSerialization(request, reply, payload, done) {
  heldReplies.get(reply)?.noteHeaders();
  done(null, payload);
}

/** @type {(request: Request, reply: Reply, payload: unknown, send: Send) => void} */
function onSend(request, reply, payload, send) {
  const held = heldReplies.get(reply);
  if (held) held.give(payload, send);
  else send(null, payload);
}

/** @param {Shared} unmounted */
function fastifyPlugin(unmounted) {
  const plugin = async (/** @type {any} */ instance) => {
    const depth = depthOf(instance.prefix);
    const shared = mounted(unmounted, () => depth);
    /** @type {Set<string>} The method and the URL of each route whose handler is wrapped. */
    const wrapped = new Set();
    /** @type {Hook} */
    const onRequest = (request, reply, done) => {
      const watched = watchRequest(shared, request, reply.raw);
      if (watched)
        watched.isWrappedInFastify ||= wrapped.has(`${request.method} ${request.routeOptions.url}`);
      done();
    };
    // Also warn of unprotected writes to routes outside of the plugin's scope.
    watchServer(shared, instance.server);
    instance.decorateRequest('idempotency', null);
    instance.addHook('onRequest', onRequest);
    instance.addHook('onError', onError);
    instance.addHook('onSend', onSend);
    instance.addHook('onRoute', (/** @type {any} */ route) => {
      route.handler = wrap(shared, route.handler);
      for (const method of [route.method].flat()) wrapped.add(`${method} ${route.url}`);
      route.preSerialization = [route.preSerialization ?? [], preSerialization].flat();
    });
  };
  return Object.assign(plugin, {
    [Symbol.for('skip-override')]: true,
    [Symbol.for('fastify.display-name')]: 'pg-idempotency',
  });
}

module.exports = { fastifyPlugin };
