// Keys of format 2 still replay. older_keys.json has the recorded rows of these requests.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { entries, serveIn } from './entries.mjs';
import { sqlRow } from './support.mjs';

const principal = '01890a5d-ac96-7b7c-8f89-37c3d0a6c012';

function uploadWith(content) {
  const form = new FormData();
  form.append('tags', 'new');
  form.append('tags', 'rot ä');
  form.append('file', new Blob([content], { type: 'text/plain' }), 'ä.txt');
  return form;
}

const bodies = {
  'a form': (sku) => new URLSearchParams(`tags=new&sku=${sku}&tags=red&_csrf=x`),
  'an upload': uploadWith,
};

const services = [];
for (const entry of entries) {
  const handler = async ({ pool }) => void (await pool.query('SELECT 1'));
  const { send } = await serveIn(entry, handler, { principal: () => principal });
  for (const [kind, bodyWith] of Object.entries(bodies)) {
    const key = `01890a5d-ac96-7b7c-8f89-37c3d0a6c00${services.length}`;
    services.push({ name: `${entry}: ${kind}`, send: (content) => send(key, bodyWith(content)) });
  }
}

const stored = JSON.parse(await readFile('client/node/test/older_keys.json', 'utf8'));
const life = { created_at: new Date(), expires_at: new Date(Date.now() + 86_400_000) };
const rows = JSON.stringify(stored.map((row) => ({ ...row, ...life })));
await sqlRow('INSERT INTO principals VALUES ($1)', principal);
await sqlRow(
  'INSERT INTO idempotency_keys SELECT * FROM json_populate_recordset(NULL::idempotency_keys, ' +
    '$1)',
  rows,
);

for (const { name, send } of services) {
  test(`${name} in format 2 replays, and another one does not`, async () => {
    const [same, other] = [await send('A'), await send('B')];
    assert.deepEqual(
      [same.status, same.headers.get('idempotent-replay'), other.status],
      [201, 'true', 422],
    );
  });
}
