// A key with SQL by hand in Express. It has no savepoints, and no rules for statuses or headers.
const { createHash } = require('node:crypto');

const preparedOn = new WeakMap();

/**
 * Sends prepared statements in one round trip, which pg does not offer.
 * @param {import('pg').PoolClient} client
 * @param {...[name: string, values?: unknown[]]} statements
 * @returns {Promise<string | undefined>} the first column of the last row
 */
function together(client, ...statements) {
  if (!preparedOn.has(client)) preparedOn.set(client, new Set());
  const prepared = preparedOn.get(client);
  return new Promise((resolve, reject) => {
    let value;
    client.query({
      submit(connection) {
        connection.stream.cork();
        for (const [name, values] of statements) {
          if (!prepared.has(name)) {
            connection.parse({ name, text: process.env[`SQL_${name}`] ?? name });
            prepared.add(name);
          }
          connection.bind({ statement: name, values });
          connection.execute();
        }
        connection.sync();
        connection.stream.uncork();
      },
      handleDataRow: ({ fields }) => ([value] = fields),
      handleCommandComplete() {},
      handleError: reject,
      handleReadyForQuery: () => resolve(value),
    });
  });
}

/**
 * @param {import('pg').Pool} pool
 * @param {import('express').Request} req
 * @param {(client: import('pg').PoolClient) => Promise<string>} handler
 * @returns {Promise<string | undefined>} the body, unless the key belongs to another request
 */
async function runOnce(pool, req, handler) {
  const ids = [req.headers.user, req.headers['idempotency-key']];
  const hash = createHash('sha256').update(req.url).update(req.bytes).digest();
  const client = await pool.connect();
  try {
    const isNew = await together(client, ['BEGIN'], ['CLAIM', [...ids, hash]]);
    if (!isNew) return await together(client, ['FIND', [...ids, hash]], ['ROLLBACK']);
    const body = await handler(client);
    await together(client, ['STORE', [...ids, body]], ['COMMIT']);
    return body;
  } finally {
    client.release();
  }
}

module.exports = { runOnce };
