// @ts-check
'use strict';
// Handlers that take a Request and return a Response, as in Next.js, Hono, Remix and SvelteKit.
const { createHash } = require('node:crypto');
const { Exchange, isWrite } = require('./exchange.js');
const { isForm } = require('./form.js');
const { BODY_MAX } = require('./held.js');
const { printable, warn } = require('./log.js');
const { isInside, member } = require('./transaction.js');

const PATIENCE = 10_000;
const FIELD = 'idempotency_key';

/**
 * The Request of a handler. The first argument is it, or has it: the event of SvelteKit, the arguments of Remix, and the context of Hono.
 * @param {any} first
 * @returns {(Request & { idempotency?: any }) | undefined}
 */
const requestOf = (first) => [first, first?.request, first?.req?.raw].find((one) => typeof one?.arrayBuffer === 'function');

/** Some frameworks have classes of their own. */
const isResponse = (value) => typeof value?.arrayBuffer === 'function' && value.headers !== undefined;

/**
 * A redirect that a handler throws does not undo its work. In Remix it is a Response, in SvelteKit an object, and in Next.js an error.
 * @param {any} error
 */
function redirectOf(error) {
  const [name,, ...rest] = String(error?.digest).split(';');
  const [status, location] = name === 'NEXT_REDIRECT' ? [Number(rest.at(-2)), rest.slice(0, -2).join(';')]
    : [error?.status, isResponse(error) ? error.headers.get('Location') : error?.location];
  if (!location || !(status > 300 && status < 309)) throw error;
  return isResponse(error) ? error : new Response(null, { status, headers: { Location: location } });
}

/** A request as an exchange reads it. */
function seenBy({ signal, url, method, headers }) {
  const { pathname, search } = new URL(url);
  const socket = {
    get destroyed() { return signal.aborted; },
    once: (event, listener) => signal.addEventListener('abort', listener),
    off: (event, listener) => signal.removeEventListener('abort', listener),
  };
  return { method, originalUrl: pathname + search, headers: Object.fromEntries(headers), socket };
}

/** The body for the fingerprint. Each upload has a boundary of its own, so the parts of a form count. */
async function fingerprinted(body, type) {
  if (!/^multipart\//i.test(type)) return body;
  const parts = [];
  for (const [name, value] of await new Response(body, { headers: { 'Content-Type': type } }).formData()) {
    if (typeof value === 'string') parts.push([name, value]);
    else parts.push([name, value.name, value.type, createHash('sha256').update(Buffer.from(await value.arrayBuffer())).digest('hex')]);
  }
  return Buffer.from(JSON.stringify(parts));
}

/** Reads the body, and leaves it to the handler. Hono keeps a body that a validator has read. */
async function bodyOf(request, hono) {
  if (request.bodyUsed && !hono) throw new Error('pg-idempotency: the body of this request was read before keyed(). Read that of request.clone() there.');
  if (request.bodyUsed && Object.keys(hono.bodyCache ?? {})[0] === 'formData') return bytesOfForm(await hono.formData(), request.headers.get('content-type'));
  return Buffer.from(await (request.bodyUsed ? hono : request.clone()).arrayBuffer());
}

/** Writes a form again as its Content-Type says, because Hono may have kept only its fields. */
async function bytesOfForm(form, type) {
  const boundaryOf = (text) => /boundary="?([^";]+)/i.exec(text)?.[1];
  const boundary = boundaryOf(type);
  if (!boundary) return Buffer.from(new URLSearchParams(form).toString());
  const written = new Response(form);
  const text = Buffer.from(await written.arrayBuffer()).toString('latin1');
  return Buffer.from(text.split(String(boundaryOf(written.headers.get('content-type')))).join(boundary), 'latin1');
}

/** Whether the name of the hidden field is in the first part of a body. An upload without a key may be too large for the memory. */
async function mayHaveField(request) {
  const reader = request.clone().body?.getReader();
  let tail = '';
  try {
    for (let size = 0, part; reader && size <= BODY_MAX && !(part = await reader.read()).done; size += part.value.length) {
      const text = tail + Buffer.from(part.value).toString('latin1');
      if (text.includes(FIELD)) return true;
      tail = text.slice(-FIELD.length);
    }
    return false;
  } finally {
    reader?.cancel().catch(() => {});
  }
}

/** The values of the hidden field, as a parser of Express would give them. */
async function fieldsOf(request, hono, action) {
  const type = request.headers.get('content-type');
  if (!isForm(type)) return undefined;
  if (request.bodyUsed && !hono) {
    warn(action(), 'got a form that was read before keyed(), so a key in its hidden field has no effect. Read that of request.clone() there.');
    return undefined;
  }
  try {
    if (!request.bodyUsed && !await mayHaveField(request)) return undefined;
    const form = await new Response(await bodyOf(request, hono), { headers: { 'Content-Type': type } }).formData();
    return { [FIELD]: form.getAll(FIELD) };
  } catch {
    return undefined; // the handler cannot read this form either
  }
}

