// The documented lines for routes that hide behind a middleware, or that authenticate inside.
import 'reflect-metadata';
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import Router from '@koa/router';
import { Controller, Module, Post, UnauthorizedException } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import express from 'express';
import validator from 'express-openapi-validator';
import Koa from 'koa';
import { fetchFrom, listen } from '../entries.mjs';
import { logged, nameIn, newPath, pool, post, postTwice, protection } from '../log_support.mjs';
import { example, exampleOfTypes } from '../manual.mjs';
import { insert, newKey, principal } from '../support.mjs';

const write = () => insert(pool, 'authenticated');
const create = (req, res) => write().then(() => res.status(201).end());
const asUser = { headers: { Authorization: 'Bearer secret' } };
const userOf = ({ headers }) => (headers.authorization ? { id: principal } : undefined);
const byUser = { principal: ({ user }) => user?.id };

const basePath = fileURLToPath(new URL('.', import.meta.url));
globalThis.create = [(req, res, next) => next(), create];
await writeFile(`${basePath}orders.cjs`, 'exports.create = globalThis.create;');

/** The options of a validator that authenticates, and serves POST /orders below a prefix. */
function validatorOptions(prefix) {
  const operation = {
    operationId: 'create',
    'x-eov-operation-handler': 'orders.cjs',
    security: [{ token: [] }],
    responses: { 201: { description: 'created' } },
  };
  const apiSpec = {
    openapi: '3.0.0',
    info: { title: 'shop', version: '1' },
    servers: [{ url: prefix }],
    paths: { '/orders': { post: operation } },
    components: { securitySchemes: { token: { type: 'http', scheme: 'bearer' } } },
  };
  const token = (req) => Boolean((req.user = userOf(req)));
  return { apiSpec, validateSecurity: { handlers: { token } } };
}

test('the log names a route of express-openapi-validator, and its resolver', async () => {
  const prefix = newPath();
  const options = { ...validatorOptions(prefix), operationHandlers: basePath };
  const app = protection(byUser).idempotentRoutes(express().use(validator.middleware(options)));
  assert.deepEqual(await postTwice(await listen(app), `${prefix}/orders`, asUser), ['201', '201']);
  assert.match((await logged(prefix)).join(), /\/orders got .*never met.*resolver/);
});

test('the documented lines protect the routes behind a middleware', async () => {
  const prefix = newPath();
  const authenticate = (req, res, next) => {
    req.user = userOf(req);
    return req.user ? next() : res.sendStatus(401);
  };
  const { idempotent, idempotentRoutes } = protection(byUser);
  const app = express().set('env', 'test').use('/hooks', authenticate, idempotent(create));
  const names = { app, idempotent, options: validatorOptions(prefix), basePath, validator };
  new Function(...Object.keys(names), exampleOfTypes('const resolver'))(...Object.values(names));
  const request = await listen(idempotentRoutes(app));
  for (const path of ['/hooks/paid', `${prefix}/orders`]) {
    const key = newKey();
    assert.deepEqual(await postTwice(request, path, { ...asUser, key }), ['201', '201 replay']);
    assert.equal(await post(request, path, { key }), '401');
    assert.deepEqual(await logged(path), []);
  }
});

async function nestOnFastify(path, { fastify }) {
  class Orders {
    async create() {
      await write();
    }
  }
  class Shop {}
  const { prototype } = Orders;
  Post(path)(prototype, 'create', Object.getOwnPropertyDescriptor(prototype, 'create'));
  Controller()(Orders);
  Module({ controllers: [Orders] })(Shop);
  const app = await NestFactory.create(Shop, new FastifyAdapter(), { logger: false });
  await app.register(fastify);
  app.useGlobalGuards({
    canActivate(context) {
      const request = context.switchToHttp().getRequest();
      request.user = userOf(request);
      if (!request.user) throw new UnauthorizedException();
      return true;
    },
  });
  await app.listen(0, '127.0.0.1');
  return fetchFrom(app.getHttpServer());
}

test('in NestJS on Fastify, the log says that a guard comes too late', async () => {
  const path = newPath();
  const request = await nestOnFastify(path, protection(byUser));
  assert.deepEqual(await postTwice(request, path, asUser), ['201', '201']);
  const [warning] = await logged(path);
  assert.match(warning, /only after.*guards of NestJS/);
  assert.ok(warning.includes(example('node-own-authentication').trim()));
});

test("in NestJS on Fastify, the README's principal protects a route", async () => {
  const [path, key] = [newPath(), newKey()];
  const line = new Function('authenticate', `return { ${example('node-own-authentication')} }`);
  const request = await nestOnFastify(path, protection(line(userOf)));
  assert.deepEqual(await postTwice(request, path, { ...asUser, key }), ['201', '201 replay']);
  assert.deepEqual([await post(request, path, { key }), await logged(path)], ['401', []]);
});

test('a route of @koa/router has its pattern in the log', async () => {
  const prefix = newPath();
  const router = new Router({ prefix }).post('/:shop/orders', (ctx) => (ctx.status = 201));
  const request = await listen(new Koa().use(protection().koa).use(router.routes()));
  for (const shop of ['north', 'south']) await post(request, `${prefix}/${shop}/orders`);
  assert.deepEqual((await logged(prefix)).map(nameIn), [`POST ${prefix}/:shop/orders`]);
});
