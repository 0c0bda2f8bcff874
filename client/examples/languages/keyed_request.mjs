// Idempotency-Key for Node with postgres.js 4. Copy this file. It needs our package only to hash
// the request.
//
// The function claims the request's key, runs your handler and stores the response in one
// transaction, so a failed request is safe to retry. Set up the database and your service's search
// path as docs/install.md says. Call the function only for a request with a key, because it runs
// the handler again after a conflict or a lost connection. Pass:
// - the user's id, the Idempotency-Key header, and a name for the operation, such as orders.create
// - the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
// - your handler, which returns a status, headers with a Content-Type, and a body
//
// The handler writes through the transaction that it gets, and its status decides whether that
// commits (docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01
// or 55P03). If the function fails, send a 503 for an unavailable database, and otherwise a 500. A
// statement on the pool, instead of the reserved connection, would commit without the key.
//
// Responses are stored in plain text, and docs/protocol.md says how to seal them. This statement
// derives a key for a payment provider. Its key is the header, and its principal is
// current_setting('app.principal'), unless you set that yourself:
//
//     SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')
import { setTimeout as sleep } from 'node:timers/promises';
import { coveredBody, fingerprintOf } from 'pg-idempotency/fingerprint';

/**
 * @typedef {Record<'user' | 'key' | 'action' | 'method' | 'path', string> & { body: Buffer }}
 *   Request
 */
/** @typedef {Record<string, string | string[]>} Headers */
/** @typedef {{ status: number, headers: Headers, body: Buffer | string }} Response */
/** @typedef {import('postgres').ReservedSql} Connection */
/** @typedef {(sql: Connection) => Promise<Response>} Handler */

const ATTEMPTS = 4;
const CONFLICTS = ['40001', '40P01', '55P03'];

/**
 * Runs a request so that it takes effect once. The handler gets a connection in a transaction.
 * @param {import('postgres').Sql} pool
 * @param {Request} request
 * @param {Handler} handler
 * @returns {Promise<Response>}
 */
export async function keyedRequest(pool, { user, key, action, method, path, body }, handler) {
  const fingerprint = fingerprintOf({ method, target: path, covered: coveredBody({ body }) });
  for (let attempt = 1; ; attempt++) {
    const sql = await pool.reserve();
    try {
      return await attemptRequest(sql, { user, key, action, fingerprint }, handler);
    } catch (error) {
      const [rollback] = await Promise.allSettled([sql`ROLLBACK`]);
      const isLost = rollback.status === 'rejected';
      if (attempt === ATTEMPTS || !(isLost || isConflict(error))) throw error;
    } finally {
      sql.release();
    }
    await sleep(10 * attempt);
  }
}

/** @type {(sql: Connection, facts: object, handler: Handler) => Promise<Response>} */
async function attemptRequest(sql, facts, handler) {
  let opened = await open(sql, facts);
  if (opened.next === 'commit_and_again') {
    await sql`COMMIT`; // so that other requests of this new user need not wait for the handler
    opened = await open(sql, { ...facts, create_principal: false });
  }
  if (opened.next !== 'run') {
    await sql`ROLLBACK`;
    return { status: opened.status, headers: JSON.parse(opened.headers), body: opened.body ?? '' };
  }

  const response = await handler(sql);
  const closed = await close(sql, opened.claim, response);
  if (closed.next !== 'commit') {
    await sql`ROLLBACK`;
    return response;
  }
  await sql`COMMIT`;
  const headers = merged(response.headers, JSON.parse(closed.headers));
  return { status: response.status, headers, body: closed.body ?? response.body };
}

/**
 * Begins the transaction and claims the key, in one round trip. JSON travels as text, because
 * the option `transform` of the pool would rename its members.
 * @type {(sql: Connection, facts: object) => Promise<import('postgres').Row>}
 */
async function open(sql, facts) {
  const [, [opened]] = await sql.batch([
    sql`BEGIN`,
    sql`SELECT next, status, headers::text, body, claim::text
        FROM idempotency_open(${JSON.stringify(facts)}::text::jsonb)`,
    sql`SAVEPOINT idempotency_handler`,
  ]);
  return opened;
}

/**
 * Offers the response for storing. An error response keeps none of the handler's writes.
 * @type {(sql: Connection, claim: string, response: Response) => Promise<import('postgres').Row>}
 */
async function close(sql, claim, { status, headers, body }) {
  const undone = status >= 400;
  if (undone) await sql`ROLLBACK TO idempotency_handler`;
  const facts = JSON.stringify({ status, headers, undone });
  const [closed] = await sql`SELECT next, headers::text, body
    FROM idempotency_close(${claim}::text::json, ${facts}::text::jsonb, ${Buffer.from(body)})`;
  return closed;
}

/** @type {(headers: Headers, added: Headers) => Headers} */
function merged(headers, added) {
  const replaced = Object.keys(added).map((name) => name.toLowerCase());
  const kept = Object.entries(headers).filter(([name]) => !replaced.includes(name.toLowerCase()));
  return { ...Object.fromEntries(kept), ...added };
}

/** @type {(error: any) => boolean} */
function isConflict(error) {
  return Boolean(error) && (CONFLICTS.includes(error.code) || isConflict(error.cause));
}