/** Lets the handler read the body again. */
function rewind(request, hono, body) {
  const { url, method, headers } = request;
  const copy = new Request(url, { method, headers, body });
  for (const name of ['arrayBuffer', 'blob', 'body', 'bodyUsed', 'bytes', 'clone', 'formData', 'json', 'text']) {
    Object.defineProperty(request, name, { configurable: true, get: () => member(copy, name) });
  }
  if (hono) hono.bodyCache = {};
}

/** All of a response, or nothing if it does not end. */
async function collected({ body, headers }) {
  if (!body) return Buffer.alloc(0);
  const reader = body.getReader();
  const chunks = [];
  let left = BODY_MAX;
  const stop = () => {
    left = -1;
    reader.cancel().catch(() => {});
  };
  const timer = setTimeout(stop, PATIENCE);
  if (/event-stream/.test(headers.get('content-type'))) stop();
  try {
    for (let part; left >= 0 && !(part = await reader.read()).done;) {
      chunks.push(part.value);
      left -= part.value.length;
    }
  } finally {
    clearTimeout(timer);
  }
  return left < 0 ? stop() : Buffer.concat(chunks);
}

/**
 * The response of a handler for an exchange. Without a key, only JSON is read: its members can become headers.
 * @returns {Promise<import('./held.js').Given>}
 */
async function givenBy(response, isKeyed, action) {
  if (!isResponse(response)) throw new TypeError(`pg-idempotency: ${action} returned no Response`);
  const { status } = response;
  const headers = Object.fromEntries(response.headers);
  delete headers['set-cookie']; // there can be several, and they are not stored
  if (!isKeyed) {
    const isJson = /^application\/json *(;|$)/.test(headers['content-type']);
    return isJson ? { status, headers, body: Buffer.from(await response.arrayBuffer()) } : { status, headers, isStream: true };
  }
  const body = await collected(response);
  if (!body) throw new Error(`pg-idempotency: ${action} responds with a stream, and retries could not get it. Do not wrap this handler in keyed().`);
  return { status, headers, body };
}

/** Calls a handler as if this package was not there, and then its hooks. */
async function withoutTransaction(exchange, call) {
  try {
    const response = await call();
    exchange.endWithoutTransaction(isResponse(response) ? response.status : 200);
    return response;
  } catch (error) {
    exchange.endWithoutTransaction(redirectOf(error).status); // it throws all other errors
    throw error;
  }
}

/** Wraps a handler. */
const web = (context) => {
  const options = { ...context.options };
  for (const name of ['action', 'correlationId', 'location', 'principal']) options[name] = ({ asked }) => context.options[name](...asked);
  const own = { ...context, options };

  return (handler) => /** @this {any} */ async function keyed(...args) {
    const request = requestOf(args[0]);
    if (!request) throw new TypeError('pg-idempotency: keyed() is for handlers that get a Request. In Express, use idempotent().');
    const call = async () => handler.apply(this, args);
    if (isInside() || !isWrite(request)) return call();

    /** @type {any} */
    const seen = { asked: [request, args[0]], ...seenBy(request) };
    const hono = args[0].req;
    let body;
    let settle;
    let /** @type {any} */ response;
    let /** @type {any} */ failure;
    const run = async () => {
      failure = undefined;
      if (seen.idempotency.attempt > 1) rewind(request, hono, body);
      response = await call().catch(redirectOf);
      return givenBy(response, isKeyed, printable(options.action(seen)));
    };
    const exchange = new Exchange(own, seen, {
      run: (resolve, reject) => { run().then(resolve, reject); },
      fail: (error) => {
        failure = { error }; // the framework gets it after the rollback
        settle({ status: 500, headers: {} });
      },
      skip: (known, resolve) => resolve(),
    });
    seen.body = await fieldsOf(request, hono, () => options.action(seen));
    const isKeyed = await exchange.prepare();
    request.idempotency = seen.idempotency;
    if (!isKeyed && !options.transactionWithoutKey) return withoutTransaction(exchange, call);
    if (isKeyed) {
      body = await bodyOf(request, hono);
      seen.rawBody = await fingerprinted(body, seen.headers['content-type']);
    }
    const final = await exchange.respond({
      next: (start) => new Promise((resolve, reject) => {
        settle = resolve;
        start(resolve, reject);
      }),
      reset() {},
    });
    if (failure && !final.isOurs) throw failure.error;
    const headers = new Headers(final.isOurs ? {} : response.headers);
    for (const [name, value] of Object.entries(final.headers)) headers.set(name, value);
    if (!final.isStream) headers.delete('Content-Length'); // the server may have written the body in another way
    return new Response(final.isStream ? response.body : final.body?.length ? final.body : null, { status: final.status, headers });
  };
};

module.exports = { requestOf, web };
