// Looks at the site of the documentation in a browser: site.mjs FOLDER. Prints a line per test. Called by tests/docs/site.py.
import { readdirSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import puppeteer from 'puppeteer-core';

const folder = pathToFileURL(process.argv[2]).href;
const pages = readdirSync(process.argv[2], { recursive: true }).filter((file) => file.endsWith('.html') && !/^_|genindex|search/.test(file));
const browser = await puppeteer.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] });
const page = await browser.newPage();
let failed = false;
function result(name, findings) {
  failed ||= findings.length > 0;
  console.log(findings.length ? `not ok ${name}\n${findings.join('\n')}` : `ok ${name}`);
}

const wide = [];
const unreadable = [];
for (const [width, scheme] of [[1300, 'light'], [360, 'dark']]) {
  await page.setViewport({ width, height: 800 });
  await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: scheme }]);
  for (const file of pages) {
    await page.goto(`${folder}/${file}`);
    const { excess, text, background } = await page.evaluate(() => {
      const light = (color) => color.match(/[\d.]+/g).slice(0, 3).reduce((sum, part) => sum + Number(part), 0) / 765;
      const style = getComputedStyle(document.body);
      return { excess: document.documentElement.scrollWidth - innerWidth, text: light(style.color), background: light(style.backgroundColor) };
    });
    if (excess > 0) wide.push(`${file}: ${excess} pixels too wide at ${width}`);
    if (Math.abs(text - background) < 0.6 || (scheme === 'dark') !== (background < 0.5)) unreadable.push(`${file}: ${scheme}`);
  }
}
result('pages_fit_on_wide_and_narrow_screens', wide);
result('text_can_be_read_in_light_and_dark_mode', unreadable);

await page.goto(`${folder}/search.html?q=lock_timeout`);
const found = await page.waitForSelector('#search-results li a', { timeout: 20_000 }).catch(() => undefined);
result('search_works_without_a_network', found ? [] : ['no result for lock_timeout']);
await browser.close();
process.exit(failed ? 1 : 0);
