// The orders service on Express and Drizzle.
import { and, asc, eq, sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { customType, integer, pgTable, text, timestamp, uuid } from 'drizzle-orm/pg-core';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import * as rules from '../common/orders.mjs';

const { default: express } = await import(process.env.EXPRESS ?? 'express');

const bytea = customType({ dataType: () => 'bytea' });
const principals = pgTable('principals', { id: uuid() });
const orders = pgTable('orders', {
  id: uuid().defaultRandom(), principalId: uuid('principal_id'), sku: text(), quantity: integer(), version: integer().default(1), createdAt: timestamp('created_at').defaultNow(),
});
const tokens = pgTable('tokens', { id: uuid().defaultRandom(), principalId: uuid('principal_id'), secretSha256: bytea('secret_sha256') });
const notes = pgTable('notes', { id: uuid().defaultRandom(), principalId: uuid('principal_id'), text: text() });

const { pool, idempotent } = idempotency(new pg.Pool({ max: 32 }), { principal: (req) => req.user.id });
const db = drizzle(pool);
const order = { id: orders.id, version: orders.version, sku: orders.sku, quantity: orders.quantity };
const ownOrder = (req) => and(eq(orders.id, rules.idOf(req.params)), eq(orders.principalId, req.user.id));
// Express 4 does not pass on the errors of async handlers.
const route = (handler) => (req, res, next) => handler(req, res, next).catch(next);

const api = express.Router();
api.get('/orders', route(async (req, res) => {
  res.json({ orders: await db.select(order).from(orders).where(eq(orders.principalId, req.user.id)).orderBy(asc(orders.createdAt), asc(orders.id)) });
}));
api.post('/orders', route(async (req, res) => {
  const redirect = rules.demoRedirect(req);
  if (redirect) return res.status(redirect).end();
  const [made] = await db.insert(orders).values({ ...rules.orderOf(req.body), principalId: req.user.id }).returning(order);
  const status = await rules.demoBehaviour(req, (statement) => db.execute(sql.raw(statement)));
  return status ? res.status(status).end() : res.status(201).json(made);
}));
api.put('/orders/:id', route(async (req, res) => {
  rules.requireVersion(req.headers['if-match']);
  const changes = rules.orderOf(req.body);
  await db.transaction(async (tx) => {
    const [found] = await tx.select(order).from(orders).where(ownOrder(req)).for('update');
    if (!found) throw rules.notFound();
    rules.checkVersion(req.headers['if-match'], found.version);
    const [made] = await tx.update(orders).set({ ...changes, version: found.version + 1 }).where(ownOrder(req)).returning(order);
    res.json(made);
  });
}));
api.delete('/orders/:id', route(async (req, res) => {
  const { rowCount } = await db.delete(orders).where(ownOrder(req));
  if (!rowCount) throw rules.notFound();
  res.status(204).end();
}));
api.post('/tokens', route(async (req, res) => {
  const { secret, secretSha256 } = rules.newSecret();
  const [{ id }] = await db.insert(tokens).values({ principalId: req.user.id, secretSha256 }).returning();
  req.idempotency.oneTimeSecret();
  res.status(201).json({ id, secret });
}));

const app = express();
app.get('/health', (req, res) => res.json({ status: 'ok' }));
app.use((req, res, next) => {
  res.set('Correlation-Id', rules.correlationIdOf(req.headers));
  next();
});
app.use('/api/v1', route(async (req, res, next) => {
  [req.user] = await db.select().from(principals).where(eq(principals.id, rules.tokenOf(req.headers)));
  if (!req.user) throw rules.unauthorized();
  next();
}));
app.use(express.json({ limit: '1mb' }));
app.post('/api/v1/notes', route(async (req, res) => { // without idempotent(), the key has no effect
  const [{ id, text: written }] = await db.insert(notes).values({ ...rules.noteOf(req.body), principalId: req.user.id }).returning();
  res.status(201).json({ id, text: written });
}));
app.get('/api/v1/tokens', (req, res) => rules.notAllowed(res.set('Allow', 'POST')));
app.use('/api/v1', idempotent(api));
app.use(() => { throw new rules.Problem(404, 'not_found', 'There is nothing at this path.'); });
app.use((error, req, res, next) => {
  const document = rules.documentOf(error, req.headers['correlation-id']);
  res.status(document.status).setHeader('Content-Type', 'application/problem+json').end(JSON.stringify(document));
});
const server = app.listen(0, '127.0.0.1', () => console.log(`listening on http://127.0.0.1:${server.address().port}`));
