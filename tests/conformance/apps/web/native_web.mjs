// The native handlers of the services on Hono and Next.js, with Request and Response.
import { Readable } from 'node:stream';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { ATTACHMENT, PAGE, RULES, lines, withoutOrm, work } from '../common/native_handler.mjs';

export const native = idempotency(new pg.Pool(), {
  principal: (request) => request.headers.get('user'),
  atomic: true,
  routes: RULES,
});

const typed = (body, type) => new Response(body, { headers: { 'Content-Type': type } });
const RESPONSES = {
  json: () => Response.json({ name: 'order' }, { status: 201 }),
  text: () => typed('OK', 'text/plain'),
  html: () => typed(PAGE, 'text/html; charset=utf-8'),
  redirect: () => new Response(null, { status: 303, headers: { Location: '/thanks' } }),
  empty: () => new Response(),
  file: () => new Response('name\norder\n', { headers: ATTACHMENT }),
  stream: () => typed(Readable.toWeb(lines()), 'text/plain'),
  missing: (notFound) => notFound(),
};

/**
 * @param {string} kind
 * @param {Request} request
 * @param {() => Response} notFound the framework's way to a 404
 * @param {Pick<Request, 'json' | 'formData'>} reader the framework's way to the body
 */
export async function respondNatively(kind, request, notFound, reader = request) {
  await work(withoutOrm(native.pool), kind, {
    own: request.idempotency,
    statement: request.headers.get('statement'),
    json: () => reader.json(),
    file: async () => (await reader.formData()).get('file').text(),
  });
  return (RESPONSES[kind] ?? RESPONSES.json)(notFound);
}
