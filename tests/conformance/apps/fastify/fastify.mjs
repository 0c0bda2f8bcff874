// The orders service on Fastify and Kysely.
import Fastify from 'fastify';
import { CompiledQuery, Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import * as rules from '../common/orders.mjs';

const { pool, fastify: keyed } = idempotency(new pg.Pool({ max: 32 }), { principal: (request) => request.user.id });
const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
const order = ['id', 'version', 'sku', 'quantity'];
const ownOrder = ({ params, user }) => (where) => where.and({ id: rules.idOf(params), principal_id: user.id });

const app = Fastify();
app.setErrorHandler((error, request, reply) => {
  const document = rules.documentOf(error, request.headers['correlation-id']);
  return reply.code(document.status).header('Content-Type', 'application/problem+json').send(Buffer.from(JSON.stringify(document)));
});
app.setNotFoundHandler(() => { throw new rules.Problem(404, 'not_found', 'There is nothing at this path.'); });
app.addHook('onRequest', async (request, reply) => {
  reply.header('Correlation-Id', rules.correlationIdOf(request.headers));
});
// Clients may announce JSON and send nothing.
const parse = app.getDefaultJsonParser('error', 'error');
app.addContentTypeParser('application/json', { parseAs: 'string' }, (request, body, done) => (body ? parse(request, body, done) : done(null)));
app.get('/health', () => ({ status: 'ok' }));

app.register(async (api) => {
  api.addHook('onRequest', async (request) => {
    request.user = await db.selectFrom('principals').selectAll().where('id', '=', rules.tokenOf(request.headers)).executeTakeFirst();
    if (!request.user) throw rules.unauthorized();
  });
  api.get('/tokens', (request, reply) => rules.notAllowed(reply.header('Allow', 'POST')));
  api.post('/notes', async (request, reply) => { // before the plugin, so the key has no effect
    const note = { ...rules.noteOf(request.body), principal_id: request.user.id };
    reply.code(201);
    return db.insertInto('notes').values(note).returning(['id', 'text']).executeTakeFirst();
  });

  await api.register(keyed);
  api.get('/orders', async ({ user }) => (
    { orders: await db.selectFrom('orders').select(order).where('principal_id', '=', user.id).orderBy('created_at').orderBy('id').execute() }));
  api.post('/orders', async (request, reply) => {
    const redirect = rules.demoRedirect(request);
    if (redirect) return reply.code(redirect).send();
    const values = { ...rules.orderOf(request.body), principal_id: request.user.id };
    const made = await db.insertInto('orders').values(values).returning(order).executeTakeFirst();
    const status = await rules.demoBehaviour(request, (statement) => db.executeQuery(CompiledQuery.raw(statement)));
    return status ? reply.code(status).send() : reply.code(201).send(made);
  });
  api.put('/orders/:id', async (request) => {
    const { 'if-match': ifMatch } = request.headers;
    rules.requireVersion(ifMatch);
    const changes = rules.orderOf(request.body);
    return db.transaction().execute(async (transaction) => {
      const found = await transaction.selectFrom('orders').select('version').where(ownOrder(request)).forUpdate().executeTakeFirst();
      if (!found) throw rules.notFound();
      rules.checkVersion(ifMatch, found.version);
      return transaction.updateTable('orders').set({ ...changes, version: sql`version + 1` }).where(ownOrder(request)).returning(order).executeTakeFirst();
    });
  });
  api.delete('/orders/:id', async (request, reply) => {
    const { numDeletedRows } = await db.deleteFrom('orders').where(ownOrder(request)).executeTakeFirst();
    if (!numDeletedRows) throw rules.notFound();
    return reply.code(204).send();
  });
  api.post('/tokens', async (request, reply) => {
    const { secret, secretSha256 } = rules.newSecret();
    const values = { principal_id: request.user.id, secret_sha256: secretSha256 };
    const { id } = await db.insertInto('tokens').values(values).returning('id').executeTakeFirst();
    request.idempotency.oneTimeSecret();
    return reply.code(201).send({ id, secret });
  });
}, { prefix: '/api/v1' });

console.log(`listening on ${await app.listen({ port: 0, host: '127.0.0.1' })}`);
