// Keys that version 1.2 has stored still replay. older_keys.json has the rows that its package made
// of these requests. To write that file again, run this test with that package and OLDER_KEYS=FILE.
import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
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

if (process.env.OLDER_KEYS) {
  for (const { send } of services) await send('A');
  const text = `SELECT json_agg(to_jsonb(k) - '{created_at,expires_at}'::text[] ORDER BY key) AS rows
    FROM idempotency_keys AS k WHERE principal_id = $1`;
  const { rows } = await sqlRow(text, principal);
  await writeFile(
    process.env.OLDER_KEYS,
    `[\n${rows.map((row) => JSON.stringify(row)).join(',\n')}\n]\n`,
  );
} else {
  const stored = JSON.parse(await readFile('client/node/test/older_keys.json', 'utf8'));
  const life = { created_at: new Date(), expires_at: new Date(Date.now() + 86_400_000) };
  const rows = JSON.stringify(stored.map((row) => ({ ...row, ...life })));
  await sqlRow('INSERT INTO principals VALUES ($1)', principal);
  await sqlRow(
    'INSERT INTO idempotency_keys SELECT * FROM json_populate_recordset(NULL::idempotency_keys, ' +
      '$1)',
    rows,
  );
}

for (const { name, send } of services) {
  test(`${name} that version 1.2 has stored replays, and another one does not`, async () => {
    const [same, other] = [await send('A'), await send('B')];
    assert.deepEqual(
      [same.status, same.headers.get('idempotent-replay'), other.status],
      [201, 'true', 422],
    );
  });
}
