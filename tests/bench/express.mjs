// Measures what a key costs in Express, with this package and with express-idempotency, which keeps its keys in Redis. Each way has a process of
// its own, because the AsyncLocalStorage of this package slows down every promise in a process. They take turns in short bursts.
// Prints a line per way: the CPU time of Node, PostgreSQL and Redis together.
// Called by run.py, with libpq's variables: express.mjs REDIS_SOCKET REDIS_PID SECONDS
import { fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:http';
import express from 'express';
import others from 'express-idempotency';
import RedisAdapter from 'express-idempotency-redis-adapter';
import pg from 'pg';
import { idempotency, protect } from 'pg-idempotency';

const [socket, redisPid, seconds, wayToServe] = process.argv.slice(2);
const connections = 8;
const burst = 250; // ms

async function serve(way) {
  const plain = new pg.Pool({ max: connections });
  const create = (database) => async (req, res) => {
    await database.query("INSERT INTO effects (note) VALUES ('bench')");
    res.status(201).json({ id: 1, version: 1, ...req.body });
  };
  const createInTransaction = async (req, res) => {
    const client = await plain.connect();
    try {
      await client.query('BEGIN');
      await client.query("INSERT INTO effects (note) VALUES ('bench')");
      await client.query('COMMIT');
    } finally {
      client.release();
    }
    res.status(201).json({ id: 1, version: 1, ...req.body });
  };
  const theirs = (req, res) => others.getSharedIdempotencyService().isHit(req) || create(plain)(req, res);
  const handlers = {
    'no key': () => [create(plain)],
    'no key, in a transaction': () => [createInTransaction],
    'express-idempotency, Redis': async () => {
      const adapter = new RedisAdapter.default({ connectionConfig: { socket: { path: socket } } });
      await adapter.connect();
      return [others.idempotency({ dataAdapter: adapter }), theirs];
    },
    'pg-idempotency': () => {
      const { pool, idempotent } = idempotency(plain, { principal: () => 'the only user' });
      return [idempotent(create(pool))];
    },
    'pg-idempotency, own commits': () => [protect(plain, { principal: () => 'the only user', atomic: false }), create(plain)],
  };
  const app = express().use(express.json()).post('/orders', ...await handlers[way]());
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  process.on('message', () => process.send(process.cpuUsage()));
  process.send(server.address().port);
}

async function start(way) {
  const service = fork(import.meta.filename ?? process.argv[1], [socket, redisPid, seconds, way]);
  const [port] = await once(service, 'message');
  return { way, service, port, costs: [] };
}

async function measure() {
  const database = new pg.Client();
  await database.connect();
  const agent = new Agent({ keepAlive: true, maxSockets: connections });
  const send = (way, port) => new Promise((resolve, reject) => {
    const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': `01890a5d-ac96-7${randomUUID().slice(15)}` };
    request({ port, host: '127.0.0.1', path: '/orders', method: 'POST', agent, headers }, (response) => {
      if (response.statusCode !== 201) reject(new Error(`${way}: status ${response.statusCode}`));
      response.on('end', resolve).resume();
    }).on('error', reject).end('{"sku":"A-1","quantity":2}');
  });
  const cpu = async (service) => {
    service.send('cpu');
    const [{ user, system }] = await once(service, 'message');
    const { rows } = await database.query("SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()");
    const others = [redisPid, ...rows.map((row) => row.pid)].map((pid) => Number(readFileSync(`/proc/${pid}/schedstat`, 'utf8').split(' ')[0]) / 1000);
    return others.reduce((sum, one) => sum + one, user + system);
  };
  const ways = await Promise.all(['no key', 'no key, in a transaction', 'pg-idempotency', 'pg-idempotency, own commits', 'express-idempotency, Redis'].map(start));
  for (const end = Date.now() + seconds * 1000; Date.now() < end;) {
    for (const { way, service, port, costs } of ways) {
      const before = await cpu(service);
      const stop = Date.now() + burst;
      let requests = 0;
      await Promise.all(Array.from({ length: connections }, async () => {
        for (; Date.now() < stop; ++requests) await send(way, port);
      }));
      costs.push((await cpu(service) - before) / requests);
    }
  }
  for (const { costs } of ways) costs.splice(0, costs.length / 2); // until then, Node compiles what it runs often
  const median = (values) => values.sort((a, b) => a - b)[Math.floor(values.length / 2)];
  const [plain, inTransaction] = ways.map(({ costs }) => costs.slice());
  for (const { way, costs } of ways) {
    const nextTo = (other) => median(costs.map((cost, i) => other[i] / cost));
    console.log(JSON.stringify({ way, throughput: nextTo(plain), ofTransaction: nextTo(inTransaction), microseconds: median(costs) }));
  }
  agent.destroy();
  await database.end();
  for (const { service } of ways) service.kill();
}

await (process.send ? serve(wayToServe) : measure());
