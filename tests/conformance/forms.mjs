// The browser's part of tests/conformance/forms.sh: forms.mjs URL FRAMEWORK
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { end, page, test } from './browser.mjs';

const [url, framework] = process.argv.slice(2);
let key = '';

async function submit(selector) {
  if (key) await page.setExtraHTTPHeaders({ 'Idempotency-Key': `"${key++}"` });
  await Promise.all([page.waitForNavigation(), page.click(selector)]);
}
async function shows(text) {
  const shown = await page.evaluate(() => document.body.innerText);
  if (!shown.includes(text)) throw new Error(`the page does not show: ${text}`);
}
function isAt(path) {
  if (page.url() !== url + path) throw new Error(`the browser is at ${page.url()}`);
}

/** Some browsers send an Idempotency-Key with each form by themselves, a number in quotes. */
async function fillInFormsOfDjango() {
  const file = new URL('document.txt', import.meta.url).pathname;
  await writeFile(file, 'the content');
  await page.goto(`${url}/admin/`);
  await page.type('#id_username', 'admin');
  await page.type('#id_password', 'secret');
  await submit('[type=submit]');
  for (const [kind, first] of [
    ['without a key', ''],
    ['with a key of the browser', 4611686018427387],
  ]) {
    key = first;
    await test(`the admin site adds a group ${kind}`, async () => {
      await page.goto(`${url}/admin/auth/group/add/`);
      await page.type('#id_name', `group ${kind}`);
      await submit('[name=_save]');
      await shows('was added successfully');
    });
    await test(`a form with a file is corrected and saved ${kind}`, async () => {
      await page.goto(`${url}/documents`);
      await page.type('[name=title]', 'ab');
      await (await page.$('[name=file]')).uploadFile(file);
      await submit('button');
      await shows('at least 3 characters');
      await page.type('[name=title]', 'c');
      await (await page.$('[name=file]')).uploadFile(file);
      await submit('button');
      await shows('is saved.');
      isAt('/documents');
    });
  }
}

/**
 * Clicks twice, and waits for the next page. The first request ends after the second one has begun,
 * because another session has locked the table.
 */
async function doubleClick(selector) {
  const other = spawn('psql', ['--no-psqlrc', '--quiet'], { stdio: ['pipe', 'pipe', 'inherit'] });
  other.stdin.write('BEGIN; LOCK TABLE conformance.effects IN SHARE MODE;\n\\echo locked\n');
  await once(other.stdout, 'data');
  const { x, y } = await (await page.$(selector)).clickablePoint();
  const next = page.waitForNavigation();
  for (let click = 0; click < 2; click++)
    await Promise.all([
      page.waitForRequest((request) => request.method() === 'POST'),
      page.mouse.click(x, y),
    ]);
  other.stdin.end('COMMIT;\n');
  await next;
}

if (framework === 'Django') await fillInFormsOfDjango();
await test(`${framework}: a double click leads to the next page`, async () => {
  await page.goto(`${url}/form`);
  await page.type('[name=sku]', 'A-1');
  await doubleClick('button');
  isAt('/thanks');
});
await test(`${framework}: after going back, another value is not saved`, async () => {
  await page.goBack();
  isAt('/form');
  await page.click('[name=sku]', { count: 3 });
  await page.type('[name=sku]', 'B-2');
  await submit('button');
  await shows('You have already sent this form');
  await shows('Open the form again to send something else.');
});
await end();
