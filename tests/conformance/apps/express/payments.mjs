// A thousand payments at a bank that takes two seconds, with a pool of ten connections. Clients
// send copies, hang up, and try another amount with the same key, and the service is killed at
// every step. In the end, each card is charged once, and each client knows the truth. Beside them,
// others write notes.
// Usage, with libpq's variables: payments.mjs [steps|transaction [PAYMENTS]].
// In a transaction, the handler waits for the bank in it.
import { fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { Agent, createServer, request } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const [mode = 'steps', count = '1000', bankUrl, servicePort] = process.argv.slice(2);
const SPREAD = 20 * Number(count); // ms in which the payments begin
const MORE = 1_000_000; // is added for another amount, which so still names its customer
const MOMENTS = ['begun', 'reserved', 'charged', 'finished'];

/** Its decisions are 200 and 402. A retry with the same key gets the same one. */
async function startBank() {
  const calls = new Map();
  const bank = { charges: [], calls: 0, asked: new EventEmitter().setMaxListeners(0) };
  const server = createServer(async (req, res) => {
    let text = '';
    for await (const chunk of req) text += chunk;
    const { amount, card } = JSON.parse(text);
    const key = req.headers['idempotency-key'];
    bank.asked.emit(amount);
    const send = (status, body) => res.writeHead(status).end(JSON.stringify(body));
    if (++bank.calls % 50 === 0) return send(bank.calls % 100 ? 503 : 429, { error: 'busy' });
    const known = calls.get(key);
    if (known)
      return known.response ? send(...known.response) : send(409, { error: 'this key is in use' });
    const call = {};
    calls.set(key, call);
    await pause(2000);
    if (card === 'empty') call.response = [402, { declined: 'no money' }];
    else {
      const charge = { charge: `ch_${bank.charges.length + 1}`, amount };
      bank.charges.push(charge);
      call.response = [200, charge];
    }
    return send(...call.response);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return Object.assign(bank, {
    url: `http://127.0.0.1:${server.address().port}/`,
    close: () => server.close(),
  });
}

async function serve() {
  const { pool, idempotent, inSteps } = idempotency(new pg.Pool({ max: 10 }), {
    atomic: true,
    principal: (req) => req.headers['x-user'],
    onEvent() {},
  });
  let lastMoment;
  process.on('message', (moment) => {
    lastMoment = moment;
  });
  const reached = (moment) => moment === lastMoment && process.kill(process.pid, 'SIGKILL');
  const pay = async (req, res) => {
    const { amount, card } = req.body;
    const step = mode === 'steps' ? req.idempotency.step : (name, operation) => operation();
    const id = req.idempotency.key('payment');
    reached('begun');
    await step('reserve', () =>
      pool.query('INSERT INTO payments (id, amount) VALUES ($1, $2)', [id, amount]),
    );
    reached('reserved');
    const response = await fetch(bankUrl, {
      method: 'POST',
      headers: { 'Idempotency-Key': id },
      body: JSON.stringify({ amount, card }),
    });
    if (!response.ok && response.status !== 402)
      throw Object.assign(new Error('no decision'), { status: response.status });
    const decision = await response.json();
    reached('charged');
    const { charge, declined } = await step('finish', async () => {
      await pool.query('UPDATE payments SET charge = $2 WHERE id = $1', [id, decision.charge]);
      return decision;
    });
    reached('finished');
    if (declined) res.status(422).json({ code: 'card_declined' });
    else res.status(201).json({ charge, amount });
  };
  const app = express().use(express.json());
  app.post('/payments', (mode === 'steps' ? inSteps : idempotent)(pay));
  app.post(
    '/notes',
    idempotent(async (req, res) => {
      await pool.query("INSERT INTO payment_notes VALUES ('x')");
      res.sendStatus(204);
    }),
  );
  app.use((error, req, res, next) =>
    res.status(error.status ?? 500).json({ message: error.message }),
  );
  await once(app.listen(servicePort, '127.0.0.1'), 'listening');
  process.send('ready');
}

const agent = new Agent({ keepAlive: true, maxSockets: 4000 });
/** Resolves with nothing if there is no response. */
const send = (port, path, key, user, body, hangUpAfter) =>
  new Promise((resolve) => {
    const headers = { 'Idempotency-Key': key, 'X-User': user, 'Content-Type': 'application/json' };
    const sent = request(
      { agent, host: '127.0.0.1', port, path, method: 'POST', headers },
      (res) => {
        let text = '';
        res
          .on('data', (chunk) => {
            text += chunk;
          })
          .on('error', () => resolve());
        res.on('end', () => resolve({ status: res.statusCode, body: text && JSON.parse(text) }));
      },
    ).on('error', () => resolve());
    sent.end(JSON.stringify(body));
    if (hangUpAfter) setTimeout(() => sent.destroy(), hangUpAfter);
  });
const newKey = () => `01890a5d-ac96-7${randomUUID().slice(15)}`;
const isFinal = (response) =>
  response &&
  response.status < 500 &&
  response.status !== 429 &&
  response.body.code !== 'request_in_progress';

/** A customer who wants to pay once. Returns the final responses. */
async function pay(bank, port, number) {
  await pause(Math.random() * SPREAD);
  const [key, user, amount] = [newKey(), String(number % 100), 100 + number];
  const body = { amount, card: number % 20 ? 'full' : 'empty' };
  for (let round = 0; ; round++) {
    const changes = round === 0 && number % 10 === 1; // another amount while the bank thinks
    const hangUp = () =>
      round === 0 && !changes && Math.random() < 0.3 ? 1 + Math.random() * 3000 : 0;
    const other =
      changes &&
      once(bank.asked, amount).then(() =>
        send(port, '/payments', key, user, { ...body, amount: amount + MORE }),
      );
    const copies = Array.from({ length: 1 + ((number + round) % 3) }, () =>
      send(port, '/payments', key, user, body, hangUp()),
    );
    const responses = (await Promise.all(copies)).filter(isFinal);
    // Else the service may have died before it asked the bank.
    const wrong = responses.length ? await other : undefined;
    if (isFinal(wrong) && wrong.body.code !== 'idempotency_key_reuse')
      return { amount, responses: [wrong] };
    if (responses.length) return { amount, responses };
    await pause(200 + Math.random() * 800);
  }
}

/** Writes notes until it is told to stop. Resolves with the milliseconds that each one took. */
async function writeNotes(port, run) {
  const times = [];
  const sent = [];
  while (run.isOn) {
    const began = performance.now();
    sent.push(
      send(port, '/notes', newKey(), 'writer', {}).then(
        (response) => response?.status === 204 && times.push(performance.now() - began),
      ),
    );
    await pause(50);
  }
  await Promise.all(sent);
  return times.sort((a, b) => a - b);
}

async function measure() {
  const database = new pg.Client();
  await database.connect();
  await database.query(
    'DROP TABLE IF EXISTS payments, payment_notes; CREATE TABLE payments (id uuid PRIMARY KEY, ' +
      'amount integer, charge text); CREATE TABLE payment_notes (note text)',
  );
  const bank = await startBank();
  const probe = createServer().listen(0, '127.0.0.1');
  await once(probe, 'listening');
  const { port } = probe.address();
  probe.close();
  const start = async () => {
    const service = fork(process.argv[1], [mode, count, bank.url, port]);
    await once(service, 'message');
    return service;
  };
  let service = await start();
  const notes = async (work) => {
    const run = { isOn: true };
    const written = writeNotes(port, run);
    const result = await work;
    run.isOn = false;
    return [result, await written];
  };
  await notes(pause(2000)); // a new process is slow
  const [, alone] = await notes(pause(5000));
  const began = Date.now();
  let customer = 0; // no two pay the same amount
  const customers = (number) =>
    Promise.all(Array.from({ length: number }, () => pay(bank, port, customer++)));
  const [payments, beside] = await notes(customers(Number(count)));
  const seconds = Math.round((Date.now() - began) / 1000);
  // More customers, and the service is killed at every step.
  const killed = [];
  for (const moment of mode === 'steps' ? MOMENTS : []) {
    service.send(moment);
    killed.push(customers(Number(count) / 20));
    await once(service, 'exit');
    service = await start();
  }
  const all = [...payments, ...(await Promise.all(killed)).flat()];
  const median = (times) => times[Math.floor(times.length / 2)];
  const { rows } = await database.query('SELECT id, amount, charge FROM payments');
  const charged = new Map(bank.charges.map(({ charge, amount }) => [charge, amount]));
  const isTrue = ({ amount, responses }) =>
    new Set(responses.map(({ body }) => JSON.stringify(body))).size === 1 &&
    (responses[0].status === 201
      ? charged.get(responses[0].body.charge) === amount
      : responses[0].body.code === 'card_declined');
  const result = {
    mode,
    payments: all.length,
    kills: killed.length,
    seconds,
    'calls of the bank': bank.calls,
    'charged twice':
      bank.charges.length - new Set(bank.charges.map(({ amount }) => amount % MORE)).size,
    'charged, and not told':
      bank.charges.length -
      new Set(all.map(({ responses }) => responses[0].body.charge).filter(Boolean)).size,
    'wrong responses': all.filter((payment) => !isTrue(payment)).length,
    'wrong rows':
      rows.filter(({ charge, amount }) => charge && charged.get(charge) !== amount).length +
      Math.abs(rows.filter(({ charge }) => charge).length - charged.size),
    'note alone': median(alone),
    'note beside': median(beside),
    'slowest note': beside.at(-1),
  };
  console.log(
    JSON.stringify(
      result,
      (name, value) => (typeof value === 'number' ? Math.round(value * 10) / 10 : value),
      2,
    ),
  );
  service.kill();
  bank.close();
  agent.destroy();
  await database.end();
  process.exitCode = [
    'charged twice',
    'charged, and not told',
    'wrong responses',
    'wrong rows',
  ].some((name) => result[name] !== 0)
    ? 1
    : 0;
}

await (process.send ? serve() : measure());
