// Handlers as people write them in Fastify. tests/conformance/contract.py describes the routes.
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import multipart from '@fastify/multipart';
import { drizzle } from 'drizzle-orm/node-postgres';
import { sql } from 'drizzle-orm';
import Fastify from 'fastify';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { pool, fastify: keyed } = idempotency(new pg.Pool({ max: 10 }), { principal: () => 8 });
const worker = new pg.Pool({ max: 1 });
const db = drizzle(pool);
const insert = (name, on = db) => on.execute(sql`INSERT INTO effects VALUES (${name})`);

const responses = {
  json: (reply, name) => reply.code(201).send({ name }),
  text: (reply) => reply.type('text/plain').send('OK'),
  html: (reply) => reply.type('text/html; charset=utf-8').send('<h1>Thanks, Zoë</h1>'),
  redirect: (reply) => reply.redirect('/thanks', 303),
  empty: (reply) => reply.send(),
  file: (reply, name) => reply.type('text/csv').header('Content-Disposition', 'attachment; filename="effects.csv"').send(`name\r\n${name}\r\n`),
  media: (reply) => reply.code(201).type('application/vnd.api+json').send('{"data":{"type":"effects","id":"7"}}'),
  location: (reply) => reply.code(201).header('Location', '/effects/7').send(),
  digest: (reply) => {
    const body = '{ "b":1.0, "a" : [ ] }';
    return reply.type('application/json').header('Content-Digest', `sha-256=:${createHash('sha256').update(body).digest('base64')}:`).send(body);
  },
};

const app = Fastify({ bodyLimit: 2 ** 23 });
app.register(multipart, { attachFieldsToBody: true, limits: { fileSize: 2 ** 23 } });
await app.register(keyed);
for (const [kind, respond] of Object.entries(responses)) {
  app.post(`/${kind}`, async (request, reply) => {
    await insert(request.body.name);
    return respond(reply, request.body.name);
  });
}
app.post('/found', async ({ body }) => {
  try {
    return (await db.execute(sql`INSERT INTO customers (name) VALUES (${body.name}) RETURNING id`)).rows[0];
  } catch (error) {
    if ((error.cause ?? error).code !== '23505') throw error;
    return (await db.execute(sql`SELECT id FROM customers WHERE name = ${body.name}`)).rows[0];
  }
});
app.post('/optional', async ({ body }, reply) => {
  await insert(body.name);
  await db.execute(sql`NO STATEMENT`).catch(() => {});
  await db.execute(sql`SELECT 1 / 0`).catch(() => {});
  return reply.code(201).send({});
});
app.post('/missing', async ({ body }) => {
  await insert(body.name);
  throw Object.assign(new Error('There is no such thing.'), { statusCode: 404 });
});
app.post('/own', async ({ body }, reply) => {
  await db.transaction(async (transaction) => {
    await insert(body.name, transaction);
    transaction.rollback();
  }).catch(() => {});
  await db.transaction((transaction) => insert(body.name, transaction));
  return reply.code(201).send({});
});
app.post('/parallel', async ({ body }, reply) => {
  await Promise.all([1, 2, 3].map(() => db.transaction((transaction) => insert(body.name, transaction))));
  return reply.code(201).send({});
});
app.post('/changed', async ({ body, idempotency: { attempt } }, reply) => {
  body.name += '!';
  await insert(body.name);
  if (attempt === 1) await db.execute(sql.raw("DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$"));
  return reply.code(201).send({});
});
app.post('/form', async ({ body }, reply) => {
  if (!body.name) return reply.type('text/html').send('<form method="post">The name is missing. <input name="name"></form>');
  await insert(body.name);
  return reply.redirect('/thanks', 303);
});
app.post('/upload', async ({ body }, reply) => {
  const content = await body.file.toBuffer();
  await insert(content.toString());
  return reply.code(201).send({ size: content.length });
});
app.post('/job', async ({ body: { name }, idempotency: request }, reply) => {
  await insert(name);
  request.onCommit(async () => {
    const { rows: [{ count }] } = await worker.query('SELECT count(*) FROM effects WHERE name = $1', [name]);
    await worker.query('INSERT INTO effects VALUES ($1)', [`${name} ${count}`]);
  });
  return reply.code(201).send({});
});
app.post('/stream', async ({ body }, reply) => {
  await insert(body.name);
  return reply.type('text/plain').send(Readable.from(Array.from({ length: 100 }, (_, n) => `${n}\n`)));
});
app.post('/idle', async () => ({}));

console.log(`listening on ${await app.listen({ port: 0, host: '127.0.0.1' })}`);
