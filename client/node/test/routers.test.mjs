// idempotentRoutes() and the middleware, which protect routes that are not wrapped.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import { idempotency } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { newPool } from './own_commits.mjs';
import { effects, insert, newKey, serve } from './support.mjs';

const { pool, idempotent, idempotentRoutes, middleware } = idempotency(newPool(), {
  atomic: true,
  principal: (req) => req.user,
  onEvent() {},
});

function authenticate(req, res, next) {
  req.user = req.headers.authorization;
  if (req.user) next();
  else res.status(401).json({});
}
function signIn(req, res, next) {
  req.user = 'ann';
  next();
}
const create = (req, res, next) =>
  insert(pool, req.params.name).then(() => res.status(201).json({ user: req.user }), next);
const onError = (error, req, res, next) => res.status(500).json({});

const app = express();
app.post('/plain/:name', authenticate, create);
app.post('/with-error-handler/:name', authenticate, create, onError);
app.route('/all/:name').all(authenticate).post(create).put(create);
app.use('/nested', express.Router().use(authenticate, express.Router().post('/:name', create)));
idempotentRoutes(idempotentRoutes(app));
app.post('/list/:name', idempotent([[authenticate], create, onError]));
const request = await listen(app);

for (const route of ['plain', 'with-error-handler', 'all', 'nested', 'list']) {
  test(`the route ${route} authenticates before each replay`, async () => {
    const [name, key] = [randomUUID(), newKey()];
    const send = async (user) => {
      const headers = { 'Idempotency-Key': key, Authorization: user };
      const response = await request({ method: 'POST', headers }, `/${route}/${name}`);
      return [
        response.status,
        response.headers.has('Idempotent-Replay'),
        (await response.json()).user,
      ];
    };
    const responses = [await send('ann'), await send('ann'), await send(''), await send('bob')];
    assert.deepEqual(responses, [
      [201, false, 'ann'],
      [201, true, 'ann'],
      [401, false, undefined],
      [201, false, 'bob'],
    ]);
    assert.equal(await effects(name), 2);
  });
}

test('anything but an application or a router is refused', () => {
  for (const wrong of [undefined, {}, create])
    assert.throws(() => idempotentRoutes(wrong), /needs an application or a router/);
});

test('idempotent() refuses at once what Express could not call', () => {
  for (const wrong of [undefined, {}, 'ab', [], [create, {}]])
    assert.throws(() => idempotent(wrong), /needs a handler/);
});

const failures = { 'all of its data': null, 'a part of its data': { first: 1, second: null } };
for (const [name, data] of Object.entries(failures)) {
  test(`behind the middleware, GraphQL that has lost ${name} to a deadlock is not stored`, async () => {
    let runs = 0;
    const handler = async (req, res) => {
      if (++runs > 1) return res.json({ data: { first: 1, second: 2 } });
      await pool
        .query('DO $$ BEGIN RAISE deadlock_detected; END $$')
        .catch(() => res.json({ data, errors: [{ message: 'deadlock' }] }));
    };
    const send = await serve(handler, {
      before: [express.json(), signIn, middleware],
      wrap: (router) => router,
    });
    const key = newKey();
    const [failed, retry, replay] = [await send(key), await send(key), await send(key)];
    assert.deepEqual(
      [failed.status, retry.json.data.second, replay.headers.get('idempotent-replay'), runs],
      [200, 2, 'true', 2],
    );
  });
}
