'use strict';
// The fingerprint, which tells a retry from another request with the same key. It is computed here,
// so that bodies stay out of PostgreSQL and its log.
// docs/formats.md of pg_idempotency defines it.
const { createHash } = require('node:crypto');
const { canonicalJson } = require('./canonical.js');
const { joinHashes, quoteLongNumbers } = require('./long_numbers.js');
const { boundaryOf, bytesOf, percentDecoded, readForm, splitOnce } = require('./parts.js');
const { splitAtBoundary } = require('./split.js');

/** @typedef {import('./parts.js').Form} Form */
/** @typedef {{ method: string, path: string, query?: string }} Target */
/** @typedef {Buffer & { exact?: string }} Covered exact has the digits of long numbers */
/** @typedef {{ name: string, items: string[] }} Line */

const ALWAYS_IGNORED = [
  '/idempotency_key',
  '/_csrf',
  '/authenticity_token',
  '/csrf_token',
  '/csrfmiddlewaretoken',
];

/** @param {string} target a path, and perhaps a query */
const pathOf = (target) => splitOnce(target, '?')[0];

/** @param {unknown} text */
const isPointer = (text) =>
  typeof text === 'string' &&
  text.startsWith('/') &&
  !text.endsWith('/*') &&
  !/~(?![01])/.test(text);

/**
 * @param {string} pointer a JSON Pointer, in which * stands for each element and each member
 */
function stepsOf(pointer) {
  if (!isPointer(pointer)) {
    throw new TypeError(
      `pg-idempotency: "${pointer}" does not point to a field. Write it as in /card/cipher.`,
    );
  }
  const steps = pointer.split('/').slice(1);
  return steps.map((step) => step.replaceAll('~1', '/').replaceAll('~0', '~'));
}

/**
 * Browsers write quotes and line breaks in this way.
 * @param {string} name
 */
const cleaned = (name) => name.replace(/%22|%0D|%0A/g, percentDecoded);

/**
 * Gives each name an index, so that tags, tags[] and tags[0] are the same.
 * @param {Line[]} lines
 */
function numbered(lines) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  return lines.map(({ name, items }) => {
    if (!name.includes('[]') && /\[[0-9]+\]$/.test(name)) return { name, items };
    const [before, after] = splitOnce(name, '[]');
    const count = counts.get(before) ?? 0;
    counts.set(before, count + 1);
    return { name: `${before}[${count}]${after}`, items };
  });
}

/**
 * @param {string} name
 * @param {string[][]} ignored the steps of each pointer
 */
function isIgnored(name, ignored) {
  const names = name.replace(/]/g, '').split('[');
  return ignored.some(
    (steps) =>
      steps.length <= names.length &&
      steps.every((step, index) => step === '*' || step === names[index]),
  );
}

/**
 * @param {'field' | 'file'} kind
 * @param {Line[]} lines
 * @param {string[][]} ignored
 */
function writeLines(kind, lines, ignored) {
  const withLength = (/** @type {string} */ item) => ` ${item.length}:${item}`;
  return numbered(lines)
    .filter(({ name }) => !isIgnored(name, ignored))
    .sort((one, other) => Number(one.name > other.name) - Number(one.name < other.name))
    .map(({ name, items }) => `${kind}${[name, ...items].map(withLength).join('')}\n`)
    .join('');
}

/**
 * The bytes of a form that count.
 * @param {Form} form
 * @param {string[]} ignoredFields JSON Pointers
 */
function coveredForm(form, ignoredFields) {
  const ignored = [...ALWAYS_IGNORED, ...ignoredFields].map((pointer) =>
    stepsOf(pointer).map(bytesOf),
  );
  const baseOf = (/** @type {string} */ fileName) => cleaned(fileName).split(/[/\\]/).at(-1) ?? '';
  const fields = form.fields.map(({ name, value }) => ({ name: cleaned(name), items: [value] }));
  const files = form.files.map(({ name, fileName, sha256 }) => ({
    name: cleaned(name),
    items: [baseOf(fileName), sha256],
  }));
  return Buffer.from(
    writeLines('field', fields, ignored) + writeLines('file', files, ignored),
    'latin1',
  );
}

/**
 * @param {Buffer} body
 * @param {string[]} ignoredFields JSON Pointers
 * @returns {Covered | undefined} nothing if it has no canonical form
 */
function coveredJson(body, ignoredFields) {
  const ignored = ignoredFields.map(stepsOf);
  const json = canonicalJson(body, ignored);
  if (json === undefined) return undefined;
  const text = body.toString();
  const quoted = quoteLongNumbers(text);
  const exact = quoted === text ? json : canonicalJson(Buffer.from(quoted), ignored);
  return exact === json ? Buffer.from(json) : Object.assign(Buffer.from(json), { exact });
}

/**
 * The bytes of a body that count.
 * @param {{ body: Buffer, contentType?: string, ignoredFields?: string[] }} request
 */
function coveredBody({ body, contentType = '', ignoredFields = [] }) {
  const json = coveredJson(body, ignoredFields);
  if (json) return json;
  const form = readForm(body, contentType);
  if (form) return coveredForm(form, ignoredFields);
  const boundary = boundaryOf(contentType);
  if (!boundary) return body;
  return Buffer.from(
    splitAtBoundary(body.toString('latin1'), `--${boundary}`).join('--'),
    'latin1',
  );
}

/** @param {Target} target */
const beginHash = ({ method, path }) =>
  createHash('sha256').update(`${method.toUpperCase()}\n${path}\n`);

/**
 * @param {import('node:crypto').Hash} hash
 * @param {Target} target
 */
function endHash(hash, { query }) {
  if (query === undefined) return hash.digest('hex');
  return createHash('sha256').update(hash.digest()).update(query).digest('hex');
}

/**
 * @param {Target & { covered: Covered }} request
 * @returns {string} 64 hexadecimal digits
 */
function hashOf(request) {
  const { covered } = request;
  const hash = endHash(beginHash(request).update(covered), request);
  if (covered.exact === undefined) return hash;
  return joinHashes(hash, endHash(beginHash(request).update(covered.exact), request));
}

/** @param {Target & { covered: AsyncIterable<Buffer> }} request */
async function hashOfStream(request) {
  const hash = beginHash(request);
  for await (const chunk of request.covered) hash.update(chunk);
  return endHash(hash, request);
}

/**
 * @param {string} method
 * @param {string} target a path, and perhaps a query
 * @returns {Target}
 */
function targetOf(method, target) {
  const [path, query] = splitOnce(target, '?');
  return { method, path, query: query || undefined };
}

/**
 * @param {{ method: string, target: string, covered: Covered }} request
 * @returns {string} 64 hexadecimal digits
 */
const fingerprintOf = ({ method, target, covered }) =>
  hashOf({ ...targetOf(method, target), covered });

module.exports = {
  coveredBody,
  coveredForm,
  coveredJson,
  fingerprintOf,
  hashOf,
  hashOfStream,
  isPointer,
  pathOf,
  targetOf,
};
