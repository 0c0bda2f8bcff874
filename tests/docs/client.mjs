#!/usr/bin/env node
// Tests client/examples/client.mjs against a stand-in for a service with keys. Prints a line per
// test. client_browser.sh has the tests in a browser, with a real service.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import * as client from '../../client/examples/client.mjs';

const HOUR = 3_600_000;
const UUID_V7 = /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/;

/**
 * Deals with one request. commit() stores its key, and returns the status and the headers.
 * @typedef {(response: import('node:http').ServerResponse, commit: () => [number, object]) => void}
 *   Turn
 */

/**
 * Starts a service. Each request takes the next turn, and those after the last one succeed.
 * @param {...Turn} turns
 */
async function serve(...turns) {
  const requests = [];
  const orders = new Map();
  const server = createServer(async (request, response) => {
    let body = '';
    for await (const chunk of request) body += chunk;
    const { 'idempotency-key': key, authorization: user } = request.headers;
    requests.push({ key, user, body, method: request.method, at: Date.now() });
    const commit = () => {
      const id = `${user} ${key}`;
      if (orders.has(id)) return orders.get(id) === body ? [201, replay] : [422, {}];
      orders.set(id, body);
      return [201, {}];
    };
    (turns.shift() ?? succeed)(response, commit);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { url: `http://127.0.0.1:${server.address().port}/orders`, requests, orders };
}

const replay = { 'Idempotent-Replay': 'true' };
/** @type {(status: number, headers?: object, body?: string) => Turn} */
const respond = (status, headers, body) => (response) =>
  response.writeHead(status, headers).end(body);
/** @type {(status: number, members: object, headers?: object) => Turn} */
const problem = (status, members, headers) => respond(status, headers, JSON.stringify(members));
/** @type {Turn} */
const succeed = (response, commit) => response.writeHead(...commit()).end('{"id":1}');
/** @type {Turn} */
const lose = (response, commit) => {
  commit();
  response.destroy();
};
const loginPage = [
  respond(302, { Location: '/login' }),
  respond(200, { 'Content-Type': 'text/html' }, 'Sign in'),
];

/** A device with its storage and its user. load() is a page that has just been loaded. */
function newDevice() {
  // As in localStorage, the items are the enumerable properties.
  const storage = Object.create({
    getItem: (name) => storage[name] ?? null,
    setItem: (name, value) => (storage[name] = value),
    removeItem: (name) => delete storage[name],
  });
  const session = () =>
    device.user && { user: device.user, headers: { Authorization: device.user } };
  const device = { user: 'a', storage, load: () => new client.Writes(session, storage) };
  return device;
}

const tests = [];
/** @type {(name: string, run: () => Promise<void>) => void} */
const test = (name, run) => tests.push({ name, run });

test('write retries with one key until there is a final response', async () => {
  const running = respond(409, { 'Retry-After': '1' });
  const { url, requests } = await serve(lose, respond(503), respond(408), running);
  const response = await client.write(url, {});
  assert.deepEqual([response.status, await response.json()], [201, { id: 1 }]);
  assert.deepEqual([requests.length, new Set(requests.map(({ key }) => key)).size], [5, 1]);
  assert.match(requests[0].key, UUID_V7);
});

test('write stops at a replay, even if that has Retry-After', async () => {
  const { url } = await serve(respond(409, { 'Retry-After': '1', ...replay }));
  assert.equal((await client.write(url, {})).status, 409);
});

test('write stops at a success that has Retry-After', async () => {
  const { url } = await serve(respond(202, { 'Retry-After': '1' }));
  assert.equal((await client.write(url, {})).status, 202);
});

test('write retries request_in_progress if CORS hides Retry-After', async () => {
  const { url } = await serve(problem(409, { code: 'request_in_progress' }));
  assert.equal((await client.write(url, {})).status, 201);
});

for (const status of [409, 500]) {
  test(`write stops at a ${status} outcome_unknown`, async () => {
    const { url } = await serve(problem(status, { code: 'outcome_unknown' }));
    assert.equal((await (await client.write(url, {})).json()).code, 'outcome_unknown');
  });
}

test('write honours Retry-After in seconds', async () => {
  const { url, requests } = await serve(respond(429, { 'Retry-After': '3' }));
  await client.write(url, {});
  assert.ok(requests[1].at - requests[0].at >= 3000);
});

test('write honours Retry-After as a date', async () => {
  const date = new Date(Date.now() + 8000).toUTCString();
  const { url, requests } = await serve(respond(503, { 'Retry-After': date }));
  await client.write(url, {});
  assert.ok(requests[1].at >= Date.parse(date));
});

test('write gives up at once if Retry-After is later than the key lives', async () => {
  const { url } = await serve(respond(503, { 'Retry-After': '99999999' }));
  await assert.rejects(client.write(url, {}), client.OutcomeUnknown);
});

test('the caller of write can order once after a lost response and a 401', async () => {
  const { url, orders } = await serve(lose, respond(401));
  const key = client.newKey();
  assert.equal((await client.write(url, { sku: 'A' }, key)).status, 401);
  assert.equal((await client.write(url, { sku: 'A' }, key)).status, 201);
  assert.equal(orders.size, 1);
});

test('write does not take a login page for a success', async () => {
  const { url } = await serve(...loginPage);
  await assert.rejects(client.write(url, {}), /Nobody knows/);
});

test('write follows a redirect to the new resource', async () => {
  const order = respond(200, { 'Content-Type': 'application/json' }, '{"id":1}');
  const { url } = await serve(respond(303, { Location: '/orders/1' }), order);
  assert.deepEqual(await (await client.write(url, {})).json(), { id: 1 });
});

// This takes the 30 seconds of the default timeout.
test('write retries on a silent connection', async () => {
  const { url, orders } = await serve((response, commit) => commit());
  assert.deepEqual([(await client.write(url, {})).status, orders.size], [201, 1]);
});

test('write retries if the body is cut off', async () => {
  const { url } = await serve((response, commit) => {
    response.writeHead(...commit()).write('{"id"', () => response.destroy());
  });
  assert.deepEqual(await (await client.write(url, {})).json(), { id: 1 });
});

test('write retries if the body stalls', async () => {
  const { url } = await serve((response, commit) => response.writeHead(...commit()).write('{'));
  const response = await client.write(url, {}, undefined, { timeout: 2000 });
  assert.deepEqual(await response.json(), { id: 1 });
});

test('write sends the same bytes even if the caller changes its object', async () => {
  const { url } = await serve(lose);
  const body = { sku: 'A' };
  const sending = client.write(url, body);
  body.sku = 'B';
  assert.equal((await sending).status, 201);
});

test('write sends the method and the headers of its caller', async () => {
  const { url, requests } = await serve();
  await client.write(url, {}, 'k', { method: 'PUT', headers: { Authorization: 'a' } });
  assert.deepEqual([requests[0].method, requests[0].user, requests[0].key], ['PUT', 'a', 'k']);
});

test('write does not retry a mistake of its caller', async () => {
  await assert.rejects(client.write('http://', {}), TypeError);
});

test('a signal cancels a request, and keeps the write', async () => {
  const device = newDevice();
  const controller = new AbortController();
  const { url } = await serve(() => controller.abort());
  const options = { signal: controller.signal, timeout: HOUR };
  await assert.rejects(device.load().send('pay', url, {}, options), { name: 'AbortError' });
  assert.equal((await device.load().resume()).length, 1);
});

test('a signal cancels a pause', async () => {
  const { url } = await serve(respond(503, { 'Retry-After': '3600' }));
  const signal = AbortSignal.timeout(3000);
  await assert.rejects(client.write(url, {}, undefined, { signal }), { name: 'TimeoutError' });
});

test('newKey makes different UUIDs of version 7 with the time', async () => {
  const before = Date.now();
  const keys = Array.from({ length: 1000 }, client.newKey);
  for (const key of keys) assert.match(key, UUID_V7);
  assert.equal(new Set(keys).size, 1000);
  const time = parseInt(keys[0].replace('-', '').slice(0, 12), 16);
  assert.ok(before <= time && time <= Date.now());
});

test('a success frees the name for another write', async () => {
  const { url, orders } = await serve();
  const device = newDevice();
  const { outcome, response } = await device.load().send('pay', url, {});
  assert.deepEqual([outcome, await response.json()], ['done', { id: 1 }]);
  assert.deepEqual(Object.keys(device.storage), []);
  await device.load().send('pay', url, {});
  assert.equal(orders.size, 2);
});

test('a second click sends the first key and the first body', async () => {
  const { url, orders } = await serve();
  const writes = newDevice().load();
  const clicks = ['A', 'B'].map((sku) => writes.send('pay', url, { sku }));
  for (const { outcome, body } of await Promise.all(clicks)) {
    assert.deepEqual([outcome, body], ['done', { sku: 'A' }]);
  }
  assert.equal(orders.size, 1);
});

test('the late response to a second click does not remove the next write', async () => {
  let hold;
  const held = new Promise((resolve) => {
    hold = (response, commit) => resolve(() => succeed(response, commit));
  });
  const { url } = await serve(hold, succeed, respond(401));
  const writes = newDevice().load();
  const slow = writes.send('pay', url, { sku: 'A' });
  const release = await held;
  await writes.send('pay', url, { sku: 'A' });
  await writes.send('pay', url, { sku: 'B' });
  release();
  await slow;
  assert.deepEqual((await writes.resume())[0].body, { sku: 'B' });
});

for (const [name, refusal, outcome] of [
  ['a 401', [respond(401)], 'signed_out'],
  ['a redirect to the login', [loginPage[0]], 'signed_out'],
  ['the 403 of a stale CSRF token', [respond(403), respond(403)], 'unknown'],
]) {
  test(`a lost response, ${name} and a reload make one order`, async () => {
    const { url, orders, requests } = await serve(lose, ...refusal);
    const device = newDevice();
    const first = await device.load().send('pay', url, { sku: 'A' }, { method: 'PUT' });
    assert.equal(first.outcome, outcome);
    const [again] = await device.load().resume();
    assert.deepEqual([again.name, again.outcome, again.body], ['pay', 'done', { sku: 'A' }]);
    assert.deepEqual([orders.size, requests.at(-1).method], [1, 'PUT']);
    assert.deepEqual(await device.load().resume(), []);
  });
}

test('an error in the first response frees the name for a corrected write', async () => {
  const { url, orders } = await serve(respond(422));
  const writes = newDevice().load();
  assert.equal((await writes.send('pay', url, { sku: '' })).outcome, 'refused');
  await writes.send('pay', url, { sku: 'A' });
  assert.deepEqual([...orders.values()], ['{"sku":"A"}']);
});

test('a later error frees the name if the server has stored it', async () => {
  const { url } = await serve(respond(503), respond(422), respond(422, replay));
  const writes = newDevice().load();
  assert.equal((await writes.send('pay', url, {})).outcome, 'refused');
  assert.deepEqual(await writes.resume(), []);
});

test('an error after a reload does not count as the first response', async () => {
  const { url } = await serve(lose, respond(401), respond(404), respond(404));
  const device = newDevice();
  await device.load().send('pay', url, {});
  assert.equal((await device.load().send('pay', url, {})).outcome, 'unknown');
});

for (const [status, members, headers] of [
  [409, { code: 'outcome_unknown' }],
  [409, { code: 'response_not_kept' }],
  [409, { code: 'conflict', reason: 'one_time_secret' }, replay],
  [410, { code: 'idempotency_key_expired' }],
  [422, { code: 'idempotency_key_reuse' }],
]) {
  test(`${members.code} stops, and keeps the key until forget`, async () => {
    const turn = problem(status, members, headers);
    const { url, requests } = await serve(turn, turn);
    const writes = newDevice().load();
    assert.equal((await writes.send('pay', url, {})).outcome, 'unknown');
    assert.equal((await writes.send('pay', url, {})).outcome, 'unknown');
    await writes.forget('pay');
    assert.equal((await writes.send('pay', url, {})).outcome, 'done');
    const isFirstKey = requests.map(({ key }) => key === requests[0].key);
    assert.deepEqual(isFirstKey, [true, true, false]);
  });
}

test('a write is not sent again when its key may have expired', async () => {
  const { url, requests } = await serve(respond(401));
  const device = newDevice();
  await device.load().send('pay', url, {});
  const [[item, text]] = Object.entries(device.storage);
  const since = Date.now() - 23 * HOUR;
  device.storage.setItem(item, JSON.stringify({ ...JSON.parse(text), since }));
  assert.deepEqual([(await device.load().resume())[0].outcome, requests.length], ['unknown', 1]);
  assert.equal((await device.load().resume({ lifetime: 47 * HOUR }))[0].outcome, 'done');
});

test('another user neither resumes nor joins a write', async () => {
  const { url, orders } = await serve(respond(401));
  const device = newDevice();
  device.user = 'a b';
  await device.load().send('pay', url, { sku: 'A' });
  device.user = 'a';
  assert.deepEqual(await device.load().resume(), []);
  for (const name of ['pay', 'b pay']) await device.load().send(name, url, { sku: 'B' });
  assert.deepEqual([...orders.values()], ['{"sku":"B"}', '{"sku":"B"}']);
});

test('the retries stop when another user signs in, and go on for the first one', async () => {
  const device = newDevice();
  const { url, requests, orders } = await serve((response, commit) => {
    device.user = 'b';
    lose(response, commit);
  });
  assert.equal((await device.load().send('pay', url, {})).outcome, 'signed_out');
  device.user = 'a';
  assert.equal((await device.load().resume())[0].outcome, 'done');
  assert.deepEqual([requests.map(({ user }) => user), orders.size], [['a', 'a'], 1]);
});

test('nothing is sent or stored without a user', async () => {
  const { url, requests } = await serve();
  const device = newDevice();
  device.user = undefined;
  assert.equal((await device.load().send('pay', url, {})).outcome, 'signed_out');
  assert.deepEqual([await device.load().resume(), requests], [[], []]);
  assert.deepEqual(Object.keys(device.storage), []);
});

test('a session without the id of its user is an error', async () => {
  const { url } = await serve();
  const writes = new client.Writes(() => ({ headers: {} }), newDevice().storage);
  await assert.rejects(writes.send('pay', url, {}), TypeError);
});

test('nothing is sent if the storage is full', async () => {
  const { url, requests } = await serve();
  const device = newDevice();
  device.storage.setItem = () => assert.fail('full');
  await assert.rejects(device.load().send('pay', url, {}), /full/);
  assert.deepEqual(requests, []);
});

// The tests spend their time in pauses, so they run together.
let status = 0;
await Promise.all(
  tests.map(async ({ name, run }) => {
    try {
      await run();
      console.log(`ok ${name}`);
    } catch (error) {
      status = 1;
      console.log(`not ok ${name}\n${error.stack}`);
    }
  }),
);
process.exit(status);
