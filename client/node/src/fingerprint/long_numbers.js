'use strict';
// Keeps the digits that canonical JSON rounds away, so that 1790000000000000001 and
// 1790000000000000002 have different fingerprints.

const SAFE_DIGITS = 15;
const MARKER = 'ff494b4e';
// It also matches inside a string, but never in an exponent or from the middle of a number.
// With {16,}, V8 would run out of stack in a few million digits.
const MAY_BE_LONG = /(?<![\d.eE+"-])-?[\d.]{16}[\d.]*(?:[eE][+-]?\d+)?/g;

/**
 * Without a sign, a point, an exponent, or zeros at either end.
 * @param {string} number
 */
function significantDigits(number) {
  const digits = number
    .split(/e/i, 1)[0]
    .replace('.', '')
    .replace(/^[-0]+/, '');
  let length = digits.length;
  while (digits[length - 1] === '0') length--;
  return digits.slice(0, length);
}

/**
 * Replaces each number that has more than 15 significant digits, and loses some as a double, with a
 * string of them.
 * @param {string} json that has a canonical form
 */
function quoteLongNumbers(json) {
  let position = 0;
  let isInString = false;
  return json.replace(MAY_BE_LONG, (number, /** @type {number} */ start) => {
    for (; position < start; position++) {
      if (json[position] === '\\') position++;
      else if (json[position] === '"') isInString = !isInString;
    }
    if (isInString) return number;
    const digits = significantDigits(number);
    const isLong = digits.length > SAFE_DIGITS && digits !== significantDigits(`${Number(number)}`);
    return isLong ? `"${digits}"` : number;
  });
}

/**
 * The fingerprint of a request with long numbers.
 * @param {string} rounded the hash of the request as it was sent, in hexadecimal
 * @param {string} exact its hash after quoteLongNumbers()
 */
const joinHashes = (rounded, exact) => rounded.slice(0, 32) + MARKER + exact.slice(40);

module.exports = { joinHashes, quoteLongNumbers };
