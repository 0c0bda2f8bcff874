// The conformance service on Hono, with keyed() or with the middleware.
// ../run.sh starts it.
import { once } from 'node:events';
import { serve } from '@hono/node-server';
import { Hono } from 'hono';
import { HTTPException } from 'hono/http-exception';
import {
  beginOuter,
  prepareEarly,
  routesWith,
  runScript,
  signInLate,
  watchClient,
  withSteps,
} from '../common/protocol_handler.mjs';
import { Refused } from '../common/native_handler.mjs';
import { native, respondNatively } from './native_web.mjs';

const protect = ({ hono, keyed }, handler) =>
  process.env.SERVICE === 'hono_middleware' ? [hono, handler] : [keyed(handler)];

const app = new Hono().onError((error, c) => {
  if (error instanceof HTTPException) return error.getResponse();
  return error instanceof Refused ? c.json({ code: 'refused' }, 409) : c.text(error.message, 500);
});
app.use(async (c, next) => {
  const outer = await beginOuter(c.req.header('outer'));
  c.set('early', outer?.pool ?? (await prepareEarly(c.req.header('prepare'), c.env.outgoing)));
  await next();
  if (await outer?.end()) c.res = new Response(null, { status: 500 });
  for (const name of ['Correlation-Id', 'Token'])
    if (c.req.header(name)) c.header(name, c.req.header(name));
});

for (const route of routesWith((request) => request.headers.get('user'))) {
  const respond = async (c) => {
    signInLate(c.req.raw);
    const request = {
      script: c.req.header('script'),
      own: c.req.raw.idempotency,
      json: () => c.req.json(),
      responded: once(c.env.outgoing, 'close'),
      checkClient: watchClient(c.env.incoming, c.env.outgoing, c.req.raw.signal),
      early: c.get('early'),
      thrown: {
        redirect: (location) => new HTTPException(303, { res: c.redirect(location, 303) }),
        refusal: (status) => new HTTPException(status),
      },
    };
    const { status, headers, body } = await runScript(route, request);
    return new Response(body.length > 0 ? body : null, { status, headers });
  };
  const handler = withSteps(route, respond, (c) => c.req.header('script'));
  app.post(route.path, ...protect(route, handler));
}
const nativeHandler = (c) => respondNatively(c.req.param('kind'), c.req.raw, c.notFound, c.req);
for (const path of ['/native/:kind', '/native/own/:kind'])
  app.all(path, ...protect(native, nativeHandler));

serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) => {
  console.log(`listening on http://127.0.0.1:${port}`);
});
