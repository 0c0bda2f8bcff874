// The conformance service on Hono, with keyed() or with the middleware.
// ../express/protocol.sh starts it.
import { once } from 'node:events';
import { serve } from '@hono/node-server';
import { Hono } from 'hono';
import {
  prepareEarly,
  routesWith,
  runBeforeSteps,
  runScript,
} from '../common/protocol_handler.mjs';

const app = new Hono().onError((error, c) => c.text(error.message, 500));
app.use(async (c, next) => {
  c.set('early', await prepareEarly(c.req.header('prepare'), c.env.outgoing));
  await next();
});

for (const route of routesWith((request) => request.headers.get('user'))) {
  const respond = async (c) => {
    const request = {
      script: c.req.header('script'),
      own: c.req.raw.idempotency,
      json: () => c.req.json(),
      responded: once(c.env.outgoing, 'close'),
      signal: c.req.raw.signal,
      early: c.get('early'),
    };
    const { status, headers, body } = await runScript(route, request);
    return new Response(body.length > 0 ? body : null, { status, headers });
  };
  const inSteps = route.inSteps(respond);
  const respondInSteps = async (c) => {
    await runBeforeSteps(route, c.req.header('script'));
    return inSteps(c);
  };
  const handler = route.hasSteps ? respondInSteps : respond;
  if (process.env.SERVICE === 'hono_middleware') app.post(route.path, route.hono, handler);
  else app.post(route.path, route.keyed(handler));
}

serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) => {
  console.log(`listening on http://127.0.0.1:${port}`);
});
