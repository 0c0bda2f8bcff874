// A site of Express with the form of the package's README. Started by tests/conformance/forms.sh.
import { readFile } from 'node:fs/promises';
import express from 'express';
import pg from 'pg';
import { idempotency, idempotencyField } from 'pg-idempotency';

const { pool, idempotent } = idempotency(new pg.Pool(), { principal: () => 42 });
const app = express().use(express.urlencoded());
const readme = await readFile(process.argv[2], 'utf8');
const [, route] = /import \{ idempotencyField \} from 'pg-idempotency';\n([^`]*`[^`]*`[^`]*)```/.exec(readme);
new Function('app', 'idempotencyField', route)(app, idempotencyField);
app.post('/form', idempotent(async (req, res) => {
  await pool.query('INSERT INTO records VALUES ($1)', [req.body.sku]);
  res.redirect(303, '/thanks');
}));
app.get('/thanks', (req, res) => res.send('Thank you.'));
const server = app.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`));
