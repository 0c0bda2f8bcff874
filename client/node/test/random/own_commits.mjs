// Runs random handlers with own commits, and prints a summary. run.sh describes the variables.
// Each runs without the package and behind it. Some then lose a connection at each statement.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import * as fc from 'fast-check';
import postgres from 'pg';
import { protect } from 'pg-idempotency';
import { Run } from './interpreter.mjs';
import * as orms from './orms.mjs';
import { pg } from './pg.mjs';
import { passes, programsFor, uses } from './programs.mjs';
import { TAKE, tablesWith } from './tables.mjs';

const {
  RANDOM_HANDLERS = '120',
  RANDOM_SEED = '1',
  RANDOM_DRIVERS = 'pg,pg,pg,drizzle,kysely,knex',
} = process.env;
const SHARE_WITH_CUTS = 0.05;
// The row of a key has this status while its attempt runs and has written.
const MARKED = 101;

process.removeAllListeners('warning');
console.warn = () => {}; // Sequelize reports each rollback that fails

const database = 'own_commits';
const observer = new postgres.Client({ database });
await observer.connect();
await observer.query(tablesWith('REFERENCES rows (id) INITIALLY DEFERRED'));

function newPool() {
  const pool = new postgres.Pool({ database, max: 30, idleTimeoutMillis: 0 });
  return pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}));
}

const [plainPool, pool] = [newPool(), newPool()];
const { keyed } = protect(pool, { principal: () => 'random', atomic: false, onEvent() {} });
const counts = { programs: 0, cuts: 0, 'cuts with rows': 0, 'cuts without a mark': 0 };

const newKey = () => `01890a5d-ac96-7${randomUUID().slice(15)}`;
const takeRows = async () => (await observer.query(TAKE)).rows[0].rows;
const failed = () => new Response(null, { status: 500 });

function send(key, handler) {
  const init = { method: 'POST', headers: { 'Idempotency-Key': key } };
  return keyed(handler)(new Request('http://shop.test/', init)).catch(failed);
}

async function hasMark(key) {
  const text = 'SELECT FROM idempotency_keys WHERE key = $1 AND response_status = $2';
  return (await observer.query(text, [key, MARKED])).rowCount === 1;
}

/** Resolves with whether a retry runs. It leaves the key as it is. */
async function retryRuns(key) {
  let hasRun = false;
  await send(key, () => {
    hasRun = true;
    return failed();
  });
  return hasRun;
}

async function outcomeOf(run, response) {
  await Promise.all(run.background);
  const body = Buffer.from(await response.arrayBuffer()).toString('hex');
  return { status: response.status, body, seen: run.seen, rows: await takeRows() };
}

async function compare(world, program) {
  const plain = new Run(world.plain);
  const hooks = [];
  const onCommit = (hook) => void hooks.push(hook);
  const expected = await outcomeOf(plain, await plain.respond(program, { onCommit }).catch(failed));
  for (const hook of hooks) hook();

  const behind = new Run(world.behind);
  const key = newKey();
  let isMarked = true;
  const response = await send(key, ({ idempotency }) =>
    behind.respond(program, idempotency).finally(async () => {
      // Work that is not awaited should race with the close.
      if (!uses(program, 'not awaited')) isMarked = await hasMark(key);
    }),
  );
  assert.deepEqual(await outcomeOf(behind, response), expected);
  if (expected.status < 304) assert.deepEqual(behind.hooks.sort(), plain.hooks.sort());
  if (expected.rows.length > 0) {
    assert.ok(isMarked, 'rows without a mark');
    assert.ok(!(await retryRuns(key)), 'a retry repeats a write');
  }
  assert.equal(pool.idleCount, pool.totalCount, 'a connection is not back in the pool');
  counts.programs++;
}

/** Each way to lose a connection, and the event on its socket at which that happens. */
const CUTS = {
  'before a statement': { at: 'write', cut: (client) => client.connection.stream.destroy() },
  'before its reply': { at: 'data', cut: (client) => client.connection.stream.destroy() },
  'while it runs': {
    at: 'write',
    cut: (client) => observer.query('SELECT pg_terminate_backend($1)', [client.processID]),
  },
};

