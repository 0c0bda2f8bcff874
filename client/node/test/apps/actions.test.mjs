// The form actions of SvelteKit and React Router, wrapped as the README says.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { createRequestHandler, data, redirect } from 'react-router';
import { effects, insert, newKey, principal } from '../support.mjs';
import { example } from '../manual.mjs';

const original = new pg.Pool();
after(() => original.end());
const { pool, keyed } = idempotency(original, {
  atomic: true,
  principal: () => principal,
  onEvent() {},
});

/** Writes a row, and ends as the form says. */
async function act(request, { refuse, redirectTo }) {
  const { name, ending } = Object.fromEntries(await request.formData());
  await insert(pool, name);
  if (ending === 'a redirect') throw redirectTo('/done');
  if (ending === 'an exception') throw new Error('planned');
  if (ending === 'a refusal') return refuse();
  return ending === 'data' ? { name } : null;
}

async function svelteKit() {
  const folder = fileURLToPath(new URL('svelte', import.meta.url));
  globalThis.shop = { keyed, act };
  const files = {
    'package.json': '{ "type": "module" }',
    'vite.config.js':
      "import { sveltekit } from '@sveltejs/kit/vite'; export default { plugins: [sveltekit()] };",
    'src/app.html':
      '<html><head>%sveltekit.head%</head><body><div>%sveltekit.body%</div></body></html>',
    'src/hooks.server.js': `const keyed = (handler) => globalThis.shop.keyed(handler); export const handleError = () => {}; ${example('node-sveltekit')}`,
    'src/routes/orders/+page.svelte':
      '<script>let { form } = $props();</script><p>{form?.name}</p>',
    'src/routes/orders/+page.server.js': `import { fail, redirect } from '@sveltejs/kit';
      const ways = { refuse: () => fail(422), redirectTo: (path) => redirect(303, path) };
      export const actions = { default: ({ request }) => globalThis.shop.act(request, ways) };`,
  };
  for (const [name, text] of Object.entries(files)) {
    await mkdir(dirname(join(folder, name)), { recursive: true });
    await writeFile(join(folder, name), text);
  }
  await promisify(execFile)('../../node_modules/.bin/vite', ['build'], { cwd: folder });
  const { Server } = await import('./svelte/.svelte-kit/output/server/index.js');
  const { manifest } = await import('./svelte/.svelte-kit/output/server/manifest.js');
  const server = new Server(manifest);
  await server.init({ env: {} });
  return (request) => server.respond(request, { getClientAddress: () => '127.0.0.1' });
}

/** The server of React Router, with the modules that its build would give it. */
function reactRouter() {
  const middleware = new Function(
    'keyed',
    example('node-react-router').replace('export const middleware =', 'return'),
  )(keyed);
  const ways = { refuse: () => data({}, 422), redirectTo: (path) => redirect(path, 303) };
  const routes = {
    root: { id: 'root', path: '', module: { default: () => null, middleware } },
    orders: {
      id: 'orders',
      parentId: 'root',
      path: 'orders',
      module: { default: () => null, action: ({ request }) => act(request, ways) },
    },
  };
  const render = (request, status, headers, { staticHandlerContext }) =>
    new Response(JSON.stringify(staticHandlerContext.actionData), { status, headers });
  return createRequestHandler({
    routes,
    entry: { module: { default: render, handleError() {} } },
    assets: { routes: {}, entry: { imports: [], module: '' }, url: '', version: '' },
    future: { v8_middleware: true },
    ssr: true,
    prerender: [],
    routeDiscovery: { mode: 'initial' },
  });
}

const servers = { SvelteKit: await svelteKit(), 'React Router': reactRouter() };
const endings = {
  data: 200,
  nothing: 200,
  'a redirect': 303,
  'a refusal': 422,
  'an exception': 500,
};

for (const [framework, respond] of Object.entries(servers)) {
  const send = async (fields) => {
    const headers = { Accept: 'text/html', Origin: 'http://shop.test' };
    const response = await respond(
      new Request('http://shop.test/orders', {
        method: 'POST',
        headers,
        body: new URLSearchParams(fields),
      }),
    );
    return { status: response.status, text: await response.text() };
  };

  for (const [ending, status] of Object.entries(endings)) {
    test(`${framework}: an action that ends with ${ending} ${status < 400 ? 'writes once' : 'rolls back'}`, async () => {
      const fields = { name: randomUUID(), ending, idempotency_key: newKey() };
      const [first, retry] = [await send(fields), await send(fields)];
      assert.deepEqual(
        [first.status, retry.status, await effects(fields.name)],
        [status, status, status < 400 ? 1 : 0],
      );
      if (status < 400) assert.equal(retry.text, first.text);
    });
  }

  test(`${framework}: the page gets the data of an action, with and without a key`, async () => {
    for (const key of [{}, { idempotency_key: newKey() }]) {
      const name = randomUUID();
      assert.ok((await send({ name, ending: 'data', ...key })).text.includes(name));
    }
  });
}
