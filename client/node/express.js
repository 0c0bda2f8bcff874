'use strict';
// Express, and NestJS on top of it.
const { AsyncResource } = require('node:async_hooks');
const { Exchange, isWrite } = require('./exchange.js');
const { HeldResponse, afterEnd } = require('./held.js');
const { isInside } = require('./transaction.js');

async function handle(context, request, response, next, handler) {
  const { url, baseUrl, params } = request;
  const framework = {
    run: (resolve, reject) => {
      request.url = url; // as they were before a router changed them
      request.baseUrl = baseUrl;
      request.params = params;
      const done = (error) => (!error || error === 'route' || error === 'router' ? resolve() : reject(error));
      handler(request, response, done)?.then?.(undefined, reject);
    },
    fail: next,
    pass: () => next(),
    skip: (known, resolve) => resolve(),
  };
  const exchange = new Exchange(context, request, framework);
  const isKeyed = await exchange.prepare();
  if (!isKeyed && !context.options.transactionWithoutKey) {
    afterEnd(response, (status) => exchange.endWithoutTransaction(status));
    return handler(request, response, next);
  }
  const held = new HeldResponse(response, isKeyed);
  const final = await exchange.respond(held);
  if (final) return held.send(final);
  held.release();
  return next();
}

/** Wraps a handler or a router of Express. */
const express = (context) => (handler) => (request, response, next) => {
  if (isInside() || !isWrite(request)) return handler(request, response, next);
  return handle(context, request, response, next, handler).catch(next);
};

/** Lets the subscriber of a result run where the handler was called. NestJS before version 10 does not. */
function bound(result) {
  if (typeof result?.subscribe === 'function') result.subscribe = AsyncResource.bind(result.subscribe, 'pg-idempotency', result);
  return result;
}

/** An interceptor for NestJS on Express. */
const nest = (context) => ({
  intercept(execution, handler) {
    const [request, response, next] = execution.getArgs();
    if (execution.getType() !== 'http' || isInside() || !isWrite(request)) return handler.handle();
    if (typeof response.on !== 'function') {
      throw new TypeError('pg-idempotency: this interceptor is for NestJS on Express. On Fastify, call app.register(fastify) with the plugin that idempotency() returns.');
    }
    return new Promise((resolve, reject) => {
      let isWaiting = true; // Nest waits for this promise
      const settle = (how, value) => {
        isWaiting = false;
        how(value);
      };
      const exchange = new Exchange(context, request, {
        // If the database loses the response that Nest has made, the whole route runs again.
        run: () => (isWaiting ? settle(resolve, bound(handler.handle())) : request.route.dispatch(request, response, next)),
        fail: (error) => (isWaiting ? settle(reject, error) : next(error)),
        skip: (known, done) => done(),
      });
      exchange.prepare().then(async (isKeyed) => {
        if (!isKeyed && !context.options.transactionWithoutKey) {
          afterEnd(response, (status) => exchange.endWithoutTransaction(status));
          return settle(resolve, handler.handle());
        }
        const held = new HeldResponse(response, isKeyed);
        const final = await exchange.respond(held);
        held.send(final);
        if (isWaiting) {
          // Nest goes on as if the handler had returned nothing, so that other interceptors can end their work.
          held.mute();
          settle(resolve, [undefined]);
        }
        return undefined;
      }).catch((error) => (isWaiting ? settle(reject, error) : next(error)));
    });
  },
});

module.exports = { express, nest };
