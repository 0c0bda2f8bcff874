// The browser's part of tests/docs/shop.sh: shop.mjs URL PICTURE. Prints a line per test.
import { end, page, test } from './browser.mjs';

const [url, picture] = process.argv.slice(2);
const errors = [];
page.on('pageerror', (error) => errors.push(error.message));
const shows = (selector, text) =>
  page.waitForFunction((s, t) => document.querySelector(s).textContent.includes(t), { timeout: 20_000 }, selector, text);

await page.setViewport({ width: 900, height: 540, deviceScaleFactor: 2 });
await page.goto(url);
await test('two presses pay twice without a key, and once with it', async () => {
  await page.click('#pay');
  await page.click('#pay');
  await shows('#without .charges', '2 payments for 1 purchase');
  await shows('#with ol', 'the stored response');
  await shows('#with .charges', '1 payment for 1 purchase');
  await shows('#without .label', 'Balance');
  await shows('#with .label', 'Balance');
  await shows('#without .balance', '90 €');
  await shows('#with .balance', '95 €');
  await shows('#row', 'state: completed');
});
await page.screenshot({ path: picture });
await test('so does a retry after the network was cut', async () => {
  await page.click('#next');
  await page.click('#cut');
  await shows('#without ol', 'no response');
  await shows('#with ol', 'no response');
  await page.click('#pay');
  await shows('#without .charges', '4 payments for 2 purchases');
  await shows('#with .charges', '2 payments for 2 purchases');
});
await test('a second tab and a reload start at zero', async () => {
  const other = await page.browser().newPage();
  await other.goto(url);
  await other.waitForFunction(() => document.querySelector('#with .charges').textContent === 'nothing paid yet', { timeout: 20_000 });
  await other.close();
  await page.reload();
  await shows('#with .charges', 'nothing paid yet');
  await page.click('#pay');
  await shows('#without .charges', '1 payment for 1 purchase');
  await shows('#with .charges', '1 payment for 1 purchase');
  await shows('#row', 'state: completed');
});
await test('it fits on a phone', async () => {
  await page.setViewport({ width: 360, height: 740, isMobile: true, hasTouch: true });
  const [content, screen] = await page.evaluate(() => [document.documentElement.scrollWidth, innerWidth]);
  if (content > screen) throw new Error(`${content} pixels do not fit into ${screen}`);
});
await test('the page has no error', () => {
  if (errors.length) throw new Error(errors.join('\n'));
});
await end();
