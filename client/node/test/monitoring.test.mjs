// Monitoring libraries wrap client.query(), and some replace a query object by a copy.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';
import { newPool, service } from './own_commits.mjs';

/** A pool whose clients add a comment to the query objects that this function chooses. */
function poolThatCopies(isCopied) {
  class Client extends pg.Client {
    query(first, ...rest) {
      const isChosen = typeof first.text === 'string' && isCopied(first);
      return super.query(isChosen ? { ...first, text: `${first.text} /* a */` } : first, ...rest);
    }
  }
  return newPool({ Client });
}

for (const atomic of [true, false]) {
  test(`with atomic: ${atomic}, queries without a name can be copied, as in OpenTelemetry`, async () => {
    const seen = [];
    const handler = async ({ pool, write, run }) => {
      const read = () => pool.query('SELECT 1');
      seen.push([await read(), await write(), await read()].map(({ rowCount }) => rowCount));
      return run === 1 ? 500 : 201;
    };
    const pool = poolThatCopies(({ name }) => name === undefined);
    const { send, rows } = service(handler, { pool, atomic });
    assert.deepEqual(
      [await send(), await send(), seen[0], await rows()],
      ['500', atomic ? '201' : '409 outcome_unknown', [1, 1, 1], 1],
    );
  });

  test(`with atomic: ${atomic}, a copy of every query is an error, and nothing is written twice`, async () => {
    const handler = async ({ write }) => {
      await write();
      await write();
    };
    const { send, rows, errors } = service(handler, { pool: poolThatCopies(() => true), atomic });
    assert.deepEqual(
      [await send(), await send(), await rows()],
      atomic ? ['500', '500', 0] : ['500', '409 outcome_unknown', 1],
    );
    assert.match(errors[0].message, /replaced a query object by a copy/);
  });
}
