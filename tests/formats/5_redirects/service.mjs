// An Express service with own commits, which writes and then sends the status in the header Reply.
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const pool = new pg.Pool();
const protection = protect(pool, { principal: (req) => req.get('User'), atomic: false });

const app = express();
app.use(express.json(), protection);
app.post('/:name', async (req, res) => {
  await pool.query('INSERT INTO effects (name) VALUES ($1)', [req.params.name]);
  res
    .status(Number(req.get('Reply')))
    .location('/payments')
    .json({});
});

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
process.once('SIGTERM', async () => {
  await new Promise((resolve) => server.close(resolve));
  await protection.drain();
  await pool.end();
});
