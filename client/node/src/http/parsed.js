'use strict';
// Reads JSON, forms and uploads from what the body parsers of Express and Fastify have left on the
// request, for when the original bytes are gone.
const { createHash } = require('node:crypto');
const { createReadStream } = require('node:fs');
const { bytesOf } = require('../fingerprint/parts.js');

/** @typedef {import('./messages.js').Request} Request */
/**
 * @typedef {object} Form
 * @property {import('../fingerprint/parts.js').Form['fields']} fields
 * @property {({ name: string, fileName: string } & Digest)[]} files
 */
/** @typedef {{ sha256: string, size: number }} Digest */

/** @type {WeakMap<object, Promise<Digest>>} The older fingerprint needs each hash again. */
const digests = new WeakMap();

/**
 * An error that Express and Fastify turn into a 415.
 * @param {string} message
 */
function unsupportedBody(message) {
  return Object.assign(new Error(`pg-idempotency: ${message}`), { status: 415, statusCode: 415 });
}

/**
 * The same as JSON.stringify() for a result of JSON.parse(), without recursion.
 * @param {unknown} root
 */
function deepJsonOf(root) {
  let json = '';
  /** @type {{ before: string, value?: unknown }[]} The last one is written next. */
  const waiting = [{ before: '', value: root }];
  for (let next = waiting.pop(); next; next = waiting.pop()) {
    const { before, value } = next;
    json += before;
    if (typeof value !== 'object' || value === null) {
      json += JSON.stringify(value) ?? '';
      continue;
    }
    const isArray = Array.isArray(value);
    const members = Object.entries(value).map(([name, member], index) => ({
      before: (index > 0 ? ',' : '') + (isArray ? '' : `${JSON.stringify(name)}:`),
      value: member,
    }));
    json += isArray ? '[' : '{';
    waiting.push({ before: isArray ? ']' : '}' });
    for (const member of members.reverse()) waiting.push(member);
  }
  return json;
}

/**
 * JSON.parse() takes any depth, but JSON.stringify() runs out of stack.
 * @param {unknown} value of a parser
 */
function jsonOf(value) {
  try {
    return JSON.stringify(value);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    return deepJsonOf(value);
  }
}

/** @param {any} file a Buffer, or a file of multer, formidable or @fastify/multipart */
async function computeDigest(file) {
  const hash = createHash('sha256');
  const content = Buffer.isBuffer(file) ? file : (file.buffer ?? (await file.toBuffer?.()));
  if (content) return { sha256: hash.update(content).digest('hex'), size: content.length };
  const path = file.path ?? file.filepath;
  if (!path) {
    throw unsupportedBody(
      'the files of this upload are kept somewhere else, so they have no fingerprint. ' +
        'List them in req.files as [{ fieldname, originalname, path }], store them in the ' +
        'handler, or upload them without a key.',
    );
  }
  const stream = createReadStream(path);
  for await (const chunk of stream) hash.update(chunk);
  return { sha256: hash.digest('hex'), size: stream.bytesRead };
}

/** @param {object} file */
function digestOf(file) {
  const digest = digests.get(file) ?? computeDigest(file);
  digests.set(file, digest);
  return digest;
}

/** @param {object} file */
const hashOfFile = async (file) => (await digestOf(file)).sha256;

/**
 * @param {Request} request
 * @returns {any[]}
 */
function filesOfMulter({ file, files }) {
  return [file, ...Object.values(files ?? {}).flat()].filter(Boolean);
}

/** @param {any} file */
const isFileOfFormidable = (file) => typeof file?.filepath === 'string' && !file.path;

/**
 * Such a file does not know the name of its field. A file input that was left empty does not count.
 * @param {Request} request
 */
function filesOfFormidable({ files }) {
  return Object.entries(files ?? {})
    .flatMap(([name, some]) => [some].flat().map((file) => ({ name, file })))
    .filter(({ file }) => isFileOfFormidable(file) && (file.originalFilename || file.size > 0));
}

/**
 * A client can send fields that look like these descriptions, but none with a function or a cycle.
 * @param {any} value
 */
const isFileOfFastify = (value) => typeof value?.toBuffer === 'function';
/** @param {any} value */
function isFieldOfFastify(value) {
  const siblings = [value?.fields?.[value.fieldname]].flat();
  return Boolean(value?.fields) && siblings.includes(value) && !isFileOfFastify(value);
}

/**
 * Whether it is one part of a form, and not a group of them.
 * @param {unknown} value
 */
function isPart(value) {
  const isGroup = typeof value === 'object' && value !== null && !Buffer.isBuffer(value);
  return !isGroup || isFileOfFastify(value) || isFieldOfFastify(value);
}

/**
 * Writes nested values back as names with brackets.
 * @param {string} name
 * @param {any} value
 * @returns {{ name: string, value: any }[]}
 */
function flatten(name, value) {
  if (isPart(value)) return [{ name, value }];
  return Object.entries(value).flatMap(([key, inner]) => flatten(`${name}[${key}]`, inner));
}

/** @param {object} body */
function partsIn(body) {
  return Object.entries(body).flatMap(([name, value]) => {
    // A parser that knows no brackets has left them in the name, so the name itself is repeated.
    const isRepeated = Array.isArray(value) && value.every(isPart);
    return isRepeated ? value.map((one) => ({ name, value: one })) : flatten(name, value);
  });
}

/**
 * multer reads the bytes of a name as Latin-1, unless the client has named a charset.
 * @param {string} name
 */
const bytesInMulter = (name) => (/[\u0100-\uffff]/.test(name) ? bytesOf(name) : name);

/**
 * @param {Request} request whose body a parser has read
 * @param {boolean} isMultipart
 * @returns {Promise<Form>}
 */
async function parsedForm(request, isMultipart) {
  const bytesOfName = isMultipart && !request.raw ? bytesInMulter : bytesOf;
  /** @type {Form} */
  const form = { fields: [], files: [] };
  for (const part of partsIn(request.body ?? {})) {
    const name = bytesOfName(part.name);
    const value = isFieldOfFastify(part.value) ? part.value.value : part.value;
    if (Buffer.isBuffer(value)) {
      form.files.push({ name, fileName: '', ...(await digestOf(value)) });
    } else if (!isFileOfFastify(value)) {
      form.fields.push({
        name,
        value: bytesOf(typeof value === 'string' ? value : (jsonOf(value) ?? '')),
      });
    } else if (value.filename) {
      form.files.push({ name, fileName: bytesOf(value.filename), ...(await digestOf(value)) });
    } else {
      const content = await value.toBuffer();
      if (content.length > 0) form.fields.push({ name, value: content.toString('latin1') });
    }
  }
  // @fastify/multipart has functions of the same names.
  for (const file of filesOfMulter(request).filter((one) => typeof one === 'object')) {
    if (isFileOfFormidable(file)) continue;
    const [name, fileName] = [file.fieldname, file.originalname ?? file.name].map((text) =>
      bytesInMulter(text ?? ''),
    );
    form.files.push({ name, fileName, ...(await digestOf(file)) });
  }
  for (const { name, file } of filesOfFormidable(request)) {
    const fileName = bytesOf(file.originalFilename ?? '');
    form.files.push({ name: bytesOf(name), fileName, ...(await digestOf(file)) });
  }
  return form;
}

module.exports = {
  filesOfMulter,
  hashOfFile,
  isFieldOfFastify,
  isFileOfFastify,
  jsonOf,
  parsedForm,
  unsupportedBody,
};
