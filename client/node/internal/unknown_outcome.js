'use strict';
// When the outcome of a request with own commits has become unknown, and the line that lets a
// person find that request.
const { quoted, shown } = require('../log.js');
const { documentOf } = require('../exchange/responses.js');

/** @typedef {import('../store.js').Reply} Reply */

/**
 * Follows "Events" in docs/protocol.md.
 * @param {import('../store.js').Closing} response what the close has told the server
 * @param {Reply | 'no_reply'} reply to the close
 */
function isUnknownOutcome({ status = 500, temporary, marked, single_commit: isSingle }, reply) {
  if (reply === 'no_reply') return Boolean(marked);
  if (reply.next === 'watch' && reply.status !== undefined)
    return documentOf(reply)?.code === 'outcome_unknown';
  if (status < 500 || temporary) return false;
  return reply.next === 'send' || Boolean(marked && !isSingle);
}

/**
 * The id of a guest is a credential, so the line has neither that id nor its hash.
 * @param {string} claim
 * @param {import('../store.js').Opening} opening
 */
function describeCase(claim, { user, tenant, guest, correlation_id: correlationId }) {
  const { principal_id: principal, key } = JSON.parse(claim);
  const names = [`principal_id ${principal}`, `key ${key}`];
  names.push(guest ? 'a guest' : `user ${quoted(user)}`);
  if (tenant !== undefined) names.push(`tenant ${quoted(tenant)}`);
  const correlation = correlationId ? ` (Correlation-Id ${shown(correlationId)})` : '';
  return (
    'the request failed after it may have written, so it has an unknown outcome. Retries are ' +
    `refused until you release or resolve it: ${names.join(', ')}${correlation}`
  );
}

module.exports = { describeCase, isUnknownOutcome };
