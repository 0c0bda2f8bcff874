// The handlers of contract_web.mjs in Hono.
import { serve } from '@hono/node-server';
import { Hono } from 'hono';
import { handlers, keyed } from './contract_web.mjs';

const app = new Hono();
for (const [kind, handler] of Object.entries<any>(handlers)) {
  app.post(`/${kind}`, keyed((c) => handler(c.req, c.req.raw.idempotency, () => c.notFound())));
}
serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) => console.log(`listening on http://127.0.0.1:${port}`));
