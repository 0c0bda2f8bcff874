'use strict';
// Recognizes the responses that a handler of keyed() can throw, such as a redirect. Each framework
// represents them in its own way.

/**
 * Whether a value is a Response. instanceof would miss the Response classes of some frameworks.
 * @param {any} value
 * @returns {value is Response}
 */
const isResponse = (value) =>
  typeof value?.arrayBuffer === 'function' && value.headers !== undefined;

/** @param {any} thrown */
const isExceptionOfHono = (thrown) => typeof thrown?.getResponse === 'function';

/**
 * Returns the status and the location of a thrown redirect. Remix throws a Response, SvelteKit a
 * plain object, and Next.js an error with the member "digest".
 * @param {any} thrown
 * @returns {{ status: number, location?: string | null }}
 */
function targetOf(thrown) {
  if (isResponse(thrown))
    return { status: thrown.status, location: thrown.headers.get('Location') };
  const [name, , ...rest] = String(thrown?.digest).split(';');
  if (name !== 'NEXT_REDIRECT') return { status: thrown?.status, location: thrown?.location };
  return { status: Number(rest.at(-2)), location: rest.slice(0, -2).join(';') };
}

/**
 * Converts a thrown success, such as a redirect, to a Response, so that the handler's work commits.
 * Any other value is thrown again.
 * @param {any} thrown
 * @param {any} context the first argument of the handler
 * @returns {Response}
 */
function successOf(thrown, context) {
  if (isExceptionOfHono(thrown) && thrown.status < 400 && context.newResponse) {
    const response = thrown.getResponse();
    return context.newResponse(response.body, response); // this adds the headers of c.header()
  }
  const { status, location } = targetOf(thrown);
  const isRedirect = status > 300 && status < 309;
  if (!location || !isRedirect) throw thrown;
  return isResponse(thrown)
    ? thrown
    : new Response(null, { status, headers: { Location: location } });
}

/**
 * Returns the status that the framework will send for a thrown value. Only the frameworks' own
 * error types count, and all others give 500, because an error from another service can have a
 * status such as 429 that the client never sees.
 * @param {any} thrown
 * @returns {number}
 */
function statusOf(thrown) {
  // A Response with a URL came from fetch(), so its status is that of another service.
  if (isResponse(thrown)) return thrown.url ? 500 : thrown.status;
  if (isExceptionOfHono(thrown)) return thrown.status ?? 500;
  if (thrown?.type === 'DataWithResponseInit') return thrown.init?.status ?? 500; // React Router
  const isOfSvelteKit = !(thrown instanceof Error) && thrown?.body !== undefined;
  if (isOfSvelteKit) return thrown.status ?? 500;
  const [name, status] = String(thrown?.digest).split(';');
  return name === 'NEXT_HTTP_ERROR_FALLBACK' ? Number(status) : 500;
}

module.exports = { isResponse, statusOf, successOf };
