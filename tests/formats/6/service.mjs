// An Express service that seals its rows, and sends the status in the header Reply.
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const pool = new pg.Pool();
const protection = protect(pool, {
  principal: (req) => req.get('User'),
  guest: (req) => req.get('Cart'),
  routes: { '/orders': { replayCookies: ['basket'] }, '/steps': { atomic: true } },
});

async function insert(name) {
  const { rows } = await pool.query('INSERT INTO effects (name) VALUES ($1) RETURNING id', [name]);
  return rows[0].id;
}

const app = express();
app.use(express.json(), protection);
app.post('/preview', (req, res) => res.type('html').send('<p>5</p>'));
app.post(
  '/steps',
  protection.inSteps(async (req, res) => {
    const seat = await req.idempotency.step('reserve', () => insert('reserve'));
    if (req.get('Bank') === 'down') return res.sendStatus(502);
    await req.idempotency.step('finish', () => insert('finish'));
    return res.status(201).send(`seat ${seat}`);
  }),
);
app.post('/:name', async (req, res) => {
  const id = await insert(req.params.name);
  res.status(Number(req.get('Reply'))).set({ Location: '/orders', Authorization: `Bearer ${id}` });
  if (req.path === '/orders') res.set('Set-Cookie', `basket=${id}`);
  res.json({ version: id, lines: Array(Number(req.get('Lines') ?? 1)).fill('A-1 x2') });
});

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
process.once('SIGTERM', async () => {
  await new Promise((resolve) => server.close(resolve));
  await protection.drain();
  await pool.end();
});
