// The rule replayCookies beside other middleware and in the log, and rules from a function.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import { protect } from 'pg-idempotency';
import { listen, serveIn } from './entries.mjs';
import { newPool, service, summaryOf } from './own_commits.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const pool = newPool();
const warnings = [];
process.removeAllListeners('warning').on('warning', ({ message }) => warnings.push(message));

const BASKET = ['basket=1; Path=/; Expires=Wed, 21 Oct 2099 07:28:00 GMT', 'basket=2; Path=/old'];
const COOKIES = ['session=hush', ...BASKET];
const cookiesOf = ({ headers }) =>
  [...headers].filter(([name]) => name === 'set-cookie').map(([, value]) => value);
const withCookies = () =>
  Response.json({}, { status: 201, headers: COOKIES.map((one) => ['Set-Cookie', one]) });

for (const atomic of [true, false]) {
  const rules = (own) => ({ routes: { '/**': { atomic, ...own } } });

  test(`atomic: ${atomic}: a replay keeps the cookies of earlier middleware, and two of one name`, async () => {
    const made = protect(pool, {
      atomic: true,
      principal: () => principal,
      ...rules({ replayCookies: ['basket'] }),
    });
    const early = (req, res, next) => next(void res.append('Set-Cookie', 'csrf=1'));
    const request = await listen(
      express().use(early, made, (req, res) => res.append('Set-Cookie', COOKIES).json({})),
    );
    const init = { method: 'POST', headers: { 'Idempotency-Key': newKey() } };
    await request(init, '/');
    assert.deepEqual(cookiesOf(await request(init, '/')), ['csrf=1', ...BASKET]);
  });

  test(`atomic: ${atomic}: the log warns once if a retry would lack a cookie`, async () => {
    const guest = { principal() {}, guest: () => 'visitor' };
    const senders = {
      user: rules({}),
      declined: { ...guest, ...rules({ replayCookies: [] }) },
      guest: { ...guest, ...rules({}) },
    };
    for (const [name, options] of Object.entries(senders)) {
      const { send } = service(withCookies, {
        pool,
        path: `/${name}.${atomic}`,
        ...options,
      });
      for (const key of [newKey(), newKey()]) await send({ 'Idempotency-Key': key });
    }
    await new Promise(setImmediate);
    const routes = warnings
      .filter((one) => one.includes(`.${atomic} set a cookie`))
      .map((one) => one.split(' ')[2]);
    assert.deepEqual(routes, [`/user.${atomic}`, `/guest.${atomic}`]);
  });
}

test('a function gives each operation on one path its own rules', async () => {
  const routes = (req) =>
    ({ login: { exclude: true }, checkout: { atomic: false } })[req.body.operationName];
  const app = express().use(
    express.json(),
    protect(pool, { atomic: true, principal: () => principal, routes }),
  );
  const request = await listen(
    app.use((req, res) => insert(pool, req.body.name).then(() => res.status(500).json({}))),
  );
  const twice = async (operationName) => {
    const name = randomUUID();
    const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': newKey() };
    const init = { method: 'POST', headers, body: JSON.stringify({ operationName, name }) };
    await request(init, '/graphql');
    return [(await request(init, '/graphql')).status, await effects(name)];
  };
  assert.deepEqual(
    [await twice('login'), await twice('checkout'), await twice('other')],
    [
      [500, 2],
      [409, 1],
      [500, 0],
    ],
  );
});

test('in keyed(), that function gets the Request once, and can read its clone', async () => {
  let calls = 0;
  const routes = async (request) => {
    calls++;
    const form = await request.clone().formData();
    return { temporaryStatuses: [Number(form.get('busy'))] };
  };
  const { send } = await serveIn('keyed()', () => ({ status: 409 }), { routes });
  const [key, form] = [newKey(), new URLSearchParams({ busy: '409' })];
  assert.deepEqual(
    [summaryOf(await send(key, form)), summaryOf(await send(key, form)), calls],
    ['409', '409', 2],
  );
});

test('a wrong rule throws at once, and from a function before the handler', async () => {
  for (const wrong of [
    { atomic: 0 },
    { temporaryStatuses: [200] },
    { temporaryStatuses: 409 },
    { replayCookies: ['a=b'] },
  ]) {
    const message = RegExp(`needs ${Object.keys(wrong)} to be`);
    assert.throws(() => service(() => {}, { pool, routes: { '/': wrong } }), message);
    const { send, errors, runs } = service(() => {}, { pool, routes: () => wrong });
    assert.deepEqual([await send(), runs()], ['500', 0]);
    assert.match(errors[0].message, message);
  }
});

test('the function for the rules gets the request, whatever members the application has set', async () => {
  const paths = [];
  const routes = (req) => void paths.push(req.path);
  const ask = (req, res, next) => next(void (req.asked = ['a question']));
  const made = protect(pool, { atomic: true, principal: () => principal, routes });
  const request = await listen(express().use(ask, made, (req, res) => res.json({})));
  await request({ method: 'POST', headers: { 'Idempotency-Key': newKey() } }, '/questions');
  assert.deepEqual(paths, ['/questions']);
});
