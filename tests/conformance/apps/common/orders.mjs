// The rules of the orders API that do not depend on a framework or an ORM.
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { STATUS_CODES } from 'node:http';

/** A refusal. The error handler of each framework responds with it. */
export class Problem extends Error {
  constructor(status, code, detail, pointers) {
    super(detail);
    Object.assign(this, { status, code, pointers });
  }
}

export const invalid = (pointer, detail) => new Problem(400, 'validation_failed', detail, [pointer]);
export const notFound = () => new Problem(404, 'not_found', 'There is no such order of yours.');
export const notAllowed = () => { throw new Problem(405, 'method_not_allowed', 'This path has no such method.'); };

/** The problem document (RFC 9457) of any error. */
export function documentOf(error, correlationId) {
  const status = error.status ?? error.statusCode ?? 500;
  if (status === 500) console.error(error);
  const codes = { 400: 'invalid_json', 404: 'not_found', 413: 'content_too_large', 415: 'unsupported_media_type' };
  const code = error instanceof Problem ? error.code : codes[status] ?? 'internal_error';
  const errors = error.pointers?.map((pointer) => ({ pointer, code: 'invalid_value', detail: error.message }));
  return { type: 'about:blank', title: STATUS_CODES[status] ?? 'Error', status, detail: error.message, code, errors, correlation_id: correlationId };
}

/** The header Correlation-Id of a request, or a new id. */
export const correlationIdOf = (headers) => (headers['correlation-id'] ??= randomUUID());

export const tokenOf = (headers) => {
  const [, token] = /^bearer +([0-9a-f-]{36})$/i.exec(headers.authorization ?? '') ?? [];
  if (!token) throw unauthorized();
  return token;
};
export const unauthorized = () => new Problem(401, 'unauthorized', 'Send Authorization: Bearer with the id of a principal.');

export function orderOf(body) {
  const { sku, quantity } = body ?? {};
  if (typeof sku !== 'string' || !sku) throw invalid('#/sku', 'Must be a text that is not empty.');
  if (!Number.isInteger(quantity) || quantity < 1 || quantity > 2147483647) throw invalid('#/quantity', 'Must be an integer above 0.');
  return { sku, quantity };
}

export function noteOf(body) {
  if (typeof body?.text !== 'string') throw invalid('#/text', 'Must be a text.');
  return { text: body.text };
}

export function idOf({ id }) {
  if (!/^[0-9a-f-]{36}$/i.test(id)) throw notFound();
  return id;
}

/** Throws if the header If-Match does not name this version. */
export function checkVersion(ifMatch, version) {
  if (ifMatch !== '*' && ifMatch !== `"${version}"`) throw new Problem(412, 'precondition_failed', 'The order has another version.');
}
export const requireVersion = (ifMatch) => {
  if (!ifMatch) throw new Problem(428, 'precondition_required', "Send If-Match with the order's ETag.");
};

export function newSecret() {
  const secret = randomBytes(32).toString('hex');
  return { secret, secretSha256: createHash('sha256').update(secret).digest() };
}

/** The 3xx that the header Demo-Behaviour asks for. The operation responds with it before it writes, because it would be a 500 after a write. */
export function demoRedirect({ headers }) {
  const [, status] = /^status=(3\d\d)$/.exec(headers['demo-behaviour']) ?? [];
  return status ? Number(status) : undefined;
}

/** Does what the header Demo-Behaviour asks for. Returns a status if the operation has to respond with it. */
export async function demoBehaviour({ headers, idempotency }, execute) {
  const [name, value] = headers['demo-behaviour']?.split('=') ?? [];
  if (name === 'sleep') await execute(`SELECT pg_sleep(${Number(value) / 1000})`);
  if (name === 'status' && value < 400) return Number(value);
  if (name === 'status') throw new Problem(Number(value), 'demo_status', 'Demo-Behaviour asked for this status.');
  const sqlstate = value === 'once' ? '40001' : value;
  if (name === 'error' && (value !== 'once' || idempotency.attempt === 1)) {
    await execute(`DO $$ BEGIN RAISE EXCEPTION 'demo' USING ERRCODE = '${sqlstate.replace(/\W/g, '')}'; END $$`);
  }
  return undefined;
}
