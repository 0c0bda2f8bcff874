// Sends writes with a key, and reads what the package logs about them.
import { protect } from 'pg-idempotency';
import { newPool } from './own_commits.mjs';
import { newKey } from './support.mjs';

export { newPath } from './support.mjs';
export const pool = newPool();

const warnings = [];
process.removeAllListeners('warning').on('warning', ({ message }) => warnings.push(message));

/** protect() with own commits, for users in request.user. */
export const protection = (options) =>
  protect(pool, { principal: ({ user }) => user, onEvent() {}, ...options });

/** Resolves with the warnings so far that have this text, such as a path. */
export async function logged(text) {
  // A server closes its response in the turn in which it writes it, and Node warns a tick later.
  await new Promise(setImmediate);
  return warnings.filter((warning) => warning.includes(text));
}

/** The name of the route in a warning. */
export const nameIn = (warning) => /^pg-idempotency: (\S+ \S+) /.exec(warning)[1];

/**
 * Resolves with the status, and with the word "replay" after it if the response is one.
 * @param {import('./entries.mjs').Fetch} request
 * @param {string} path
 * @param {RequestInit & { key?: string | null }} [init]
 */
export async function post(request, path, { key = newKey(), ...init } = {}) {
  const headers = { ...(key && { 'Idempotency-Key': key }), ...init.headers };
  const response = await request({ method: 'POST', redirect: 'manual', ...init, headers }, path);
  await response.arrayBuffer();
  return `${response.status}${response.headers.has('idempotent-replay') ? ' replay' : ''}`;
}

/** Sends a request and its retry. */
export async function postTwice(request, path, init) {
  const same = { key: newKey(), ...init };
  return [await post(request, path, same), await post(request, path, same)];
}
