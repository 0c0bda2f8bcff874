// Tests of idempotentTool(), with a server and a client of the Model Context Protocol.
import assert from 'node:assert/strict';
import { after as atEnd, test } from 'node:test';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { InMemoryTransport } from '@modelcontextprotocol/sdk/inMemory.js';
import { McpServer } from '@modelcontextprotocol/sdk/server/mcp.js';
import pg from 'pg';
import { current, idempotency, protect, type Idempotency, type Rules } from 'pg-idempotency';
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
async function connect({
  sessionId,
  program = '',
  after = (result) => result,
  ...options
}: any = {}) {
  const { pool, idempotentTool } = idempotency(original, {
    atomic: true,
    principal: () => principal,
    onEvent() {},
    ...options,
  });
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
    const { isError, content }: any = await client.callTool({
      name,
      arguments: input,
      ...(run && { _meta: { run } }),
    });
    return isError ? { error: content[0].text } : content[0].text;
  };
}

test('a tool runs once for the same arguments in a run, also at the same time', async () => {
  const call = await connect();
  const name = newKey();
  const results = await Promise.all(
    [1, 2, 3].map(() => call({ name, options: { a: 1, b: 2 } }, 'run 1')),
  );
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
  assert.match(
    (await (await connect())({ name })).error,
    /order was called without the id of a run.*_meta\.run/,
  );
  const own = await connect({ run: ({ _meta }) => _meta.run.slice(0, 1) });
  assert.equal(await own({ name }, 'a1'), await own({ name }, 'a2'));
  assert.equal(await effects(name), 2);
});

test('an error rolls back, and the next call runs again', async () => {
  for (const fail of [
    () => ({ ...say('sold out'), isError: true }),
    () => {
      throw new Error('sold out');
    },
  ]) {
    let isSoldOut = true;
    const name = newKey();
    const call = await connect({ after: (result) => (isSoldOut ? fail() : result) });
    assert.deepEqual(
      [await call({ name }, 'run'), await effects(name)],
      [{ error: 'sold out' }, 0],
    );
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

/** Serves the tool "own", and returns a function that resolves with the whole result of a call. */
async function serveTool(
  config: any,
  callback: (pool: pg.Pool, input: any) => Promise<unknown>,
  secret?: string,
) {
  const { pool, idempotentTool } = idempotency(original, {
    atomic: true,
    secret,
    principal: () => principal,
  });
  const server = new McpServer({ name: 'shop', version: '1' });
  idempotentTool(server)('own', config, (input: any): any => callback(pool, input));
  const client = new Client({ name: 'agent', version: '1' });
  const [forClient, forServer] = InMemoryTransport.createLinkedPair();
  await Promise.all([server.connect(forServer), client.connect(forClient)]);
  return (input: Record<string, unknown>, run: string): Promise<any> =>
    client.callTool({ name: 'own', arguments: input, _meta: { run } });
}

test('a replayed result says that it is an old one', async () => {
  const call = await serveTool({ inputSchema: {} }, (pool) => order(pool, newKey()));
  const run = newKey();
  const [first, second] = [await call({}, run), await call({}, run)];
  assert.deepEqual([first.content.length, second.content[0]], [1, first.content[0]]);
  assert.match(second.content[1].text, /result of an earlier call/);
});

test('a default of the schema does not change the key', async () => {
  const name = newKey();
  const call = await serveTool({ inputSchema: { at: z.string().default(newKey) } }, (pool) =>
    order(pool, name),
  );
  await call({}, name);
  await call({}, name);
  assert.equal(await effects(name), 1);
});

test('a transform of the schema does not make different calls one', async () => {
  const name = newKey();
  const inputSchema = {
    tags: z.array(z.string()).transform((tags) => new Set(tags)),
    id: z.string().transform(BigInt),
  };
  const call = await serveTool({ inputSchema }, (pool) => order(pool, name));
  for (const tag of ['a', 'b']) await call({ tags: [tag], id: '7' }, name);
  assert.equal(await effects(name), 2);
});

test('a key that was made of the arguments after the schema still replays', async () => {
  const name = newKey();
  const call = await serveTool({ inputSchema: { count: z.number().default(1) } }, (pool) =>
    order(pool, name),
  );
  await call({ count: 1 }, name); // in format 2, the next call has this key too
  await call({}, name);
  assert.equal(await effects(name), 1);
});

test('a call whose earlier result has another secret does not run again', async (t) => {
  t.mock.method(console, 'error', () => {});
  const name = newKey();
  const config = { inputSchema: { count: z.number().default(1) } };
  const call = await serveTool(config, (pool) => order(pool, name));
  const withOtherSecret = await serveTool(config, (pool) => order(pool, name), newKey());
  await call({ count: 1 }, name);
  for (const input of [{ count: 1 }, {}]) {
    const { isError, content } = await withOtherSecret(input, name);
    assert.deepEqual([isError, /cannot read/.test(content[0].text)], [true, true]);
  }
  assert.equal(await effects(name), 1);
});

test('a result that does not fit outputSchema rolls back', async () => {
  const name = newKey();
  const call = await serveTool(
    { inputSchema: { id: z.any() }, outputSchema: { id: z.number() } },
    async (pool, { id }) => ({
      ...(await order(pool, name)),
      structuredContent: { id },
    }),
  );
  assert.deepEqual([(await call({ id: '7' }, name)).isError, await effects(name)], [true, 0]);
  assert.deepEqual(
    [(await call({ id: 7 }, name)).structuredContent, await effects(name)],
    [{ id: 7 }, 1],
  );
});

test('with own commits, a tool that fails after its write does not run again', async () => {
  const call = await connect({ atomic: false, after: (result) => ({ ...result, isError: true }) });
  const name = newKey();
  const [first, second] = [await call({ name }, 'run'), await call({ name }, 'run')];
  assert.notEqual(second.error, first.error);
  assert.equal(await effects(name), 1);
});

test('protect(), current() and the rules for own commits have types', async (t) => {
  const own = new pg.Pool();
  t.after(() => own.end());
  const rules: Rules = { atomic: false, temporaryStatuses: [409], replayCookies: ['basket'] };
  const { keyed, drain } = protect([own], {
    principal: () => principal,
    atomic: false,
    routes: async () => rules,
  });
  const POST = keyed(async (request: Request) => {
    await current()?.markEffect();
    return Response.json(current() === request.idempotency);
  });
  const response = await POST(
    new Request('http://shop.test/', { method: 'POST', headers: { 'Idempotency-Key': newKey() } }),
  );
  await drain();
  assert.equal(await response.text(), 'true');
});

test('a tool that writes through the pool runs once', async () => {
  const call = await connect({
    program: `
      const registerTool = idempotentTool(server);
      const inputSchema = { sku: z.string(), quantity: z.number() };
      registerTool('create_order', { inputSchema }, async ({ sku, quantity }) => {
        await pool.query('INSERT INTO ordered VALUES ($1, $2)', [sku, quantity]);
        return { content: [{ type: 'text', text: JSON.stringify({ sku, quantity }) }] };
      });`,
  });
  await sqlRow('CREATE TABLE IF NOT EXISTS ordered (sku text, quantity integer)');
  const [run, sku] = [newKey(), newKey()];
  const results = [
    await call({ sku, quantity: 2 }, run, 'create_order'),
    await call({ quantity: 2, sku }, run, 'create_order'),
  ];
  assert.deepEqual(results, Array(2).fill(JSON.stringify({ sku, quantity: 2 })));
  assert.equal((await sqlRow('SELECT count(*) FROM ordered WHERE sku = $1', sku)).count, '1');
});
