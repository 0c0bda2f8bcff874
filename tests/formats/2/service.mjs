// Redirects, forms, uploads and steps in Express, and in handlers of the Fetch API.
import express from 'express';
import multer from 'multer';
import pg from 'pg';
import { formPages, idempotency, idempotencyField } from 'pg-idempotency';

const { pool, idempotent, inSteps, keyed } = idempotency(new pg.Pool(), {
  principal: () => 'express',
  atomic: true,
});
formPages.idempotency_key_reuse = '<h1>Sent before</h1>';

async function insert(name) {
  const { rows } = await pool.query('INSERT INTO effects (name) VALUES ($1) RETURNING id', [name]);
  return rows[0].id;
}

const api = express.Router();
api.get('/form', (req, res) => res.send(`<form method="post">${idempotencyField()}</form>`));
api.post('/redirect', async (req, res) => {
  req.idempotency.onCommit(() => console.log('committed'));
  res.redirect(303, `/effects/${await insert('express redirect')}`);
});
api.post('/form', async (req, res) => res.send(`<p>${await insert('express form')}</p>`));
api.post('/upload', async (req, res) => {
  const id = await insert('express upload');
  res.status(201).type('text').send(`${id} ${req.file.size}`);
});
api.post(
  '/steps',
  inSteps(async (req, res) => {
    const { step, key } = req.idempotency;
    const reserved = await step('reserve', async () => {
      await insert('express reserve');
      return key('charge');
    });
    if (req.headers.bank === 'down') throw new Error('the bank is down');
    await step('finish', () => insert('express finish'));
    res
      .status(201)
      .type('text')
      .send(`same key: ${reserved === key('charge')}`);
  }),
);

const web = keyed(async (request) => {
  const { sku } = await request.json();
  return new Response(`${await insert('express web')} ${sku}`, { status: 201 });
});

const app = express();
app.post('/web', express.text({ type: '*/*' }), async (req, res) => {
  const { headers, body } = req;
  const response = await web(new Request('http://shop/web', { method: 'POST', headers, body }));
  res.status(response.status).set(Object.fromEntries(response.headers));
  res.end(await response.text());
});
app.use(express.json(), express.urlencoded(), multer().single('file'), idempotent(api));
const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
