'use strict';
// Decides whether a request with own commits has left an unknown outcome or lost its key, and
// writes the log line with which a person can find that request.
const { quoted, shown } = require('../base/log.js');
const { documentOf } = require('./responses.js');

/** @typedef {import('./store.js').Reply} Reply */

const LINES = {
  outcome_unknown:
    'the request failed after it may have written, so it has an unknown outcome. Retries are ' +
    'refused until you release or resolve it',
  lost_key:
    'the request may have written, but has lost its key to an early release or resolve, or in a ' +
    'failover. Check its rows',
};

/**
 * Returns the detail of the event "failed" for a close, if it needs one.
 * @param {import('./store.js').Closing} response what we sent to idempotency_close
 * @param {Reply | 'no_reply'} reply from idempotency_close
 */
function failureOf(response, reply) {
  if (isUnknownOutcome(response, reply)) return 'outcome_unknown';
  return response.marked && reply !== 'no_reply' && reply.next === 'watch' ? 'lost_key' : undefined;
}

/**
 * Whether closing the key has left its outcome unknown, by the rules under "Events" in
 * docs/protocol.md.
 * @param {import('./store.js').Closing} response what we sent to idempotency_close
 * @param {Reply | 'no_reply'} reply from idempotency_close
 */
function isUnknownOutcome({ status = 500, temporary, marked, single_commit: isSingle }, reply) {
  if (reply === 'no_reply') return Boolean(marked);
  if (reply.next === 'watch' && reply.status !== undefined)
    return documentOf(reply)?.code === 'outcome_unknown';
  const hasFailed = status >= 500 || status === 408;
  if (!hasFailed || temporary) return false;
  return reply.next === 'send' || Boolean(marked && !isSingle);
}

/**
 * Returns the log line for such a failure. The id of a guest is a credential, so the line has
 * neither that id nor its hash.
 * @param {keyof typeof LINES} detail
 * @param {string} claim
 * @param {import('./store.js').Opening} opening
 */
function describeCase(detail, claim, { user, tenant, guest, correlation_id: correlationId }) {
  const { principal_id: principal, key } = JSON.parse(claim);
  const names = [`principal_id ${principal}`, `key ${key}`];
  names.push(guest ? 'a guest' : `user ${quoted(user)}`);
  if (tenant !== undefined) names.push(`tenant ${quoted(tenant)}`);
  const correlation = correlationId ? ` (Correlation-Id ${shown(correlationId)})` : '';
  return `${LINES[detail]}: ${names.join(', ')}${correlation}`;
}

module.exports = { describeCase, failureOf };
