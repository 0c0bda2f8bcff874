// Runs a program without the package and behind it, and compares what happened.
import { randomUUID } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { isDeepStrictEqual as isSame } from 'node:util';
import { Planned, Run } from './interpreter.mjs';
import { uses } from './programs.mjs';
import { READ, TAKE } from './tables.mjs';

/**
 * @typedef {{ kind: 'same' | 'refused' | 'different', reason?: string, facts?: unknown }} Verdict
 */

/** The limits for which a sequential program may be refused, with their ids in the manual. */
export const LIMITS = [
  {
    error: /would undo a write from outside/,
    needs: 'outside',
    id: 'node-write-beside-rollback',
  },
  {
    error: /deferred constraint has failed beside/,
    needs: 'outside',
    id: 'node-deferred-constraint',
  },
  {
    error: /has failed after 50 writes/,
    needs: 'many writes',
    id: 'node-failure-after-many-writes',
  },
];

const newKey = () => `01890a5d-ac96-7${randomUUID().slice(15)}`;
const rowsIn = async ({ observer }, query) => (await observer.query(query)).rows[0].rows;
const different = (reason, facts) => ({ kind: 'different', reason, facts });

async function contentOf(response) {
  return {
    status: response.status,
    body: Buffer.from(await response.arrayBuffer()).toString('hex'),
  };
}

async function runPlain(world, program) {
  world.plainSettings.reset();
  const run = new Run(world.plain, world.plainSettings.add);
  const hooks = [];
  const idempotency = { onCommit: (hook) => void hooks.push(hook), step: (name, work) => work() };
  const response = await run
    .respond(program, idempotency)
    .catch(() => new Response(null, { status: 500 }));
  await Promise.all(run.background);
  for (const hook of hooks) hook();
  return { run, ...(await contentOf(response)), rows: await rowsIn(world, TAKE) };
}

async function send(world, program, key) {
  const { keyed, inSteps } = world.made;
  const run = new Run(world.behind);
  const respond = program.mode === 'pair' ? run.respondUnderLock : run.respond;
  const wrap = program.mode === 'steps' ? inSteps : keyed;
  const POST = wrap(({ idempotency }) => respond.call(run, program, idempotency));
  const headers = { 'Idempotency-Key': key };
  let error;
  const response = await POST(new Request('http://shop.test/', { method: 'POST', headers })).catch(
    (thrown) => {
      error = thrown;
      return new Response(null, { status: 500 });
    },
  );
  await Promise.all(run.background);
  return { run, error, ...(await contentOf(response)) };
}

/** @returns {Verdict} */
function judgeRefusal(program, error) {
  const reason = String(error?.message).split('pg-idempotency: ').at(-1).slice(0, 100);
  const isSequential = !uses(program, 'parallel', 'not awaited');
  const isListed = LIMITS.some((limit) => limit.error.test(reason) && uses(program, limit.needs));
  const isRedirect = program.response === '307' && /redirects with 307/.test(reason);
  if (isSequential && !isListed && !isRedirect)
    return different(`a sequential program was refused: ${reason}`);
  return { kind: 'refused', reason };
}

/** An error commits nothing, except for steps that are done, and work that began after it. */
function judgeFailure(program, plain, behind) {
  const kept = behind.rows.filter((row) => !row.startsWith('late'));
  const isAllowed = (row) => program.mode === 'steps' && plain.rows.includes(row);
  if (!kept.every(isAllowed)) return different('an error has committed rows', kept);
  const isRefused =
    behind.status !== plain.status || (behind.error && !(behind.error instanceof Planned));
  if (isRefused) return judgeRefusal(program, behind.error);
  if (behind.status !== 307) return { kind: 'same' };
  if (plain.rows.some((row) => !row.startsWith('late')))
    return different('a redirect has lost rows');
  const hasLostHooks = behind.run.hooks.length < plain.run.hooks.length;
  return hasLostHooks ? different('a redirect has lost hooks') : { kind: 'same' };
}

function judgeSuccess(plain, behind) {
  const facts = {
    rows: ({ rows }) => rows,
    'results and errors': ({ run }) => run.seen,
    hooks: ({ run }) => [...run.hooks].sort(),
    responses: ({ status, body }) => [status, body],
  };
  for (const [name, of] of Object.entries(facts)) {
    if (!isSame(of(plain), of(behind)))
      return different(`other ${name}`, { without: of(plain), behind: of(behind) });
  }
  return { kind: 'same' };
}

async function compare(world, program) {
  const plain = await runPlain(world, program);
  const key = newKey();
  const behind = await send(world, program, key);
  const isSuccess = behind.status < 304;
  if (!isSuccess) {
    behind.rows = await rowsIn(world, TAKE);
    return judgeFailure(program, plain, behind);
  }
  behind.rows = await rowsIn(world, READ);
  const retry = await send(world, program, key);
  const after = [retry.status, retry.body, retry.run.hooks, await rowsIn(world, TAKE)];
  if (!isSame(after, [behind.status, behind.body, [], behind.rows]))
    return different('a retry has changed something', after);
  return judgeSuccess(plain, behind);
}

async function comparePair(world, program) {
  const responses = await Promise.all([1, 2].map(() => send(world, program, newKey())));
  const turns = (await rowsIn(world, TAKE)).filter((row) => row.startsWith('turn'));
  if (new Set(turns).size < turns.length) return different('a lock has ended before the commit');
  const refused = responses.find(({ error }) => error);
  return refused ? judgeRefusal(program, refused.error) : { kind: 'same' };
}

/** @returns {Promise<Verdict>} */
export async function judge(world, program) {
  // Both requests of a pair would write the same ids.
  const isPair =
    program.mode === 'pair' && world.behind.withLock && !uses(program, 'forward reference');
  const single = program.mode === 'pair' ? { ...program, mode: 'key' } : program;
  const verdict = await (isPair ? comparePair(world, program) : compare(world, single));
  await nextTurn();
  const { totalCount, idleCount } = world.pool;
  return totalCount === idleCount ? verdict : different('a connection is not back in the pool');
}
