// What happens when PostgreSQL ends the session of a client that the application has borrowed.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import pg from 'pg';
import { service } from './own_commits.mjs';

const LEADER = fileURLToPath(new URL('leader.mjs', import.meta.url));
const LOGGED_LOSS = /pg-idempotency: lost a database connection/g;

/** @param {string[]} args of leader.mjs */
const loseLock = (...args) => spawnSync(process.execPath, [LEADER, ...args], { encoding: 'utf8' });

test('a process that relies on ending with its lock still ends after protect()', () => {
  const { stdout, stderr } = loseLock('protect()');
  assert.equal(stdout, '');
  assert.match(stderr, /Unhandled 'error' event/);
});

for (const setUp of ['a request with a key', 'idempotency()', 'connectKnex()']) {
  test(`a process survives a lost client after ${setUp}, and the loss is logged`, () => {
    const { stdout, stderr } = loseLock(setUp);
    assert.deepEqual([stdout, stderr.match(LOGGED_LOSS)?.length], ['survived\n', 1]);
  });
}

test("the README's listener ends a process whose client has served a key", () => {
  const { status, stdout, stderr } = loseLock('a request with a key', 'listens');
  assert.deepEqual([status, stdout, stderr], [1, '', '']);
});

test("a process survives a lost client with the upgrading page's listener", () => {
  assert.equal(loseLock("the upgrading page's listener").stdout, 'survived\n');
});

test('a connection that breaks in pool.query() of a second pool fails only its request', async (t) => {
  const pools = [new pg.Pool(), new pg.Pool()].map((pool) => pool.on('error', () => {}));
  t.after(() => Promise.all(pools.map((pool) => pool.end())));
  const breakOff = () => pools[1].query('SELECT pg_terminate_backend(pg_backend_pid())');
  assert.match(await service(breakOff, { pools }).send(), /^50[03]/);
});
