// Express routes that have other handlers before the one that responds.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import express from 'express';
import multer from 'multer';
import { listen } from './entries.mjs';
import { logged, newPath, pool, post, postTwice, protection } from './log_support.mjs';
import { example } from './manual.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const REPLAYED = ['201', '201 replay'];

const signIn = (req, res, next) => {
  req.user = req.get('For') ?? principal;
  next();
};
const write = (req, res, next) => insert(pool, req.path).then(() => next(), next);
const respond = (req, res) => res.status(201).end();
const create = (req, res) => write(req, res, () => respond(req, res));

test('the log names a route with earlier handlers once', async () => {
  const path = newPath();
  const wrap = new Function('protection', 'app', `return ${example('node-all-routes')}`);
  const request = await listen(wrap(protection(), express().post(path, signIn, write, create)));
  await post(request, path, { key: null });
  assert.deepEqual(await logged(path), []);
  await postTwice(request, path);
  const [warning, ...others] = await logged(path);
  assert.match(warning, /only in its last handler.*middleware/);
  assert.deepEqual(others, []);
});

test('claimEarly: false runs the earlier handlers for a replay, without a warning', async () => {
  const path = newPath();
  const app = express().post(path, signIn, write, create);
  const request = await listen(protection().idempotentRoutes(app, { claimEarly: false }));
  assert.deepEqual(await postTwice(request, path), REPLAYED);
  assert.deepEqual([await effects(path), await logged(path)], [3, []]);
});

test('any other claimEarly is refused at the start, with what to do instead', () => {
  for (const claimEarly of [true, 'false']) {
    const call = () => protection().idempotentRoutes(express(), { claimEarly });
    assert.throws(call, /claimEarly can only be false.*protection\.middleware/);
  }
});

test('a nested route with a handler for all methods can be protected twice', async () => {
  const [path, made, router] = [newPath(), protection(), express.Router()];
  router.route(path).all(signIn).put(create).post(create);
  const request = await listen(made.idempotentRoutes(express().use(made.idempotentRoutes(router))));
  assert.deepEqual([await postTwice(request, path), await effects(path)], [REPLAYED, 1]);
});

test("the README's middleware protects the handlers after it, for each user", async () => {
  const app = express();
  const names = {
    app,
    protection: protection(),
    authenticate: signIn,
    validate: write,
    createOrder: respond,
  };
  new Function(...Object.keys(names), example('node-route-middleware'))(...Object.values(names));
  const request = await listen(app);
  const key = newKey();
  for (const name of ['ann', 'bob']) {
    const init = { key, headers: { For: name } };
    assert.deepEqual(await postTwice(request, '/orders', init), REPLAYED);
  }
});

/**
 * Serves a route whose requests first pass app.all(). That handler is wrapped too, so the package
 * reads the body before the route does.
 */
function serveAfterAll(path, handlers, options) {
  const app = express().all(path, signIn, (req, res, next) => next());
  return listen(protection(options).idempotentRoutes(app.post(path, handlers)));
}

test('a route can parse an upload after app.all() has authenticated', async () => {
  const [path, key, sizes] = [newPath(), newKey(), []];
  const measure = (req, res) => sizes.push(req.file.size) && create(req, res);
  const request = await serveAfterAll(path, [multer().single('file'), measure]);
  const upload = (content) => {
    const body = new FormData();
    body.set('file', new Blob([content]), 'a.txt');
    return { key, body };
  };
  assert.deepEqual(await postTwice(request, path, upload('hello')), REPLAYED);
  assert.deepEqual([await post(request, path, upload('other')), sizes], ['422', [5]]);
});

test('a body in a temporary file reaches its route after app.all()', async () => {
  const [path, body, sizes] = [newPath(), Buffer.alloc(65 * 1024 * 1024), []];
  const parse = express.raw({ type: () => true, limit: Infinity });
  const measure = (req, res) => sizes.push(req.body.length) && create(req, res);
  const request = await serveAfterAll(path, [parse, measure]);
  assert.deepEqual([await postTwice(request, path, { body }), sizes], [REPLAYED, [body.length]]);
});

test('a handler that has read the body after app.all() does not run again', async () => {
  const [path, bodies] = [newPath(), []];
  const conflict = async (req) => {
    bodies.push((await req.toArray()).join(''));
    await pool.query("DO $$ BEGIN RAISE SQLSTATE '40001'; END $$");
  };
  const request = await serveAfterAll(path, [conflict], { atomic: true });
  assert.deepEqual([await post(request, path, { body: 'text' }), bodies], ['503', ['text']]);
});
