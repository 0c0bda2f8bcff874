// This file is only compiled: keyed() has to fit the types of Hono's handlers.
import { Hono } from 'hono';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const { keyed } = idempotency(new pg.Pool(), { principal: () => 10 });
new Hono().post(
  '/',
  keyed((c) => c.json({ attempt: c.req.raw.idempotency?.attempt })),
);
