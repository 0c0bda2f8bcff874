// Handlers as people write them with Request and Response. contract_hono.ts and contract_next.mjs serve them. tests/conformance/contract.py describes them.
import { createHash } from 'node:crypto';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

export const { pool, keyed } = idempotency(new pg.Pool({ max: 10 }), { principal: () => 10 });
const worker = new pg.Pool({ max: 1 });
const insert = (name, client = pool) => client.query('INSERT INTO effects VALUES ($1)', [name]);

async function inTransaction(work) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    const result = await work(client);
    await client.query('COMMIT');
    return result;
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

const respond = (body, status, headers) => new Response(body, { status, headers });
const responses = {
  json: (name) => Response.json({ name }, { status: 201 }),
  text: () => respond('OK', 200, { 'Content-Type': 'text/plain' }),
  html: () => respond('<h1>Thanks, Zoë</h1>', 200, { 'Content-Type': 'text/html; charset=utf-8' }),
  redirect: () => respond(null, 303, { Location: '/thanks' }),
  empty: () => new Response(),
  file: (name) => respond(`name\r\n${name}\r\n`, 200, { 'Content-Type': 'text/csv', 'Content-Disposition': 'attachment; filename="effects.csv"' }),
  media: () => respond('{"data":{"type":"effects","id":"7"}}', 201, { 'Content-Type': 'application/vnd.api+json' }),
  location: () => respond(null, 201, { Location: '/effects/7' }),
  digest: () => {
    const body = '{ "b":1.0, "a" : [ ] }';
    return respond(body, 200, { 'Content-Type': 'application/json', 'Content-Digest': `sha-256=:${createHash('sha256').update(body).digest('base64')}:` });
  },
};
const storing = ([kind, responseTo]) => [kind, async (request) => {
  const { name } = await request.json();
  await insert(name);
  return responseTo(name);
}];

/** Each gets a request, request.idempotency, and the function of the framework that ends a request with a 404. */
export const handlers = {
  ...Object.fromEntries(Object.entries(responses).map(storing)),
  async found(request) {
    const { name } = await request.json();
    try {
      return Response.json((await pool.query('INSERT INTO customers (name) VALUES ($1) RETURNING id', [name])).rows[0]);
    } catch (error: any) {
      if (error.code !== '23505') throw error;
      return Response.json((await pool.query('SELECT id FROM customers WHERE name = $1', [name])).rows[0]);
    }
  },
  async optional(request) {
    await insert((await request.json()).name);
    for (const wrong of ['NO STATEMENT', 'SELECT 1 / 0']) await pool.query(wrong).catch(() => {});
    return Response.json({}, { status: 201 });
  },
  async missing(request, idempotency, notFound) {
    await insert((await request.json()).name);
    return notFound();
  },
  async own(request) {
    const { name } = await request.json();
    await inTransaction((client) => insert(name, client).then(() => Promise.reject(new Error('undo')))).catch(() => {});
    await inTransaction((client) => insert(name, client));
    return Response.json({}, { status: 201 });
  },
  async parallel(request) {
    const { name } = await request.json();
    await Promise.all([1, 2, 3].map(() => inTransaction((client) => insert(name, client))));
    return Response.json({}, { status: 201 });
  },
  async changed(request, { attempt }) {
    const body = await request.json();
    body.name += '!';
    await insert(body.name);
    if (attempt === 1) await pool.query("DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$");
    return Response.json({}, { status: 201 });
  },
  async form(request) {
    const { name } = await request.json();
    if (!name) return respond('<form method="post">The name is missing. <input name="name"></form>', 200, { 'Content-Type': 'text/html' });
    await insert(name);
    return respond(null, 303, { Location: '/thanks' });
  },
  async upload(request) {
    const file = (await request.formData()).get('file');
    await insert(await file.text());
    return Response.json({ size: file.size }, { status: 201 });
  },
  async job(request, { onCommit }) {
    const { name } = await request.json();
    await insert(name);
    onCommit(async () => {
      const { rows: [{ count }] } = await worker.query('SELECT count(*) FROM effects WHERE name = $1', [name]);
      await insert(`${name} ${count}`, worker);
    });
    return Response.json({}, { status: 201 });
  },
  async stream(request) {
    await insert((await request.json()).name);
    let n = 0;
    const lines = new ReadableStream({
      pull(controller) {
        if (n < 100) controller.enqueue(new TextEncoder().encode(`${n++}\n`));
        else controller.close();
      },
    });
    return respond(lines, 200, { 'Content-Type': 'text/plain' });
  },
  idle: async () => Response.json({}),
};
