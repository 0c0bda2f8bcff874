// Tests of idempotentTool(), with a server and a client of the Model Context Protocol.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after as atEnd, test } from 'node:test';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { InMemoryTransport } from '@modelcontextprotocol/sdk/inMemory.js';
import { McpServer } from '@modelcontextprotocol/sdk/server/mcp.js';
import pg from 'pg';
import { idempotency, type Idempotency } from 'pg-idempotency';
import { z } from 'zod';
import { effects, insert, newKey, principal, sqlRow } from './support.mjs';

const original = new pg.Pool({ max: 3 });
atEnd(() => original.end());
const paid: string[] = [];

const say = (text: unknown) => ({ content: [{ type: 'text' as const, text: String(text) }] });
let count = 0;
async function order(pool: pg.Pool, name: string) {
  await insert(pool, name);
  return say(++count);
}

/** Serves two tools, and returns a function that calls them. */
async function connect({ sessionId, program = '', after = (result) => result, ...options }: any = {}) {
  const { pool, idempotentTool } = idempotency(original, { principal: () => principal, onEvent() {}, ...options });
  const server = new McpServer({ name: 'shop', version: '1' });
  const registerTool = idempotentTool(server);
  const inputSchema = { name: z.string(), options: z.record(z.string(), z.any()).optional() };
  registerTool('order', { inputSchema }, async ({ name }) => after(await order(pool, name)));
  registerTool('pay', {}, async (extra) => {
    const { key, onCommit } = (extra as typeof extra & { idempotency: Idempotency }).idempotency;
    await pool.query('SELECT 1');
    onCommit(() => paid.push(key('charge')));
    return say(key('charge'));
  });
  new Function('server', 'idempotentTool', 'pool', 'z', program)(server, idempotentTool, pool, z);
  const client = new Client({ name: 'agent', version: '1' });
  const [forClient, forServer] = InMemoryTransport.createLinkedPair();
  forServer.sessionId = sessionId;
  await Promise.all([server.connect(forServer), client.connect(forClient)]);
  return async (input: Record<string, unknown>, run?: string, name = 'order') => {
    const { isError, content }: any = await client.callTool({ name, arguments: input, ...(run && { _meta: { run } }) });
    return isError ? { error: content[0].text } : content[0].text;
  };
}

test('a tool runs once for the same arguments in a run, also at the same time', async () => {
  const call = await connect();
  const name = newKey();
  const results = await Promise.all([1, 2, 3].map(() => call({ name, options: { a: 1, b: 2 } }, 'run 1')));
  const later = await (await connect())({ options: { b: 2, a: 1 }, name }, 'run 1');
  assert.deepEqual([new Set([...results, later]).size, await effects(name)], [1, 1]);
  assert.notEqual(await call({ name, options: { a: 2 } }, 'run 1'), later);
  assert.notEqual(await call({ name, options: { a: 1, b: 2 } }, 'run 2'), later);
  assert.equal(await effects(name), 3);
});

test('a session is a run, and an unknown run is an error', async () => {
  const name = newKey();
  const call = await connect({ sessionId: newKey() });
  assert.equal(await call({ name }), await call({ name }));
  assert.match((await (await connect())({ name })).error, /order was called without the id of a run.*_meta\.run/);
  const own = await connect({ run: ({ _meta }) => _meta.run.slice(0, 1) });
  assert.equal(await own({ name }, 'a1'), await own({ name }, 'a2'));
  assert.equal(await effects(name), 2);
});

test('an error rolls back, and the next call runs again', async () => {
  for (const fail of [() => ({ ...say('sold out'), isError: true }), () => { throw new Error('sold out'); }]) {
    let isSoldOut = true;
    const name = newKey();
    const call = await connect({ after: (result) => (isSoldOut ? fail() : result) });
    assert.deepEqual([await call({ name }, 'run'), await effects(name)], [{ error: 'sold out' }, 0]);
    isSoldOut = false;
    assert.equal(await call({ name }, 'run'), await call({ name }, 'run'));
    assert.equal(await effects(name), 1);
  }
});

test('a tool without arguments has keys for other services, and jobs after the commit', async () => {
  const run = newKey();
  const call = await connect();
  const [first, second] = [await call({}, run, 'pay'), await call({}, run, 'pay')];
  assert.deepEqual([second, paid], [first, [first]]);
});

test('the tool in README.md runs once', async () => {
  const [program] = /(?<=```js\n)const registerTool[^`]*/.exec(await readFile('client/node/README.md', 'utf8')) ?? [];
  const call = await connect({ program: program?.replace('INTO orders', 'INTO ordered') });
  await sqlRow('CREATE TABLE IF NOT EXISTS ordered (sku text, quantity integer)');
  const [run, sku] = [newKey(), newKey()];
  const results = [await call({ sku, quantity: 2 }, run, 'create_order'), await call({ quantity: 2, sku }, run, 'create_order')];
  assert.deepEqual(results, Array(2).fill(JSON.stringify({ sku, quantity: 2 })));
  assert.equal((await sqlRow('SELECT count(*) FROM ordered WHERE sku = $1', sku)).count, '1');
});
