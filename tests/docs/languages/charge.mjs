// Prints the key that a handler in Node sends to a payment provider, for each Idempotency-Key in
// the arguments.
import { once } from 'node:events';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { pool, idempotent } = idempotency(new pg.Pool(), {
  principal: () => '01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa',
});
const api = express.Router();
// It is not stored.
api.post('/orders', (req, res) => res.status(503).json({ charge: req.idempotency.key('charge') }));
const server = express().use(idempotent(api)).listen(0, '127.0.0.1');
await once(server, 'listening');
for (const key of process.argv.slice(2)) {
  const response = await fetch(`http://127.0.0.1:${server.address().port}/orders`, {
    method: 'POST',
    headers: { 'Idempotency-Key': key },
  });
  console.log((await response.json()).charge);
}
server.close();
server.closeAllConnections();
await pool.end();
