// Earlier middleware makes a header of the body, such as a signature. It has to fit a replay too.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { brotliCompressSync, deflateSync, gzipSync } from 'node:zlib';
import express from 'express';
import Fastify from 'fastify';
import { Hono } from 'hono';
import Koa from 'koa';
import { map } from 'rxjs';
import { fetchFrom, listen, nestWith } from './entries.mjs';
import { pool, protection } from './log_support.mjs';
import { summaryOf } from './own_commits.mjs';
import { insert, newKey, principal } from './support.mjs';

const sign = (bytes) => createHash('sha256').update(bytes).digest('hex');
const write = () => insert(pool, 'signed');

/** Sends requests with one key. Resolves with their responses. */
async function responsesTo(request, paths = ['/', '/']) {
  const init = { method: 'POST', headers: { 'Idempotency-Key': newKey() } };
  const responses = [];
  for (const path of paths) {
    const response = await request(init, path);
    const { status, headers } = response;
    const bytes = Buffer.from(await response.arrayBuffer());
    const summary = summaryOf({ status, headers, text: String(bytes) });
    responses.push({ summary, headers, bytes });
  }
  return responses;
}

async function assertSigned(request, expected) {
  const responses = await responsesTo(request);
  const bytes = Buffer.from(expected);
  assert.deepEqual(
    responses.map((one) => [one.summary, one.bytes, one.headers.get('signature')]),
    ['200', '200 replay'].map((summary) => [summary, bytes, sign(bytes)]),
  );
}

const signInKoa = async (ctx, next) => {
  await next();
  ctx.set('Signature', sign(ctx.body ?? ''));
};

const OTHER_FRAMEWORKS = {
  Express(made) {
    const signInEnd = (req, res, next) => {
      const { end } = res;
      res.end = (body) => end.call(res.set('Signature', sign(body)), body);
      next();
    };
    return listen(express().use(signInEnd, made, (req, res) => write().then(() => res.send('7'))));
  },
  async Fastify({ fastify }) {
    const app = Fastify().addHook('onSend', async (request, reply, payload) => {
      reply.header('Signature', sign(payload));
    });
    await app.register(fastify);
    await app.post('/', () => write().then(() => '7')).listen({ host: '127.0.0.1', port: 0 });
    return fetchFrom(app.server);
  },
  Hono({ hono }) {
    const app = new Hono().use(async (c, next) => {
      await next();
      c.header('Signature', sign(await c.res.clone().text()));
    });
    app.use(hono).post('/', (c) => write().then(() => c.text('7')));
    return (init, path) => app.request(path, init);
  },
  async NestJS({ interceptor }) {
    const signing = {
      intercept(execution, handler) {
        const res = execution.switchToHttp().getResponse();
        const addHeader = (body) => res.status(200).set('Signature', sign(body ?? '')) && body;
        return handler.handle().pipe(map(addHeader));
      },
    };
    const app = await nestWith(
      class {
        create() {
          return write().then(() => '7');
        }
      },
    );
    return fetchFrom(await app.useGlobalInterceptors(signing, interceptor).listen(0, '127.0.0.1'));
  },
};

for (const atomic of [true, false]) {
  const mode = `(atomic: ${atomic})`;
  const signedIn = () => protection({ principal: () => principal, atomic });

  /** Serves this body behind this middleware and the package. */
  function koaWith(earlier, body) {
    const app = Object.assign(new Koa(), { silent: true });
    for (const middleware of earlier) app.use(middleware);
    return listen(app.use(signedIn().koa).use((ctx) => write().then(() => (ctx.body = body))));
  }

  for (const [framework, serve] of Object.entries(OTHER_FRAMEWORKS)) {
    test(`${framework}: a signature fits the replay ${mode}`, async () => {
      await assertSigned(await serve(signedIn()), '7');
    });
  }

  for (const [kind, body] of Object.entries({ text: 'süß', bytes: Buffer.from([0xff, 0]) })) {
    test(`Koa: a signature of ${kind} fits the replay ${mode}`, async () => {
      await assertSigned(await koaWith([signInKoa], body), body);
    });
  }

  test(`Koa: a signature of a wrapped body fits the replay ${mode}`, async () => {
    const wrap = (ctx, next) => next().then(() => (ctx.body = `<${ctx.body}>`));
    await assertSigned(await koaWith([signInKoa, wrap], '7'), '<7>');
  });

  const encoders = { gzip: gzipSync, deflate: deflateSync, br: brotliCompressSync };
  for (const [encoding, encode] of Object.entries(encoders)) {
    test(`Koa: a signature from before ${encoding} fits the replay ${mode}`, async () => {
      const compress = async (ctx, next) => {
        await next();
        if (ctx.response.get('Content-Encoding')) return;
        ctx.set('Content-Encoding', encoding);
        ctx.body = encode(ctx.body);
      };
      await assertSigned(await koaWith([compress, signInKoa], '7'), '7');
    });
  }

  test(`Koa: earlier middleware sees the JSON of a replay as an object ${mode}`, async () => {
    const nameOrder = (ctx, next) => next().then(() => ctx.set('Order', ctx.body.order));
    const responses = await responsesTo(await koaWith([nameOrder], { order: '7' }));
    assert.deepEqual(
      responses.map(({ summary, headers }) => `${summary} ${headers.get('order')}`),
      ['200 7', '200 replay 7'],
    );
  });

  test(`Koa: a signature fits a refusal ${mode}`, async () => {
    const [, refusal] = await responsesTo(await koaWith([signInKoa], '7'), ['/', '/?other']);
    assert.deepEqual(
      [refusal.summary, refusal.headers.get('signature')],
      ['422 idempotency_key_reuse', sign(refusal.bytes)],
    );
  });

  test(`Koa: a replay leaves although earlier middleware fails on its body ${mode}`, async () => {
    const unwrap = (ctx, next) => next().then(() => (ctx.body = ctx.body.lines.join()));
    const responses = await responsesTo(await koaWith([unwrap], { lines: ['a', 'b'] }));
    assert.deepEqual(
      responses.map(({ summary, bytes }) => `${summary} ${bytes}`),
      ['200 a,b', '200 replay a,b'],
    );
  });
}
