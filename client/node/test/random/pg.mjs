// The sessions of interpreter.mjs on node-postgres itself.
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import copyStreams from 'pg-copy-streams';
import Cursor from 'pg-cursor';

const circular = {};
circular.self = circular;

const queryOn = (target) => async (text) => (await target.query(text)).rows;

async function between(client, { begin, commit, rollback }, work) {
  await client.query(begin);
  try {
    await work();
    await client.query(commit);
  } catch (error) {
    await client.query(rollback);
    throw error;
  }
}

function clientSession(client, depth) {
  const control =
    depth === 0
      ? { begin: 'BEGIN', commit: 'COMMIT', rollback: 'ROLLBACK' }
      : {
          begin: `SAVEPOINT s${depth}`,
          commit: `RELEASE s${depth}`,
          rollback: `ROLLBACK TO s${depth}`,
        };
  return {
    query: queryOn(client),
    transaction: (work) => between(client, control, () => work(clientSession(client, depth + 1))),
    async sendBroken(isCircular) {
      await client.query({ text: 'SELECT $1::text', values: isCircular ? [circular] : 'a' });
    },
    async copy(lines) {
      await pipeline(
        Readable.from([lines]),
        client.query(copyStreams.from('COPY rows (name) FROM STDIN')),
      );
    },
    async readCursor() {
      const cursor = client.query(new Cursor('SELECT generate_series(1, 3)'));
      const rows = await cursor.read(2);
      await cursor.close();
      return rows.length;
    },
  };
}

export function pg(pool) {
  async function withClient(work) {
    const client = await pool.connect();
    try {
      await work(clientSession(client, 0));
    } finally {
      client.release();
    }
  }
  return {
    hasClients: true,
    query: queryOn(pool),
    transaction: (work) => withClient((session) => session.transaction(work)),
    client: (commits, work) =>
      withClient(async (session) => {
        await work(session);
        await session.query(commits ? 'COMMIT' : 'ROLLBACK');
      }),
    withLock: (work) =>
      withClient(async (session) => {
        await session.query('SELECT pg_advisory_lock(1)');
        await work(session);
        await session.query('SELECT pg_advisory_unlock(1)');
      }),
  };
}
