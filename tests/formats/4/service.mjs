// Own commits, replayed cookies and temporary statuses in Express.
import express from 'express';
import pg from 'pg';
import { current, protect } from 'pg-idempotency';

const pool = new pg.Pool();
const protection = protect(pool, {
  principal: (req) => req.get('User'),
  atomic: false,
  routes: (req) =>
    req.path === '/payments' ? { temporaryStatuses: [409] } : { replayCookies: ['basket'] },
});

async function insert(name) {
  const statement = 'INSERT INTO effects (name) VALUES ($1) RETURNING id';
  const { rows } = await pool.query(statement, [`express ${name}`]);
  return rows[0].id;
}

const app = express();
app.use(express.json(), protection);
app.post('/orders', async (req, res) => {
  const id = await insert('order');
  res.status(201).set('Set-Cookie', `basket=${id}`).type('text').send(`order ${id}`);
});
app.post('/sold-out', async (req, res) => {
  res
    .status(409)
    .type('text')
    .send(`refusal ${await insert('refusal')}`);
});
app.post('/payments', async (req, res) => {
  if (!('unmarked' in req.query)) await current().markEffect();
  if (req.get('Bank') === 'down') {
    res
      .status('temporary' in req.query ? 409 : 502)
      .type('text')
      .send('the bank is down');
  } else {
    res
      .status(201)
      .type('text')
      .send(`payment ${await insert('payment')}`);
  }
});

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
process.once('SIGTERM', async () => {
  await new Promise((resolve) => server.close(resolve));
  await protection.drain();
  await pool.end();
});