/** @type {((event: string, client: postgres.Client) => void) | undefined} */
let onTraffic;
pool.on('connect', (client) => {
  const { stream } = client.connection;
  const { emit, write } = stream;
  stream.write = (...args) => {
    // The last message of a query is a simple query or a Sync.
    if ('QS'.includes(String.fromCharCode(args[0][0]))) onTraffic?.('write', client);
    return write.apply(stream, args);
  };
  stream.emit = (event, ...args) => {
    if (event === 'data') onTraffic?.('data', client);
    return !(event === 'data' && stream.destroyed) && emit.call(stream, event, ...args);
  };
});

async function hasEnded({ processID }) {
  const text = 'SELECT FROM pg_stat_get_activity($1)';
  return (await observer.query(text, [processID])).rowCount === 0;
}

/** Resolves with false if the handler has ended before that event. */
async function runWithCut(world, program, { at, cut }, position) {
  const key = newKey();
  let victim;
  let isMarked;
  let events = 0;
  await send(key, async ({ idempotency }) => {
    onTraffic = (event, client) => {
      if (event === at && events++ === position) cut((victim = client));
    };
    const run = new Run(world.behind);
    await run.respond(program, idempotency).catch(() => {});
    await Promise.all(run.background);
    onTraffic = undefined;
    while (victim && !(await hasEnded(victim)));
    isMarked = await hasMark(key); // a process that dies now leaves the key like this
    return failed();
  });
  const hasRows = (await takeRows()).length > 0;
  assert.ok(isMarked || !hasRows, `rows without a mark, after a cut at ${at} ${position}`);
  assert.equal(await retryRuns(key), !isMarked, `the retry, after a cut at ${at} ${position}`);
  if (!victim) return false;
  counts.cuts++;
  if (hasRows) counts['cuts with rows']++;
  if (!isMarked) counts['cuts without a mark']++;
  return true;
}

async function cutEverywhere(world, program) {
  // pg-cursor waits for ever if its connection ends during close().
  // All writes of the other are alike.
  if (uses(program, 'cursor', 'many writes')) return;
  for (const way of Object.values(CUTS)) {
    for (let position = 0; await runWithCut(world, program, way, position); position++);
  }
}

async function holds(check, driver, parameters) {
  const connect = { pg, ...orms }[driver];
  const world = { plain: await connect(plainPool), behind: await connect(pool) };
  const programs = programsFor(world.plain).map((program) => ({ ...program, mode: 'key' }));
  const property = fc.property(programs, (program) => check(world, program));
  // fast-check would call the result of a hook as its teardown.
  const plugins = [fc.beforeEach(async () => void (await takeRows()))];
  if (await passes(property, { ...parameters, plugins })) return true;
  console.log(`# the driver was ${driver}`);
  return false;
}

const drivers = RANDOM_DRIVERS.split(',');
const seed = Number(RANDOM_SEED) * 100;
let isSame = true;
for (const [index, driver] of drivers.entries()) {
  const numRuns = Math.ceil(Number(RANDOM_HANDLERS) / drivers.length);
  if (!(await holds(compare, driver, { numRuns, seed: seed + index }))) isSame = false;
}
const numRuns = Math.ceil(Number(RANDOM_HANDLERS) * SHARE_WITH_CUTS);
const survivesCuts = await holds(cutEverywhere, 'pg', { numRuns, seed });

const summary = Object.entries(counts).map(([name, count]) => `${count} ${name}`);
console.log(`# own commits: ${summary.join(', ')}`);
const checks = {
  'with own commits, random handlers do what they would without the package': isSame,
  'after a cut at any statement, rows imply a mark, and without one the retry runs': survivesCuts,
};
for (const [name, isTrue] of Object.entries(checks)) console.log(isTrue ? 'ok' : 'not ok', name);
process.exit(Object.values(checks).every(Boolean) ? 0 : 1);
