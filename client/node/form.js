// @ts-check
'use strict';
// Forms without JavaScript: the hidden field with their key, and the pages that say why a form was refused.
const { randomUUID } = require('node:crypto');

const FORM = /^(application\/x-www-form-urlencoded|multipart\/form-data)\b/i;

/** A hidden field with a key of its own at each use, a UUID of version 7. */
function idempotencyField() {
  const time = Date.now().toString(16).padStart(12, '0');
  return `<input type="hidden" name="idempotency_key" value="${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}">`;
}

/** @param {string | null | undefined} type of a body */
const isForm = (type) => FORM.test(type ?? '');

/**
 * The different values of the hidden field, if a parser has read a form. A layout and a partial may both have written the field.
 * @param {any} request
 * @returns {unknown[]}
 */
function keysInForm({ headers, body }) {
  if (!isForm(headers['content-type'])) return [];
  const values = [body?.idempotency_key].flat().map((field) => field?.value ?? field); // @fastify/multipart describes its fields
  return [...new Set(values.filter(Boolean))];
}

/** @param {string} title @param {string} text */
const page = (title, text) => `<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>${title}</title>
<h1>${title}</h1>
<p>${text}</p>
</html>`;

/**
 * The page for the code of each error. An application can put its own here.
 * @type {Record<string, string>}
 */
const formPages = {
  idempotency_key_reuse: page('You have already sent this form',
    'What you sent first is saved. What you changed afterwards is not. Open the form again to send something else.'),
  request_in_progress: page('Your request is still running', 'Reload this page in a moment to see its result.'),
};

/**
 * A person reads the response to a form.
 * @template {{ headers: any, body?: any }} Response
 * @param {Response} response
 * @returns {Response}
 */
function readable(response) {
  const text = /^application\/problem/.test(response.headers['Content-Type']) && formPages[JSON.parse(response.body).code];
  return text ? { ...response, headers: { ...response.headers, 'Content-Type': 'text/html; charset=utf-8' }, body: text } : response;
}

module.exports = { formPages, idempotencyField, isForm, keysInForm, readable };
