// The native handlers of the service on Fastify, with Kysely.
import { createReadStream } from 'node:fs';
import { Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import {
  ATTACHMENT,
  PAGE,
  RULES,
  csvFile,
  isRefusal,
  lines,
  work,
} from '../common/native_handler.mjs';

const { pool, fastify } = idempotency(new pg.Pool(), {
  principal: ({ headers }) => headers.user,
  atomic: true,
  routes: RULES,
});
/** @returns {import('../common/native_handler.mjs').Orm} */
const ormOf = (db) => ({
  insert: (table, name) => db.insertInto(`conformance.${table}`).values({ name }).execute(),
  query: async (statement) => (await sql.raw(statement).execute(db)).rows,
  transaction: (inner) => db.transaction().execute((transaction) => inner(ormOf(transaction))),
});
const orm = ormOf(new Kysely({ dialect: new PostgresDialect({ pool }) }));

const RESPONSES = {
  json(reply) {
    reply.code(201);
    return { name: 'order' };
  },
  text: (reply) => reply.type('text/plain').send('OK'),
  html: (reply) => reply.type('text/html; charset=utf-8').send(PAGE),
  redirect: (reply) => reply.redirect('/thanks', 303),
  empty: (reply) => reply.send(),
  file: (reply) => reply.headers(ATTACHMENT).send(createReadStream(csvFile())),
  stream: (reply) => reply.type('text/plain').send(lines()),
  missing: () => Promise.reject(Object.assign(new Error('missing'), { statusCode: 404 })),
};

async function respond(request, reply) {
  if (request.params.kind === 'known') reply.send('known');
  if (reply.sent) return reply;
  await work(orm, request.params.kind, {
    own: request.idempotency,
    statement: request.headers.statement,
    json: () => request.body,
    file: () => request.body.file.toBuffer(),
  });
  return (RESPONSES[request.params.kind] ?? RESPONSES.json)(reply);
}

/** @param {import('fastify').FastifyInstance} scope */
export async function nativeRoutes(scope) {
  scope.setErrorHandler((error, request, reply) =>
    isRefusal(error) ? reply.code(409).send({ code: 'refused' }) : reply.send(error),
  );
  scope.addHook('onRequest', async ({ headers }, reply) => {
    reply.header('Correlation-Id', headers['correlation-id'] ?? 'none');
    if (headers['response-type']) reply.type(headers['response-type']);
  });
  scope.addHook('onSend', ({ headers }, reply, payload, done) => {
    if (headers.token) reply.header('Token', headers.token);
    done();
  });
  await scope.register(fastify);
  for (const path of ['/native/:kind', '/native/own/:kind']) scope.all(path, respond);
}
