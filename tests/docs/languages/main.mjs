// Sends requests by the function in client/examples/languages, on one connection.
// tests/docs/languages.sh says what the arguments are.
import postgres from 'postgres';
import { keyedRequest } from './keyed_request.mjs';

const [url, ...requests] = process.argv.slice(2);
// Many applications have this transform, which also renames the members of JSON.
const pool = postgres(url, { max: 1, transform: postgres.camel });

while (requests.length > 0) {
  const [key, statement, status, path] = requests.splice(0, 4);
  let attempts = 0;

  /** @type {import('./keyed_request.mjs').Handler} */
  const handler = async (sql) => {
    await sql`INSERT INTO orders VALUES ('node')`;
    try {
      if (++attempts === 1) await sql.unsafe(statement);
    } catch (cause) {
      if (statement.includes('wrapped')) throw new Error('wrapped', { cause });
      if (!statement.includes('caught')) throw cause;
    }
    const [type, body] =
      status === '200' ? ['image/png', Buffer.of(0, 255)] : ['application/json', '{"sku":"node"}'];
    const headers = { 'content-type': type, Location: '/thanks', 'Set-Cookie': 'a=1' };
    return { status: JSON.parse(status), headers, body };
  };

  const user = process.env.REQUEST_USER;
  const body = Buffer.from('{}');
  const request = { user, key, action: 'orders.create', method: 'POST', path, body };
  const response = await keyedRequest(pool, request, handler).catch((error) => ({
    status: 500,
    headers: {},
    body: error.message,
  }));
  const text = response.body.toString(response.status === 200 ? 'hex' : 'utf8');
  console.log(`${response.status} ${JSON.stringify(response.headers)} ${text} ${attempts}`);
  await pool`INSERT INTO log VALUES (${response.status})`;
}
await pool.end();
