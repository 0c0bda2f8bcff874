'use strict';
// Decides from the SQL of a handler's query how to commit the mark together with that query. The
// mark records that a handler with own commits has written.
const { commandsOf, notifies } = require('../postgres/sql_text.js');

/**
 * - untouched: it commits no write.
 * - commit: it is the COMMIT of a transaction, and the mark goes before it.
 * - wrap: it would commit by itself, so it gets a transaction that ends with the mark.
 * - read: it looks as if it only reads, so a check that it has not written replaces the mark.
 * - mark_first: it may commit where we cannot add anything.
 * @typedef {'untouched' | 'commit' | 'wrap' | 'read' | 'mark_first'} Treatment
 */
/** @typedef {import('../postgres/sql_text.js').Command} Command */

// These work in a transaction as they do outside of one.
const CAN_BE_WRAPPED = /^(select|insert|update|delete|merge|with|values|table|execute|explain)$/;
// These change only the session.
const NEVER_WRITES =
  /^(set|reset|show|discard|lock|listen|unlisten|prepare|deallocate|fetch|move|close)$/;

const MAY_WRITE_OR_LOCK = /\b(?:insert|update|delete|merge|into|share|execute|explain)\b/i;
// These words often come before a parenthesis, and none of them is a function that writes.
const HARMLESS =
  'and|any|as|cast|coalesce|count|exists|from|in|join|max|min|not|on|or|select|sum|where';
const FUNCTION_CALL = new RegExp(String.raw`\b(?!(?:${HARMLESS})\b)\w+"?\s*\(`, 'i');

/**
 * Whether a statement that can be wrapped shows no write. It can still write through a view.
 * @param {string} text
 */
const isPlainRead = (text) => !MAY_WRITE_OR_LOCK.test(text) && !FUNCTION_CALL.test(text);

/**
 * Whether the text of a query allows that it writes.
 * @param {import('../postgres/driver.js').Shape} query
 */
function mayWrite({ text }) {
  if (text === undefined) return true;
  const isHarmless = (/** @type {Command} */ { word, control }) =>
    control || NEVER_WRITES.test(word) || (CAN_BE_WRAPPED.test(word) && isPlainRead(text));
  return !commandsOf(text).every(isHarmless);
}

/**
 * Whether a query begins a transaction.
 * @param {import('../postgres/driver.js').Shape} query
 */
const begins = ({ text = '' }) => commandsOf(text).some(({ control }) => control === 'BEGIN');

/**
 * @param {Command[]} commands of one text
 * @param {boolean} isInTransaction before the first one
 */
function mayCommitWrite(commands, isInTransaction) {
  let isOpen = isInTransaction;
  for (const { word, control } of commands) {
    if (control === 'unknown') return true;
    if (control === 'COMMIT' && isOpen) return true;
    if (control === 'BEGIN') isOpen = true;
    if (control === 'ROLLBACK') isOpen = false;
    if (!control && !isOpen && !NEVER_WRITES.test(word)) return true;
  }
  return false;
}

/**
 * @param {import('../postgres/driver.js').Shape} query
 * @param {import('../postgres/driver.js').Status} status of the connection
 * @returns {Treatment}
 */
function treatmentOf({ text, isPlain }, status) {
  if (text === undefined) return 'mark_first';
  const commands = commandsOf(text);
  if (!mayCommitWrite(commands, status !== 'idle')) return 'untouched';
  if (commands.length > 1 || !isPlain) return 'mark_first';

  const [{ word, control }] = commands;
  // The COMMIT of a transaction that has failed is a rollback.
  if (control === 'COMMIT') return status === 'failed' ? 'untouched' : 'commit';
  if (!CAN_BE_WRAPPED.test(word) || notifies(text)) return 'mark_first';
  return isPlainRead(text) ? 'read' : 'wrap';
}

module.exports = { begins, mayWrite, treatmentOf };
