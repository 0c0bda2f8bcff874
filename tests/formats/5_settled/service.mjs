// A refund with own commits in Express, and a route with which an operator resolves its key.
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const RESOLVE = `SELECT idempotency_resolve(principal_id, key, status, body, headers)
  FROM idempotency_unknown_outcomes(),
    jsonb_to_record($1) AS response (status integer, body jsonb, headers jsonb)`;

const pool = new pg.Pool();
const protection = protect(pool, { principal: (req) => req.get('User'), atomic: false });

const app = express();
app.use(express.json(), protection);
app.post('/refunds', async (req, res) => {
  await pool.query("INSERT INTO effects (name) VALUES ('express refund')");
  res.sendStatus(req.get('Bank') === 'down' ? 502 : 200);
});
app.post('/resolve', async (req, res) => {
  await pool.query(RESOLVE, [req.body]);
  res.sendStatus(200);
});

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
process.once('SIGTERM', async () => {
  await new Promise((resolve) => server.close(resolve));
  await protection.drain();
  await pool.end();
});
