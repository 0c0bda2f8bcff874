// A site of Express with the manual's form, whose code is the argument. Started by tests/conformance/forms.sh.
import express from 'express';
import pg from 'pg';
import { idempotency, idempotencyField } from 'pg-idempotency';

const { pool, idempotent } = idempotency(new pg.Pool(), { principal: () => 42 });
const app = express().use(express.urlencoded());
const route = process.argv[2].replace(/^import .*/m, '');
new Function('app', 'idempotencyField', route)(app, idempotencyField);
app.post('/form', idempotent(async (req, res) => {
  await pool.query('INSERT INTO records VALUES ($1)', [req.body.sku]);
  res.redirect(303, '/thanks');
}));
app.get('/thanks', (req, res) => res.send('Thank you.'));
const server = app.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`));
