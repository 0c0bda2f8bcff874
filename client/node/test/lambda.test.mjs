// Applications on AWS Lambda. Its adapters make up a request and a response, with a plain object in
// place of the socket. These tests call them with an event of API Gateway.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import serverlessExpress from '@codegenie/serverless-express';
import awsLambdaFastify from '@fastify/aws-lambda';
import express from 'express';
import express4 from 'express-4';
import Fastify from 'fastify';
import Koa from 'koa';
import { koaBody } from 'koa-body';
import { protect } from 'pg-idempotency';
import serverlessHttp from 'serverless-http';
import { newPool } from './own_commits.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const pool = newPool();

/** @typedef {(body: object) => Promise<object>} Create resolves with the body of a 201 */

const parserFirst = (parser, protection) => [parser, protection];
const parserLast = (parser, protection) => [protection, parser];

const inExpress = (framework, inOrder) => (made, create) =>
  framework()
    .set('env', 'test') // it logs no errors then
    .use(inOrder(framework.json(), made))
    .post('/orders', (req, res, next) => {
      create(req.body).then((order) => res.status(201).json(order), next);
    });

const inKoa = (inOrder) => (made, create) => {
  const app = Object.assign(new Koa(), { silent: true });
  for (const middleware of inOrder(koaBody(), made.koa)) app.use(middleware);
  return app.use(async (ctx) => {
    ctx.body = await create(ctx.request.body);
    ctx.status = 201;
  });
};

/** @type {Record<string, (made: any, create: Create) => any>} */
const FRAMEWORKS = {
  Express: inExpress(express, parserFirst),
  'Express 4': inExpress(express4, parserFirst),
  'Express with a late parser': inExpress(express, parserLast),
  Koa: inKoa(parserFirst),
  'Koa with a late parser': inKoa(parserLast),
  Fastify: (made, create) =>
    Fastify()
      .register(made.fastify)
      .register(async (scope) => {
        scope.post('/orders', async ({ body }, reply) => reply.code(201).send(await create(body)));
      }),
};

/** serverless-express takes a function that gets Node's request and response. */
const listenerOf = (fastify) => ({
  handler: (req, res) => fastify.ready().then(() => fastify.routing(req, res)),
});

const ADAPTERS = {
  'serverless-express': (app) => serverlessExpress({ app: app.routing ? listenerOf(app) : app }),
  'serverless-http': serverlessHttp,
  '@fastify/aws-lambda': awsLambdaFastify,
};

const PAIRS = [
  ...Object.keys(FRAMEWORKS).flatMap((framework) => [
    [framework, 'serverless-express'],
    [framework, 'serverless-http'],
  ]),
  ['Fastify', '@fastify/aws-lambda'],
];

/**
 * @param {string | undefined} key
 * @param {object} body
 */
function eventWith(key, body) {
  const headers = { 'content-type': 'application/json', ...(key && { 'idempotency-key': key }) };
  const lists = Object.entries(headers).map(([name, value]) => [name, [value]]);
  return {
    httpMethod: 'POST',
    path: '/orders',
    resource: '/orders',
    headers,
    multiValueHeaders: Object.fromEntries(lists),
    body: JSON.stringify(body),
    isBase64Encoded: false,
    requestContext: { stage: 'test', identity: { sourceIp: '127.0.0.1' } },
  };
}

/** Returns a function that invokes the Lambda function, and resolves with its response. */
function lambdaOf([framework, adapter], options, create) {
  const made = protect(pool, {
    atomic: true,
    principal: () => principal,
    onEvent() {},
    ...options,
  });
  const handler = ADAPTERS[adapter](FRAMEWORKS[framework](made, create));
  return async (key, body = { sku: 'A-1' }) => {
    const response = await handler(eventWith(key, body), {});
    const headers = new Headers({ ...response.multiValueHeaders, ...response.headers });
    const summary = `${response.statusCode}${headers.has('idempotent-replay') ? ' replay' : ''}`;
    return { summary, type: headers.get('content-type'), text: response.body };
  };
}

const PATIENCE = { timeout: 30_000 };

for (const pair of PAIRS) {
  const place = pair.join(' on ');

  for (const atomic of [true, false]) {
    test(`${place}: a retry gets the first response (atomic: ${atomic})`, PATIENCE, async () => {
      const [name, key] = [randomUUID(), newKey()];
      const invoke = lambdaOf(pair, { atomic }, (body) => insert(pool, name).then(() => body));
      const first = await invoke(key);
      assert.deepEqual(
        [first.summary, first.type, first.text, await effects(name)],
        ['201', 'application/json; charset=utf-8', '{"sku":"A-1"}', 1],
      );
      assert.deepEqual(await invoke(key), { ...first, summary: '201 replay' });
      assert.equal((await invoke(key, { sku: 'B-2' })).summary, '422');
      assert.equal(await effects(name), 1);
    });

    test(`${place}: an exception is a 500 (atomic: ${atomic})`, PATIENCE, async () => {
      const [name, key] = [randomUUID(), newKey()];
      const fail = () => insert(pool, name).then(() => Promise.reject(new Error('planned')));
      const invoke = lambdaOf(pair, { atomic }, fail);
      assert.deepEqual(
        [(await invoke(key)).summary, (await invoke(key)).summary, await effects(name)],
        atomic ? ['500', '500', 0] : ['500', '409', 1],
      );
    });
  }
}
