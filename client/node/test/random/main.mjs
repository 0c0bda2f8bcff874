// Runs random handlers, and prints a summary. run.sh describes the variables.
import * as fc from 'fast-check';
import postgres from 'pg';
import { idempotency } from 'pg-idempotency';
import { refusals } from '../manual.mjs';
import { LIMITS, judge } from './judge.mjs';
import * as orms from './orms.mjs';
import { pg } from './pg.mjs';
import { passes, programsFor, uses } from './programs.mjs';
import { tablesWith } from './tables.mjs';

const {
  RANDOM_HANDLERS = '600',
  RANDOM_SEED = '1',
  RANDOM_DRIVERS = 'pg,pg,pg,drizzle,kysely,knex',
  RANDOM_KEEP_GOING,
} = process.env;

// No timer may decide what is committed, so the result has to be right with hasty ones too.
const { setTimeout: start } = globalThis;
globalThis.setTimeout = (call, time, ...rest) => start(call, time === 1000 ? 20 : time, ...rest);
process.removeAllListeners('warning');
console.warn = () => {}; // Sequelize reports each rollback that fails

/**
 * Behind the package, SET LOCAL on the pool lasts for the request. This pool gets that effect too.
 */
function settingsFor(pool) {
  const none = "RESET ROLE; RESET search_path; SET app.flag = ''";
  const applied = new WeakMap();
  let wanted = none;
  pool.on('acquire', (client) => {
    if ((applied.get(client) ?? none) !== wanted) client.query(wanted);
    applied.set(client, wanted);
  });
  return {
    add: (local) => (wanted += `; ${local.replace('LOCAL ', '').replace('true)', 'false)')}`),
    reset: () => (wanted = none),
  };
}

/** The package works in another way if a database has a deferrable constraint. */
async function openDatabase(database, constraint) {
  const observer = new postgres.Client({ database });
  await observer.connect();
  await observer.query(tablesWith(constraint));
  const newPool = () => new postgres.Pool({ database, max: 30, idleTimeoutMillis: 0 });
  const pool = newPool();
  const made = idempotency(pool, { atomic: true, principal: () => 'random', onEvent() {} });
  const plainPool = newPool();
  return { observer, pool, made, plainPool, plainSettings: settingsFor(plainPool) };
}

async function worldOf(database, driver) {
  const connect = { pg, ...orms }[driver];
  return {
    ...database,
    plain: await connect(database.plainPool),
    behind: await connect(database.made.pool, { isBehind: true }),
  };
}

const counts = { same: new Map(), refused: new Map(), different: new Map() };
const totalOf = (kind) => [...counts[kind].values()].reduce((sum, count) => sum + count, 0);

async function runOn(databases, driver, parameters) {
  const [usual, deferring] = await Promise.all(databases.map((one) => worldOf(one, driver)));
  let isShrinking = false;
  const property = fc.property(programsFor(usual.plain), async (program) => {
    const world = uses(program, 'forward reference') ? deferring : usual;
    const { kind, reason, facts } = await judge(world, program);
    if (!isShrinking) counts[kind].set(reason, (counts[kind].get(reason) ?? 0) + 1);
    if (kind !== 'different' || RANDOM_KEEP_GOING) return;
    isShrinking = true;
    throw new Error(`${driver}: ${reason} ${JSON.stringify(facts) ?? ''}`);
  });
  return passes(property, parameters);
}

function printSummary() {
  const [same, refused, different] = Object.keys(counts).map(totalOf);
  console.log(
    `# ${same + refused + different} programs: ${same} same, ${refused} refused, ${different} silent differences`,
  );
  for (const kind of ['refused', 'different']) {
    for (const [reason, count] of counts[kind]) console.log(`#   ${count} ${kind}: ${reason}`);
  }
}

const databases = [
  await openDatabase('usual', ''),
  await openDatabase('deferring', 'REFERENCES rows (id) INITIALLY DEFERRED'),
];
const drivers = RANDOM_DRIVERS.split(',');
const numRuns = Math.ceil(Number(RANDOM_HANDLERS) / drivers.length);
let hasPassed = true;
for (const [index, driver] of drivers.entries()) {
  const seed = Number(RANDOM_SEED) * 100 + index;
  if (!(await runOn(databases, driver, { numRuns, seed }))) hasPassed = false;
}
printSummary();

const documented = refusals();
const checks = {
  'random handlers commit what they would without the package':
    hasPassed && totalOf('different') === 0,
  'less than a fifth of them is refused': totalOf('refused') * 4 < totalOf('same'),
  'index.d.ts lists each limit for sequential handlers': LIMITS.every((limit) =>
    documented.includes(limit.id),
  ),
};
for (const [name, holds] of Object.entries(checks)) console.log(holds ? 'ok' : 'not ok', name);
process.exit(Object.values(checks).every(Boolean) ? 0 : 1);
