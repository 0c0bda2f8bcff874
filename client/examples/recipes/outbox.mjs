// POST /orders creates an order and a message about it. Both commit together with the key, so a
// retry cannot duplicate the message, and an error response rolls it back. relay() then sends the
// messages from the table outbox, which is in schema.sql.
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { pool, idempotent } = idempotency(new pg.Pool({ database: 'shop' }), {
  atomic: true,
  principal: (req) => req.user.id,
  keyRequired: true,
});

const api = express.Router();
api.post('/orders', async (req, res) => {
  const {
    rows: [order],
  } = await pool.query(
    'INSERT INTO orders (sku, quantity) VALUES ($1, $2) RETURNING id, sku, quantity',
    [req.body.sku, req.body.quantity],
  );
  await pool.query('INSERT INTO outbox (topic, message) VALUES ($1, $2)', ['order.created', order]);
  if (order.quantity > 100) res.status(409).json({ code: 'out_of_stock' });
  else res.status(201).json(order);
});
const users = new Map([['Bearer secret', { id: 42 }]]); // stands for your own users
const authenticate = (req, res, next) => {
  req.user = users.get(req.headers.authorization);
  if (!req.user) return res.sendStatus(401);
  next();
};
express().use(express.json(), authenticate, idempotent(api)).listen(8080, '127.0.0.1');

/**
 * Sends the messages in their order. A second relay waits for the first one. If a relay stops in
 * between, a message goes out again, with the same id.
 * @param {(row: { id: number, topic: string, message: unknown }) => unknown} send
 */
export async function relay(send) {
  const client = await pool.connect();
  const ignore = () => {};
  client.on('error', ignore); // or a lost connection would end the process
  try {
    await client.query('BEGIN');
    const { rows } = await client.query(
      `DELETE FROM outbox USING (SELECT id FROM outbox ORDER BY id LIMIT 100 FOR UPDATE) AS next
       WHERE outbox.id = next.id RETURNING outbox.*`,
    );
    for (const message of rows.sort((a, b) => a.id - b.id)) await send(message);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.off('error', ignore).release();
  }
}
