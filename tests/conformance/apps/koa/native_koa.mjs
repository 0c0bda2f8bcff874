// The native handlers of the service on Koa, without an ORM.
import { createReadStream } from 'node:fs';
import { readFile } from 'node:fs/promises';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import {
  PAGE,
  RULES,
  csvFile,
  isRefusal,
  lines,
  withoutOrm,
  work,
} from '../common/native_handler.mjs';

const { pool, koa } = idempotency(new pg.Pool(), {
  principal: (ctx) => ctx.headers.user,
  atomic: true,
  routes: RULES,
});

const RESPONSES = {
  // For an object, Koa 2 replaces the type that earlier middleware has set.
  json: (ctx) =>
    Object.assign(ctx, { status: 201, body: { name: 'order' }, type: ctx.type || 'json' }),
  text: (ctx) => (ctx.status = 200),
  html: (ctx) => (ctx.body = PAGE),
  redirect: (ctx) => Object.assign(ctx, { status: 303 }).redirect('/thanks'),
  empty: (ctx) => (ctx.body = ''),
  file(ctx) {
    ctx.attachment('orders.csv');
    ctx.body = createReadStream(csvFile());
  },
  stream: (ctx) => Object.assign(ctx, { type: 'text', body: lines() }),
  missing: (ctx) => ctx.throw(404),
};

/** @param {import('koa')} app */
export function addNativeRoutes(app) {
  app.use(async (ctx, next) => {
    ctx.set('Correlation-Id', ctx.headers['correlation-id'] ?? 'none');
    if (ctx.headers['response-type']) ctx.type = ctx.headers['response-type'];
    try {
      await next();
    } catch (error) {
      if (!isRefusal(error)) throw error;
      Object.assign(ctx, { status: 409, body: { code: 'refused' } });
    }
    if (ctx.headers.token) ctx.set('Token', ctx.headers.token);
  });
  app.use(koa);
  app.use(async (ctx) => {
    const kind = ctx.path.split('/').at(-1);
    if (kind === 'known') {
      Object.assign(ctx, { respond: false, status: 200 });
      ctx.res.end('known');
    }
    if (ctx.headerSent) return;
    await work(withoutOrm(pool), kind, {
      own: ctx.idempotency,
      statement: ctx.headers.statement,
      json: () => ctx.request.body,
      file: () => readFile(ctx.request.files.file.filepath),
    });
    (RESPONSES[kind] ?? RESPONSES.json)(ctx);
  });
}
