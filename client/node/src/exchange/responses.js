'use strict';
// Builds the responses that come from PostgreSQL or from this package. It also has the errors and
// warnings about a handler's response.
const { STATUS_CODES } = require('node:http');
const { quoted } = require('../base/log.js');

/** @typedef {import('./route.js').Route} Route */
/** @typedef {import('./store.js').Reply} Reply */
/** @typedef {import('../http/messages.js').Headers} Headers */
/** @typedef {import('../http/messages.js').Response} Response */

const WRONG_FORMAT =
  "has refused a key because of its format. To accept any key, set the option keyFormat to 'text'.";
const UNKNOWN_OUTCOME =
  'has failed after a write, so retries with that key get a 409 outcome_unknown. If that write ' +
  'was only a counter or an audit row, put this package behind the rate limiter, which then ' +
  'counts retries too, or list the table in the setting bookkeeping_tables, so that a retry ' +
  'writes that row again. Never list the only trace of a job, a payment or a message. Otherwise, ' +
  'the rule temporaryStatuses: [500] lets retries run, but they repeat the write. The rule ' +
  'atomic: true undoes the writes of a failure, even of a crash, but it undoes counters too, ' +
  'holds locks longer, and needs jobs and emails to wait for onCommit().';

const PROBLEM_TYPE = 'application/problem+json';
const OTHER_SECRET = {
  status: 409,
  detail:
    'This server cannot read the first request with this Idempotency-Key. ' +
    'Check its result before you send a new key.',
  code: 'outcome_unknown',
  reason: 'other_secret',
};
const PROBLEMS = {
  unknown_principal: {
    status: 401,
    detail: 'This operation needs a user, to whom its Idempotency-Key can belong. Sign in first.',
  },
  request_in_progress: {
    status: 409,
    detail:
      'The first request with this Idempotency-Key is still running. ' +
      'Retry later with the same key.',
  },
  content_too_large: {
    status: 413,
    detail: 'The body is too large for a request with an Idempotency-Key.',
  },
  service_unavailable: { status: 503, detail: 'The server is busy. Retry later.' },
};

/**
 * A problem document (RFC 9457) for the cases in which we cannot ask the server.
 * @param {Route} route
 * @param {keyof typeof PROBLEMS} code
 * @param {{ error?: unknown, errorUrl?: string | null, detail?: string }} [details]
 * @returns {Response}
 */
function problem(route, code, { error, errorUrl, detail = PROBLEMS[code].detail } = {}) {
  const { status } = PROBLEMS[code];
  if (error) route.logged(error);
  else route.report('refused', { status, error, detail: code });
  /** @type {Headers} */
  const headers = { 'Content-Type': PROBLEM_TYPE };
  if (status === 409 || status === 503) headers['Retry-After'] = '1';
  const body = problemDocument(route, { status, detail, code }, errorUrl);
  return { status, headers, body, isOurs: true };
}

/**
 * @param {Route} route
 * @param {{ status: number, detail: string, code: string, reason?: string }} members
 * @param {string | null} [errorUrl]
 */
function problemDocument(route, members, errorUrl) {
  const type = errorUrl?.replaceAll('{code}', members.code) || 'about:blank';
  // Node still has the name that RFC 9110 has replaced.
  const title = members.status === 413 ? 'Content Too Large' : STATUS_CODES[members.status];
  return JSON.stringify({ type, title, ...members, correlation_id: route.correlationId });
}

/**
 * Takes the place of a reply whose body cannot be unsealed. PostgreSQL sends the same problem for a
 * key that has another secret.
 * @param {Route} route
 * @param {string | null} errorUrl
 * @returns {Reply}
 */
function unreadableReply(route, errorUrl) {
  const body = Buffer.from(problemDocument(route, OTHER_SECRET, errorUrl));
  return { next: 'send', status: 409, headers: { 'Content-Type': PROBLEM_TYPE }, body };
}

/**
 * Whether a reply refuses a key whose row this process cannot read.
 * @param {Reply} reply
 */
const isOtherSecret = (reply) =>
  reply.status === OTHER_SECRET.status &&
  !reply.headers['Idempotent-Replay'] &&
  documentOf(reply)?.reason === OTHER_SECRET.reason;

