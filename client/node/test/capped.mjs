// Sends 400 MB through the package under a memory cap, and prints the result. bodies.test.mjs runs
// it: capped.mjs upload|response KEY
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request } from 'node:http';
import { Readable } from 'node:stream';
import express from 'express';
import Fastify from 'fastify';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const SIZE = 400 * 1024 * 1024;
const MEMORY_TO_ADD = 250 * 1024 * 1024;
const CHUNK_SIZE = 1024 * 1024;
const [kind, key] = process.argv.slice(2);
const options = { principal: () => 'capped', atomic: true, onEvent() {} };
const { keyed, idempotent, fastify } = idempotency(new pg.Pool(), options);
const post = { method: 'POST', headers: { 'Idempotency-Key': key } };

function* chunksBetween(start, end) {
  yield Buffer.from(start);
  for (let size = 0; size < SIZE; size += CHUNK_SIZE) yield Buffer.alloc(CHUNK_SIZE, 'a');
  yield Buffer.from(end);
}

function webStreamOf(chunks) {
  const pull = (stream) => {
    const { done, value } = chunks.next();
    return done ? stream.close() : stream.enqueue(value);
  };
  return new ReadableStream({ pull });
}

async function upload() {
  const start = '--x\r\nContent-Disposition: form-data; name="a"; filename="a"\r\n\r\n';
  const end = '\r\n--x--\r\n';
  const POST = keyed(async ({ body }) => {
    let size = -start.length - end.length;
    for await (const chunk of body) size += chunk.length;
    return Response.json(size, { status: 201 });
  });
  const headers = { ...post.headers, 'Content-Type': 'multipart/form-data; boundary=x' };
  const body = webStreamOf(chunksBetween(start, end));
  const response = await POST(
    new Request('http://shop.test/', { ...post, headers, body, duplex: 'half' }),
  );
  return [response.status, await response.text()];
}

async function response() {
  const source = () => Readable.from(chunksBetween('a', 'a'));
  const onExpress = express()
    .set('env', 'test')
    .use(idempotent((req, res) => source().pipe(res)));
  const server = onExpress.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const sent = request({ ...post, host: '127.0.0.1', port: server.address().port }).end();
  const [ofExpress] = await once(sent, 'response');

  const onFastify = Fastify();
  await onFastify.register(fastify);
  const ofFastify = await onFastify.post('/', async () => source()).inject({ ...post, url: '/' });

  const POST = keyed(async () => new Response(webStreamOf(chunksBetween('a', 'a'))));
  const ofKeyed = await POST(new Request('http://shop.test/', post)).catch(() => ({ status: 500 }));
  return [ofExpress.statusCode, ofFastify.statusCode, ofKeyed.status];
}

// What Node reserves at its start counts too, and depends on its version.
const reserved =
  1024 * Number(/VmData:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))[1]);
execFileSync('prlimit', [`--pid=${process.pid}`, `--data=${reserved + MEMORY_TO_ADD}`]);

const results = await { upload, response }[kind]();
process.stdout.write(`${results.join(' ')}\n`, () => process.exit());
