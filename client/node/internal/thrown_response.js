'use strict';
// The responses that a handler of keyed() can throw. Each framework has its own form for them.

/**
 * Some frameworks have classes of their own.
 * @param {any} value
 * @returns {value is Response}
 */
const isResponse = (value) =>
  typeof value?.arrayBuffer === 'function' && value.headers !== undefined;

/** @param {any} thrown */
const isExceptionOfHono = (thrown) => typeof thrown?.getResponse === 'function';

/**
 * In Remix a redirect is a Response, in SvelteKit an object, and in Next.js an error.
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
 * A success that a handler throws, such as a redirect, does not undo its work. This throws
 * everything else again.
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
 * The status that the framework will send. The status of any other error does not count, because
 * an error of another service can have a 429 that the client never sees.
 * @param {any} thrown
 * @returns {number}
 */
function statusOf(thrown) {
  if (isResponse(thrown)) return thrown.url ? 500 : thrown.status; // only fetch() sets a URL
  if (isExceptionOfHono(thrown)) return thrown.status ?? 500;
  if (thrown?.type === 'DataWithResponseInit') return thrown.init?.status ?? 500; // React Router
  const isOfSvelteKit = !(thrown instanceof Error) && thrown?.body !== undefined;
  if (isOfSvelteKit) return thrown.status ?? 500;
  const [name, status] = String(thrown?.digest).split(';');
  return name === 'NEXT_HTTP_ERROR_FALLBACK' ? Number(status) : 500;
}

module.exports = { isResponse, statusOf, successOf };
