// The conformance service on Next.js, which serves next_route.mjs. ../run.sh starts it.
import { randomUUID } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { fileURLToPath } from 'node:url';
import next from 'next';

// Next.js 16 compiles nothing outside of its root, so that has to contain node_modules.
const root = new URL('..', import.meta.url);
const folder = new URL('app/[...path]/', root);
await mkdir(folder, { recursive: true });
await writeFile(
  new URL('route.js', folder),
  "export { GET, POST, PUT, DELETE } from '../../web/next_route.mjs';",
);
const app = next({ dev: true, dir: fileURLToPath(root) });
await app.prepare();

// Next.js does not show Node's response to a route, and the script has to know when it has ended.
globalThis.responses = new Map();
const server = createServer((request, response) => {
  request.headers['response-id'] = randomUUID();
  globalThis.responses.set(request.headers['response-id'], response);
  response.setHeader('Correlation-Id', request.headers['correlation-id'] ?? 'none');
  if (request.headers.token) response.setHeader('Token', request.headers.token);
  app.getRequestHandler()(request, response);
});
server.listen(0, '127.0.0.1', async () => {
  const url = `http://127.0.0.1:${server.address().port}`;
  await fetch(`${url}/plain`, { method: 'OPTIONS' }); // Next.js compiles the route
  console.log(`listening on ${url}`);
});
