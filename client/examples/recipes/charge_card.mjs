// POST /payments charges a card once. A rollback cannot undo a charge, so the handler commits in
// steps, and sends the bank the same key in every retry. After a crash, the retry runs the
// remaining steps. docs/external.md has the rules for steps, and schema.sql the tables.
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { pool, inSteps } = idempotency(new pg.Pool({ database: 'shop' }), {
  principal: (req) => req.user.id,
});

/**
 * Returns the decision of the bank, or null while the bank works on another request with this id.
 * Everything else is an error, so the next retry asks again.
 * @type {(id: string, amount: number) => Promise<{ id: number | null } | null>}
 */
async function charge(id, amount) {
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': id };
  const response = await fetch(`${process.env.PROVIDER}/charges`, {
    method: 'POST',
    headers,
    body: JSON.stringify({ amount }),
    signal: AbortSignal.timeout(30_000),
  });
  if (response.status === 402) return { id: null }; // declined
  if (response.status === 409) return null;
  if (!response.ok) throw new Error(`the bank responded with ${response.status}`);
  return response.json();
}

const users = new Map([['Bearer secret', { id: 42 }]]); // stands for your own users
const authenticate = (req, res, next) => {
  req.user = users.get(req.headers.authorization);
  if (!req.user) return res.sendStatus(401);
  next();
};
const app = express().use(express.json(), authenticate);
app.post(
  '/payments',
  inSteps(async (req, res) => {
    const { step, key } = req.idempotency;
    const id = key('payment');
    const {
      rows: [payment],
    } = await step('reserve', () =>
      pool.query(
        `INSERT INTO payments (id, amount) VALUES ($1, $2)
         ON CONFLICT (id) DO UPDATE SET id = excluded.id RETURNING charge`,
        [id, req.body.amount],
      ),
    );
    // A late retry may come when the server and the bank have forgotten their keys.
    const decision = payment.charge ? { id: payment.charge } : await charge(id, req.body.amount);
    if (!decision) {
      // A 409 with this code is never stored, and tells the client to retry with the same key.
      res.status(409).set('Retry-After', '1').json({ code: 'request_in_progress' });
      return;
    }
    await step('finish', () =>
      pool.query('UPDATE payments SET charge = $2 WHERE id = $1', [id, decision.id]),
    );
    if (decision.id) res.status(201).json(decision);
    else res.status(422).json({ code: 'card_declined' });
  }),
);
app.listen(8080, '127.0.0.1');
