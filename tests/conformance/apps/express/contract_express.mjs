// Handlers as people write them in Express. tests/conformance/contract.py describes the routes.
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import multer from 'multer';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { default: express } = await import(process.env.EXPRESS ?? 'express');
const { pool, idempotent } = idempotency(new pg.Pool({ max: 10 }), { principal: () => 7 });
const worker = new pg.Pool({ max: 1 });
const insert = (name, client = pool) => client.query('INSERT INTO effects VALUES ($1)', [name]);

async function inTransaction(work) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await work(client);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

const responses = {
  json: (res, name) => res.status(201).json({ name }),
  text: (res) => res.sendStatus(200),
  html: (res) => res.send('<h1>Thanks, Zoë</h1>'),
  redirect: (res) => res.status(303).location('/thanks').end(),
  empty: (res) => res.end(),
  file: (res, name) => res.attachment('effects.csv').send(`name\r\n${name}\r\n`),
  media: (res) => res.status(201).type('application/vnd.api+json').send('{"data":{"type":"effects","id":"7"}}'),
  location: (res) => res.status(201).location('/effects/7').end(),
  digest: (res) => {
    const body = '{ "b":1.0, "a" : [ ] }';
    res.set('Content-Digest', `sha-256=:${createHash('sha256').update(body).digest('base64')}:`).type('json').send(body);
  },
};

const router = express.Router();
// Express 4 does not pass on the errors of async handlers.
const api = { post: (path, handler) => router.post(path, (req, res, next) => Promise.resolve(handler(req, res)).catch(next)) };
for (const [kind, respond] of Object.entries(responses)) {
  api.post(`/${kind}`, async (req, res) => {
    await insert(req.body.name);
    respond(res, req.body.name);
  });
}
api.post('/found', async (req, res) => {
  const { name } = req.body;
  try {
    const { rows } = await pool.query('INSERT INTO customers (name) VALUES ($1) RETURNING id', [name]);
    res.json(rows[0]);
  } catch (error) {
    if (error.code !== '23505') throw error;
    const { rows } = await pool.query('SELECT id FROM customers WHERE name = $1', [name]);
    res.json(rows[0]);
  }
});
api.post('/optional', async (req, res) => {
  // As GraphQL runs the fields of a query.
  await Promise.allSettled([pool.query('INSERT INTO no_such_table VALUES ($1)', [1]), pool.query('SELECT no_such_column'), insert(req.body.name)]);
  for (const wrong of ['NO STATEMENT', 'SELECT 1 / 0', 'SELECT 1; NO STATEMENT']) await pool.query(wrong).catch(() => {});
  res.status(201).json({});
});
api.post('/missing', async (req) => {
  await insert(req.body.name);
  throw Object.assign(new Error('There is no such thing.'), { status: 404 });
});
api.post('/own', async (req, res) => {
  await inTransaction(async (client) => {
    await insert(req.body.name, client);
    throw new Error('undo');
  }).catch(() => {});
  await inTransaction((client) => insert(req.body.name, client));
  res.status(201).json({});
});
api.post('/parallel', async (req, res) => {
  await Promise.all([1, 2, 3].map(() => inTransaction((client) => insert(req.body.name, client))));
  res.status(201).json({});
});
api.post('/changed', async (req, res) => {
  req.body.name += '!';
  await insert(req.body.name);
  if (req.idempotency.attempt === 1) await pool.query("DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$");
  res.status(201).json({});
});
api.post('/form', async (req, res) => {
  if (!req.body.name) return res.send('<form method="post">The name is missing. <input name="name"></form>');
  await insert(req.body.name);
  return res.redirect(303, '/thanks');
});
api.post('/upload', async (req, res) => {
  await insert(req.file.buffer.toString());
  res.status(201).json({ size: req.file.size });
});
api.post('/job', async (req, res) => {
  const { name } = req.body;
  await insert(name);
  req.idempotency.onCommit(async () => {
    const { rows: [{ count }] } = await worker.query('SELECT count(*) FROM effects WHERE name = $1', [name]);
    await insert(`${name} ${count}`, worker);
  });
  res.status(201).json({});
});
api.post('/stream', async (req, res) => {
  await insert(req.body.name);
  Readable.from(Array.from({ length: 100 }, (_, n) => `${n}\n`)).pipe(res.type('text'));
});
api.post('/idle', (req, res) => res.json({}));

const app = express();
app.use(express.json(), multer().single('file'), idempotent(router));
const server = app.listen(0, '127.0.0.1', () => console.log(`listening on http://127.0.0.1:${server.address().port}`));