/**
 * @param {Route} route
 * @param {import('../base/retry.js').Unavailable} error
 */
function unavailable(route, error) {
  return problem(route, 'service_unavailable', { error: error.cause ?? error });
}

/**
 * @param {Route} route
 * @param {import('../http/spool.js').ContentTooLarge} error
 * @param {string | null} errorUrl
 */
function contentTooLarge(route, error, errorUrl) {
  route.warn(error.message);
  return problem(route, 'content_too_large', { errorUrl, detail: error.detail });
}

/**
 * A replay, or a problem that the server has found.
 * @param {Route} route
 * @param {Reply} reply
 * @returns {Response}
 */
function responseOfServer(route, { status = 500, headers, body }) {
  const response = { status, headers, body, isOurs: true };
  if (headers['Idempotent-Replay']) {
    route.report('replayed', { status });
    return response;
  }
  const document = documentOf(response) ?? {};
  route.report('refused', { status, detail: document.code });
  adviseOperator(route, document);
  return response;
}

/**
 * A problem tells the client what it can do. What the operator can change goes into the log.
 * @param {Route} route
 * @param {{ code?: string, reason?: string, errors?: { code: string }[] }} problem
 */
function adviseOperator(route, problem) {
  const hasFailed = problem.code === 'outcome_unknown' && problem.reason !== OTHER_SECRET.reason;
  if (hasFailed) route.warn(UNKNOWN_OUTCOME);
  const hasWrongFormat = problem.errors?.some(({ code }) => code === 'invalid_format');
  const acceptsText = JSON.stringify(problem).includes('1 to 255 visible characters');
  if (hasWrongFormat && !acceptsText) route.warn(WRONG_FORMAT);
}

/**
 * The body, if it is a JSON object.
 * @param {Pick<Response, 'body'>} response
 */
