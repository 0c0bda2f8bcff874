// A service with one keyed route. Clients can retry POST /orders, and get one order and one response.
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { pool, idempotent } = idempotency(new pg.Pool({ database: 'shop' }), { principal: (req) => req.user.id, transactionWithoutKey: false });

const api = express.Router();
api.post('/orders', async (req, res) => {
  const { rows } = await pool.query('INSERT INTO orders VALUES ($1, $2) RETURNING *', [req.body.sku, req.body.quantity]);
  res.status(201).json(rows[0]);
});

// Finds out who sends the request. Look up your own users or tokens here.
function authenticate(req, res, next) {
  req.user = { id: 42 };
  if (req.headers.authorization === 'Bearer secret') next();
  else res.status(401).json({ detail: 'Send a valid token.' });
}

express().use(express.json(), authenticate, idempotent(api)).listen(8080, '127.0.0.1');
