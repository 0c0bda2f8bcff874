import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const pool = new pg.Pool({ database: 'shop' });
const users = new Map([['Bearer secret', { id: 42 }]]); // stands for your own users

function authenticate(req, res, next) {
  req.user = users.get(req.headers.authorization);
  if (!req.user) return res.sendStatus(401);
  next();
}

const app = express().use(express.json(), authenticate);
app.use(protect(pool, { principal: (req) => req.user?.id }));

app.post('/orders', async (req, res) => {
  const { sku, quantity } = req.body;
  await pool.query('INSERT INTO orders VALUES ($1, $2)', [sku, quantity]);
  res.status(201).json({ sku, quantity });
});
app.listen(8080, '127.0.0.1');