function documentOf({ body = '' }) {
  try {
    const text = String(body);
    return /^\s*\{/.test(text) ? JSON.parse(text) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * The values of the headers Set-Cookie.
 * @param {Pick<Response, 'headers'>} response
 */
const cookiesOf = ({ headers }) => [headers['set-cookie'] ?? []].flat();

/**
 * A cookie without an equals sign has only a value.
 * @param {string} cookie
 */
const nameOfCookie = (cookie) => /^([^=;]*)=/.exec(cookie)?.[1].trim() ?? '';

/**
 * The response of the handler once it is stored. The adapter still has the handler's own headers.
 * @param {Response} response
 * @param {Headers} ourHeaders each is added unless the handler has set it
 * @returns {Response}
 */
function storedResponse({ status, headers, body }, ourHeaders) {
  const added = Object.entries(ourHeaders).filter(([name]) => !(name.toLowerCase() in headers));
  return { status, headers: Object.fromEntries(added), body };
}

/**
 * The status of an error that stands for a success, as after ctx.throw(303) in Koa.
 * @param {any} error
 * @returns {number | undefined}
 */
function successStatusOf(error) {
  const status = error?.status ?? error?.statusCode;
  return status >= 200 && status < 400 ? status : undefined;
}

/**
 * Whether the error handler has sent the success that the handler has thrown.
 * @param {unknown} error
 * @param {{ status: number }} response
 */
const isThrownSuccess = (error, { status }) => status === successStatusOf(error);

/**
 * Any other exception is a failure, even if the error handler responds with a page or a redirect.
 * @param {Response} response
 */
const hidesException = ({ followsException, status }) => Boolean(followsException) && status < 400;

/**
 * The status for an event. An exception counts as a 500 unless it has become an error
 * response.
 * @param {import('./handler.js').Result} result
 */
const reportedStatusOf = (result) =>
  result === 'passed' || hidesException(result) ? 500 : result.status;

/**
 * Such a page may be a form that is shown again, with a mistake to correct.
 * @param {Response} response
 */
function isPageWithForm({ headers, body }) {
  return /^text\/html/.test(String(headers['content-type'])) && /<form\b/i.test(String(body));
}

/**
 * The handler has met an error that it would not get without this package.
 * Only a 5xx is right then.
 * @param {Route} route
 * @param {unknown} failure that error
 * @param {import('./handler.js').Result} result
 */
function responseIfDoomed(route, failure, result) {
  route.logged(failure);
  if (result !== 'passed' && result.status >= 500) return result;
  throw failure;
}

/**
 * After an error response. A count of failed logins is such a write.
 * @param {Route} route
 * @param {import('../transaction/session.js').Session} session
 */
function warnOfUndoneCommit(route, session) {
  if (!session.hasCommittedWrite || session.failure) return;
  route.warn(
    'has committed a write and then responded with an error, which rolls that write back too. ' +
      'If it has to stay, give the route the rule atomic: false.',
  );
}

/**
 * After a stored response without a secret. A login or a basket may exist only in its cookie.
 * @param {Route} route
 * @param {Response} response
 * @param {string[]} [outerCookies] those that earlier middleware sets for a replay too
 */
function warnOfLostCookie(route, response, outerCookies = []) {
  const { replayCookies } = route.rules;
  if (replayCookies?.length === 0) return; // the route has said that no retry needs a cookie
  const lost = cookiesOf(response)
    .filter((cookie) => !outerCookies.includes(cookie))
    .map(nameOfCookie)
    .find((name) => !replayCookies?.includes(name));
  if (lost === undefined) return;
  route.warn(
    `set a cookie, and a replay lacks the cookie ${quoted(lost)}. If a retry needs it and it is ` +
      'no credential, list it in replayCookies. A login belongs on a route with exclude.',
    'lost cookie',
  );
}

/**
 * Whether a response claims a success, and so has probably written something.
 * @param {Response} response
 */
const claimsSuccess = (response) => response.status <= 303 && !isPageWithForm(response);

const CHECK_THE_ORDER =
  'If the handler runs before this package, each retry repeats it, so check the order of your ' +
  'middleware.';

/**
 * The handler may have written on a connection that the key does not cover.
 * @param {Route} route
 * @param {import('../transaction/transaction.js').Transaction} transaction
 * @param {Response} response
 */
function warnIfIdle(route, transaction, response) {
  if (transaction.isUsed || !claimsSuccess(response)) return;
  route.warn(
    'ran no statement in its transaction. If it writes to the database, use the pool that ' +
      'protect() got or that idempotency() returns, and AsyncResource.bind() for functions that ' +
      'a shared queue calls. If earlier middleware takes its client, give the route the rule ' +
      `atomic: false. ${CHECK_THE_ORDER}`,
  );
}

/**
 * With own commits, for a handler without a mark or a hook. Its effect, if it has one, has gone
 * where we do not watch.
 * @param {Route} route
 * @param {Response} response
 */
function warnOfNoWrite(route, response) {
  if (response.followsException || !claimsSuccess(response)) return;
  route.warn(
    'has succeeded without a write that this package counts. A route that only reads needs ' +
      'nothing. If it sends an email, queues a job or calls another service, await markEffect() ' +
      'first, or a retry can repeat that. If it writes through another pool, pass that pool to ' +
      `protect() too. ${CHECK_THE_ORDER}`,
  );
}

/**
 * With own commits, after an error response that was stored although the handler had met a
 * temporary error of the database.
 * @param {Route} route
 */
function warnOfStoredOutage(route) {
  route.warn(
    'has responded with an error after a temporary database error. It has also committed a ' +
      'write, so that response is stored, and each retry gets it. If that write was only an ' +
      'audit row or a counter, list its table in the setting bookkeeping_tables. The right ' +
      'response to such an error is a 5xx.',
  );
}

module.exports = {
  contentTooLarge,
  cookiesOf,
  documentOf,
  hidesException,
  isOtherSecret,
  isThrownSuccess,
  problem,
  reportedStatusOf,
  responseIfDoomed,
  responseOfServer,
  storedResponse,
  successStatusOf,
  unavailable,
  unreadableReply,
  warnIfIdle,
  warnOfLostCookie,
  warnOfNoWrite,
  warnOfStoredOutage,
  warnOfUndoneCommit,
};
