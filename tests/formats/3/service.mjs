// Tenants, guests, binary bodies, forms, uploads and steps in Express.
import express from 'express';
import multer from 'multer';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { pool, idempotent, inSteps } = idempotency(new pg.Pool(), {
  principal: (req) => req.get('User'),
  guest: (req) => req.get('Cart'),
  tenant: (req) => req.get('Tenant'),
  routes: { 'POST /events': { ignoredFields: ['/sent_at'], ttl: '30 days' } },
  atomic: true,
});

async function insert(name) {
  const statement = 'INSERT INTO effects (name) VALUES ($1) RETURNING id';
  const { rows } = await pool.query(statement, [`express ${name}`]);
  return rows[0].id;
}

const api = express.Router();
api.post(['/orders', '/events'], async (req, res) => {
  res.status(201).json({ number: await insert('order'), version: 1 });
});
api.post('/sold-out', (req, res) => res.status(409).json({ code: 'sold_out' }));
api.post('/image', async (req, res) => {
  res.attachment(`${await insert('image')}.png`).send(Buffer.from([0x89, 0x00, 0xff]));
});
api.post('/form', async (req, res) => res.send(`<p>${await insert('form')}</p>`));
api.post('/redirect', async (req, res) => {
  res
    .status(303)
    .location(`/effects/${await insert('redirect')}`)
    .end();
});
api.post('/upload', async (req, res) => {
  const id = await insert('upload');
  res.status(201).type('text').send(`${id} ${req.file.size}`);
});
api.post(
  '/steps',
  inSteps(async (req, res) => {
    const { step, key } = req.idempotency;
    const reserved = await step('reserve', async () => {
      await insert('reserve');
      return key('charge');
    });
    if (req.get('Bank') === 'down') throw new Error('the bank is down');
    await step('finish', () => insert('finish'));
    res
      .status(201)
      .type('text')
      .send(`same key: ${reserved === key('charge')}`);
  }),
);

const app = express();
app.use(express.json(), express.urlencoded(), multer().single('file'), idempotent(api));
const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
