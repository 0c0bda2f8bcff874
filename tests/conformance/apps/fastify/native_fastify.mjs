// The native handlers of the service on Fastify, with Kysely.
import { Kysely, PostgresDialect, sql } from 'kysely-0.27';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { ATTACHMENT, CSV, PAGE, Refused, lines, work } from '../common/native_handler.mjs';

const { pool, fastify } = idempotency(new pg.Pool(), { principal: ({ headers }) => headers.user });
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
  file: (reply) => reply.headers(ATTACHMENT).send(CSV),
  stream: (reply) => reply.type('text/plain').send(lines()),
  missing: () => Promise.reject(Object.assign(new Error('missing'), { statusCode: 404 })),
};

/** @param {import('fastify').FastifyInstance} scope */
export async function nativeRoutes(scope) {
  scope.setErrorHandler((error, request, reply) =>
    error instanceof Refused ? reply.code(409).send({ code: 'refused' }) : reply.send(error),
  );
  scope.addHook('onRequest', async ({ headers }, reply) => {
    reply.header('Correlation-Id', headers['correlation-id'] ?? 'none');
  });
  await scope.register(fastify);
  scope.all('/native/:kind', async (request, reply) => {
    await work(orm, request.params.kind, {
      own: request.idempotency,
      statement: request.headers.statement,
      json: () => request.body,
      file: () => request.body.file.toBuffer(),
    });
    return (RESPONSES[request.params.kind] ?? RESPONSES.json)(reply);
  });
}
