'use strict';
// An interceptor for NestJS on Express.
const { AsyncResource } = require('node:async_hooks');
const { finished } = require('node:stream/promises');
const { Exchange, isProtected, isWrite } = require('../exchange/exchange.js');
const { HeldResponse, afterEnd, mute } = require('../http/held.js');
const { watchServerOf } = require('../exchange/unprotected_writes.js');
const { isInTimer, isTimeoutResult } = require('../http/timeouts.js');
const { heldFor } = require('./express.js');
const { warn } = require('../base/log.js');
const { Unavailable, decide, sqlstateOf } = require('../base/retry.js');

/** @typedef {import('../exchange/exchange.js').Shared} Shared */
/** @typedef {import('../http/messages.js').NodeResponse} NodeResponse */
/** @typedef {import('../http/messages.js').Request} Request */
/** @typedef {[Request, NodeResponse, (error?: unknown) => void]} Arguments of a controller */

const MUTATION =
  'mutations are not protected, because the interceptor serves only controllers. Write ' +
  "app.use('/graphql', middleware), as the README shows.";

/**
 * Makes the subscription to a handler's Observable run in the current asynchronous context, which
 * has the request's transaction. NestJS does so itself only from version 10 on.
 * @param {any} result
 * @param {(error: unknown) => void} onError called if the handler throws, but not for a timeout
 */
function bound(result, onError) {
  if (typeof result?.subscribe !== 'function') return result;
  const subscribe = AsyncResource.bind(result.subscribe, 'pg-idempotency', result);
  result.subscribe = (/** @type {any} */ subscriber) => {
    const { error } = subscriber;
    subscriber.error = (/** @type {unknown} */ thrown) => {
      if (!isInTimer() && !isTimeoutResult(thrown)) onError(thrown);
      error.call(subscriber, thrown);
    };
    return subscribe(subscriber);
  };
  return result;
}

/** The result of intercept(), which Nest waits for. */
class Interception {
  isPending = true;

  /**
   * @param {(result: unknown) => void} resolve
   * @param {(error: unknown) => void} reject
   * @param {(error: unknown) => void} next takes the errors that come later
   */
  constructor(resolve, reject, next) {
    this.resolve = (/** @type {unknown} */ result) => {
      this.isPending = false;
      resolve(result);
    };
    this.fail = (/** @type {unknown} */ error) => {
      const report = this.isPending ? reject : next;
      this.isPending = false;
      report(error);
    };
  }
}

/**
 * @param {Shared} shared
 * @param {{ args: Arguments, handler: { handle(): unknown }, interception: Interception }} call
 */
async function handle(shared, { args: [request, response], handler, interception }) {
  const exchange = await Exchange.begin(shared, request);
  if (exchange.isLeftAlone) {
    afterEnd(response, (status) => exchange.endWithoutTransaction(status));
    interception.resolve(exchange.inScope(() => bound(handler.handle(), () => {})));
    return;
  }
  const held = heldFor(exchange, response);
  /** @type {unknown} */
  let outage;
  const onError = (/** @type {unknown} */ error) => {
    if (held instanceof HeldResponse) held.expectErrorOfHandler();
    const isOutage = error instanceof Unavailable || decide(sqlstateOf(error)) === 'unavailable';
    if (isOutage) outage = error;
  };
  const final = await exchange.respond({
    held,
    outage: () => outage,
    run: () => interception.resolve(bound(handler.handle(), onError)),
    fail: interception.fail,
    skip: (ours, done) => done(),
  });
  if (final !== 'passed') held.send(final);
  if (!interception.isPending) return;
  // Earlier middleware can delay the response for its commit, and must not find it muted.
  if (!response.headersSent) await finished(/** @type {any} */ (response)).catch(() => {});
  // Nest goes on as if the handler had returned nothing, so other interceptors can end their work.
  mute(response);
  interception.resolve([undefined]);
}

/**
 * Warns of an unprotected GraphQL mutation. A resolver has no HTTP response of its own, so the
 * interceptor cannot protect it, and the application needs the middleware.
 * @param {Shared} shared
 * @param {any[]} args of the resolver
 */
async function warnOfMutation(shared, [, , context, info]) {
  if (info?.operation?.operation !== 'mutation' || isProtected()) return;
  const request = context?.req;
  const isServed =
    request?.idempotency || (request?.originalUrl && (await shared.rulesFor(request)).exclude);
  if (!isServed) warn('GraphQL', MUTATION);
}

/** @param {Shared} shared */
const nestInterceptor = (shared) => ({
  /**
   * @param {any} execution
   * @param {any} handler
   */
  intercept(execution, handler) {
    const args = execution.getArgs();
    const [request, response, next] = args;
    if (execution.getType() === 'graphql') warnOfMutation(shared, args).catch(console.error);
    if (execution.getType() === 'http') watchServerOf(shared, request);
    if (execution.getType() !== 'http' || isProtected() || !isWrite(request))
      return handler.handle();
    if (typeof response.on !== 'function') {
      throw new TypeError(
        'pg-idempotency: this interceptor is for NestJS on Express. On Fastify, call ' +
          'app.register(fastify) with the plugin that idempotency() returns.',
      );
    }
    return new Promise((resolve, reject) => {
      const interception = new Interception(resolve, reject, next);
      handle(shared, { args, handler, interception }).catch(interception.fail);
    });
  },
});

module.exports = { nestInterceptor };
