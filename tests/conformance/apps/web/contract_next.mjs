// The handlers of contract_web.mjs in a route of Next.js.
import { mkdir, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { fileURLToPath } from 'node:url';
import next from 'next';

const folder = new URL('app/[kind]/', import.meta.url);
await mkdir(folder, { recursive: true });
await writeFile(new URL('route.js', folder), `
  import { notFound } from 'next/navigation';
  import { handlers, keyed } from '../../contract_web.mjs';
  export const POST = keyed(async (request, { params }) => handlers[(await params).kind](request, request.idempotency, notFound));`);
const app = next({ dev: true, dir: fileURLToPath(new URL('.', import.meta.url)) });
await app.prepare();
const server = createServer(app.getRequestHandler()).listen(0, '127.0.0.1', async () => {
  const url = `http://127.0.0.1:${server.address().port}`;
  await fetch(`${url}/idle`, { method: 'POST' }); // Next.js compiles the route
  console.log(`listening on ${url}`);
});
