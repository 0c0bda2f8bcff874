// GraphQL in NestJS, which the interceptor cannot protect.
import 'reflect-metadata';
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, test } from 'node:test';
import { ApolloDriver } from '@nestjs/apollo';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { GraphQLModule, Mutation, Query, Resolver } from '@nestjs/graphql';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { collectWarnings } from '../rows.mjs';
import { effects, insert, newKey, principal } from '../support.mjs';
import { example } from '../manual.mjs';

const toClose = [];
after(() => Promise.all(toClose.map((close) => close())));

async function serve({ routes, hasMiddleware, first = () => {} } = {}) {
  const original = new pg.Pool();
  const { pool, middleware, interceptor } = idempotency(original, {
    principal: () => principal,
    routes,
    atomic: true,
    onEvent() {},
  });
  const name = randomUUID();
  class Orders {
    count() {
      return 1;
    }
    async order() {
      await first(pool);
      return (await insert(pool, name)).rowCount;
    }
  }
  class Shop {}
  const { prototype } = Orders;
  Query()(prototype, 'count', Object.getOwnPropertyDescriptor(prototype, 'count'));
  Mutation()(prototype, 'order', Object.getOwnPropertyDescriptor(prototype, 'order'));
  Resolver()(Orders);
  const typeDefs = 'type Query { count: Int } type Mutation { order: Int }';
  Module({
    imports: [GraphQLModule.forRoot({ driver: ApolloDriver, typeDefs })],
    providers: [Orders],
  })(Shop);
  const app = await NestFactory.create(Shop, { logger: false });
  app.useGlobalInterceptors(interceptor);
  if (hasMiddleware)
    new Function('app', 'express', 'authenticate', 'middleware', example('node-graphql'))(
      app,
      express,
      (req, res, next) => next(),
      middleware,
    );
  const server = await app.listen(0, '127.0.0.1');
  toClose.push(
    () => app.close(),
    () => original.end(),
  );
  const send = async (query, key = newKey()) => {
    const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key };
    const response = await fetch(`http://127.0.0.1:${server.address().port}/graphql`, {
      method: 'POST',
      headers,
      body: JSON.stringify({ query }),
    });
    return { status: response.status, json: await response.json() };
  };
  return { send, name };
}

const ours = (warnings) => warnings.filter((one) => one.includes('pg-idempotency'));

test('with the middleware of the README, a mutation writes once', async (t) => {
  const warnings = collectWarnings(t);
  const { send, name } = await serve({ hasMiddleware: true });
  const key = newKey();
  const responses = [await send('mutation { order }', key), await send('mutation { order }', key)];
  assert.deepEqual(responses, Array(2).fill({ status: 200, json: { data: { order: 1 } } }));
  assert.deepEqual([await effects(name), ours(warnings)], [1, []]);
});

test('with the middleware, a lost connection is a 503', async () => {
  const first = (pool) => pool.query('SELECT pg_terminate_backend(pg_backend_pid())');
  const { send } = await serve({ hasMiddleware: true, first });
  assert.equal((await send('mutation { order }')).status, 503);
});

for (const condition of ['deadlock_detected', 'query_canceled']) {
  test(`with the middleware, the 200 after ${condition} is not stored, and the retry runs`, async () => {
    let runs = 0;
    const first = (pool) => ++runs === 1 && pool.query(`DO $$ BEGIN RAISE ${condition}; END $$`);
    const { send, name } = await serve({ hasMiddleware: true, first });
    const key = newKey();
    const [failed, retry] = [
      await send('mutation { order }', key),
      await send('mutation { order }', key),
    ];
    assert.deepEqual(
      [failed.status, retry.json, await effects(name)],
      [200, { data: { order: 1 } }, 1],
    );
  });
}

test('a query and an excluded mutation cause no warning', async (t) => {
  const warnings = collectWarnings(t);
  await (await serve()).send('{ count }');
  await (await serve({ routes: { '/graphql': { exclude: true } } })).send('mutation { order }');
  assert.deepEqual(ours(warnings), []);
});

test('the interceptor warns once of mutations', async (t) => {
  const warnings = collectWarnings(t);
  const { send } = await serve();
  await send('mutation { order }');
  await send('mutation { order }');
  assert.equal(ours(warnings).length, 1);
  assert.match(ours(warnings)[0], /GraphQL.*middleware/);
});
