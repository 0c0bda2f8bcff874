'use strict';
// Fastify: the handler of each route that writes runs in a transaction, and the hook onSend holds back its response.
const { Exchange, isWrite } = require('./exchange.js');
const { BODY_MAX, HeldResponse, addedHeaders, afterEnd, STREAMED } = require('./held.js');
const { warn } = require('./log.js');
const { isInside, isStale } = require('./transaction.js');

/** A stream that ends can be stored. */
async function collected(stream) {
  const chunks = [];
  let size = 0;
  for await (const chunk of stream) {
    chunks.push(Buffer.from(chunk));
    size += chunk.length;
    if (size > BODY_MAX) throw new Error(STREAMED); // this also destroys the stream
  }
  return Buffer.concat(chunks);
}

class HeldReply {
  #reply;
  #isKeyed;
  #before;
  #settle;
  #send;
  #raw;
  #isRaw = false; // the handler responds without Fastify
  isGiven = false;

  constructor(reply, isKeyed) {
    this.#reply = reply;
    this.#isKeyed = isKeyed;
    this.#before = { statusCode: reply.statusCode, headers: reply.getHeaders() };
    this.#raw = new HeldResponse(reply.raw, isKeyed);
  }

  next(start) {
    if (this.isGiven) this.reset();
    return new Promise((resolve, reject) => {
      this.#settle = { resolve, reject };
      this.#raw.next(() => {}).then((given) => {
        this.#isRaw = this.isGiven = true;
        resolve(given);
      }, reject);
      start(resolve, reject);
    });
  }

  reset() {
    this.isGiven = this.#isRaw = false;
    for (const name of Object.keys(this.#reply.getHeaders())) this.#reply.removeHeader(name);
    this.#reply.headers(this.#before.headers).code(this.#before.statusCode);
  }

  /** Takes the payload of a response. send(error, payload) sends it. */
  give(payload, send) {
    if (isStale()) return;
    const { resolve, reject } = this.#settle;
    const given = { status: this.#reply.statusCode, headers: addedHeaders(this.#reply.getHeaders(), this.#before.headers) };
    this.isGiven = true;
    this.#send = send;
    if (this.#raw.hasBegun) reject(new Error(STREAMED));
    else if (!payload || typeof payload === 'string' || Buffer.isBuffer(payload)) resolve({ ...given, body: payload ? Buffer.from(payload) : undefined });
    else if (!this.#isKeyed) resolve({ ...given, body: payload, isStream: true });
    else if (/event-stream/.test(given.headers['content-type'])) payload.destroy?.(reject(new Error(STREAMED)));
    else collected(payload.body ?? payload).then((body) => resolve({ ...given, body }), reject);
  }

  send(final) {
    const { status, headers = {}, body } = final;
    if (this.#isRaw) {
      this.#raw.send(final);
      return;
    }
    this.#raw.release();
    this.#reply.code(status).headers(headers);
    if (!final.isStream) this.#reply.removeHeader('content-length'); // the server may have written the body in another way
    this.#send(null, body ?? null);
  }
}

const fastify = (context) => {
  const replies = new WeakMap();
  const plugin = async (instance) => {
    const routes = new Set(); // those that are younger than this plugin
    instance.decorateRequest('idempotency', null);
    instance.addHook('preHandler', (request, reply, done) => {
      const { method, url } = request.routeOptions;
      if (request.headers['idempotency-key'] && isWrite(request) && !routes.has(url)) {
        warn(`${method} ${url}`, 'got an Idempotency-Key, which has no effect, because the route is older than the plugin. Write "await app.register(...)" before your routes.');
      }
      done();
    });
    instance.addHook('onSend', (request, reply, payload, done) => {
      const held = replies.get(reply);
      if (held) held.give(payload, done);
      else done(null, payload);
    });
    instance.addHook('onRoute', (route) => {
      const { handler } = route;
      routes.add(route.url);
      const respond = async (own, request, reply) => {
        let held;
        const callHandler = async () => {
          const result = handler.call(own, request, reply);
          const payload = await result;
          // A handler that returns no promise replies in a callback.
          if (payload !== undefined || (typeof result?.then === 'function' && !held?.isGiven && !reply.sent)) reply.send(payload);
        };
        const exchange = new Exchange(context, request, {
          run: (resolve, reject) => { callHandler().catch(reject); },
          fail: (error) => {
            if (reply.sent) {
              request.log.error(error); // after reply.hijack(), Fastify does not respond
              reply.raw.writeHead(500).end();
            } else reply.send(error instanceof Error ? error : Object.assign(new Error(String(error)), error));
          },
          skip: ({ status, headers, body }) => reply.code(status).headers(headers).send(body ?? undefined),
        });
        const isKeyed = await exchange.prepare();
        if (!isKeyed && !context.options.transactionWithoutKey) {
          afterEnd(reply.raw, (status) => exchange.endWithoutTransaction(status));
          await callHandler();
          return;
        }
        held = new HeldReply(reply, isKeyed);
        replies.set(reply, held);
        const final = await exchange.respond(held);
        replies.delete(reply);
        held.send(final);
      };
      route.handler = function keyed(request, reply) {
        if (isInside() || !isWrite(request)) return handler.call(this, request, reply);
        respond(this, request, reply).catch((error) => reply.send(error));
        return undefined; // the response comes from reply.send()
      };
    });
  };
  return Object.assign(plugin, { [Symbol.for('skip-override')]: true, [Symbol.for('fastify.display-name')]: 'pg-idempotency' });
};

module.exports = { fastify };
