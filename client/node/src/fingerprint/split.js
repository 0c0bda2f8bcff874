'use strict';
// Splits a text at the boundary of an upload, in a time that does not depend on that boundary.

/** V8 searches in linear time only up to this length, and a client chooses its boundary. */
const NATIVE_LENGTH_MAX = 250;

/**
 * Does what text.split(delimiter) does. A long delimiter takes the search of Knuth, Morris and
 * Pratt.
 * @param {string} text
 * @param {string} delimiter
 */
function splitAtBoundary(text, delimiter) {
  if (delimiter.length <= NATIVE_LENGTH_MAX) return text.split(delimiter);

  // After so many matching characters and a mismatch, this many still match.
  const fallbacks = [0, 0];
  const matchedAfter = (/** @type {number} */ matched, /** @type {string} */ character) => {
    while (matched > 0 && character !== delimiter[matched]) matched = fallbacks[matched];
    return character === delimiter[matched] ? matched + 1 : 0;
  };
  for (let n = 1; n < delimiter.length; n++)
    fallbacks.push(matchedAfter(fallbacks[n], delimiter[n]));

  const pieces = [];
  let start = 0;
  for (let end = 1, matched = 0; end <= text.length; end++) {
    matched = matchedAfter(matched, text[end - 1]);
    if (matched < delimiter.length) continue;
    pieces.push(text.slice(start, end - matched));
    start = end;
    matched = 0;
  }
  return [...pieces, text.slice(start)];
}

exports.splitAtBoundary = splitAtBoundary;
