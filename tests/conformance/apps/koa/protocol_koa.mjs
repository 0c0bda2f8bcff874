// The conformance service on Koa, whose uploads formidable parses. ../run.sh starts it.
import { once } from 'node:events';
import { rm } from 'node:fs/promises';
import Koa from 'koa';
import { koaBody } from 'koa-body';
import {
  beginOuter,
  groupHeaders,
  prepareEarly,
  routesWith,
  runScript,
  signInLate,
  watchClient,
  withSteps,
} from '../common/protocol_handler.mjs';
import { addNativeRoutes } from './native_koa.mjs';

const app = new Koa();
app.silent = true;
const parse = koaBody({
  jsonStrict: false,
  text: false,
  multipart: true,
  formidable: { allowEmptyFiles: true, minFileSize: 0 },
});
app.use((ctx, next) => (ctx.path.startsWith('/any/') ? next() : parse(ctx, next)));
app.use(async (ctx, next) => {
  const outer = await beginOuter(ctx.headers.outer);
  ctx.state.early = outer?.pool ?? (await prepareEarly(ctx.headers.prepare, ctx.res));
  try {
    await next();
  } finally {
    if (await outer?.end()) Object.assign(ctx, { status: 500, body: 'failed' });
    for (const file of Object.values(ctx.request.files ?? {}).flat()) await rm(file.filepath);
  }
});

for (const route of routesWith((ctx) => ctx.headers.user)) {
  const respond = async (ctx) => {
    signInLate(ctx);
    const request = {
      script: ctx.headers.script,
      own: ctx.idempotency,
      json: () => ctx.request.body,
      responded: once(ctx.res, 'close'),
      checkClient: watchClient(ctx.req, ctx.res),
      early: ctx.state.early,
    };
    const { status, headers, body } = await runScript(route, request);
    ctx.status = status;
    ctx.set(groupHeaders(headers));
    const hasType = ctx.response.has('Content-Type');
    ctx.body = body;
    if (!hasType) ctx.remove('Content-Type'); // Koa has added one for the body
    // Node changes the bytes of a file name, unless the head is written before the body.
    if (ctx.response.has('Content-Disposition')) ctx.res.writeHead(status);
  };
  const handler = withSteps(route, respond);
  app.use((ctx, next) => (ctx.path === route.path ? route.koa(ctx, () => handler(ctx)) : next()));
}
addNativeRoutes(app);

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
