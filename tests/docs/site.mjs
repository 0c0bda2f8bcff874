// Looks at the site of the documentation in a browser: site.mjs FOLDER. Prints a line per test. Called by tests/docs/site.py.
import { readdirSync, readFileSync } from 'node:fs';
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

const errors = new Set();
page.on('pageerror', (error) => errors.add(error.message));
page.on('request', (request) => /^(file|data):/.test(request.url()) || errors.add(`loads ${request.url()}`));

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

// A layout is tightest just above a breakpoint. The breakpoints differ between versions of the theme.
const styles = ['styles/furo.css', 'site.css'].map((file) => readFileSync(`${process.argv[2]}/_static/${file}`, 'utf8')).join('');
const breakpoints = [...styles.matchAll(/\((?:min|max)-width: *([\d.]+)em\)/g)].map((match) => Math.floor(match[1] * 16));
if (breakpoints.length < 4) wide.push('the breakpoints of the theme were not found');
const widths = new Set([1100, 1920, ...breakpoints.flatMap((width) => [width - 1, width, width + 1])]);
for (const file of ['index.html', 'docs/configuration.html', 'docs/production.html', 'reference/protocol.html']) {
  await page.goto(`${folder}/${file}`);
  for (const width of widths) {
    await page.setViewport({ width, height: 800 });
    const excess = await page.evaluate(() =>
      Math.max(...[document.documentElement, document.querySelector('.content')].map((box) => box.scrollWidth - box.clientWidth)));
    if (excess > 0) wide.push(`${file}: ${excess} pixels too wide at ${width}`);
  }
}
result('pages_fit_on_wide_and_narrow_screens', wide);
result('text_can_be_read_in_light_and_dark_mode', unreadable);

/**
 * Runs in the page. Names each kind of text whose contrast is below 4.5, the level AA of WCAG.
 * @param {boolean} dark whether the page has to be dark
 * @returns {string[]}
 */
function faintText(dark) {
  /** @type {(color: string, below: number[]) => number[]} */
  const painted = (color, below) => {
    const [red, green, blue, alpha = 1] = color.match(/[\d.]+/g).map(Number);
    return [red, green, blue].map((part, index) => part * alpha + below[index] * (1 - alpha));
  };
  /** @type {(element: Element | null) => number[]} */
  const background = (element) => (element ? painted(getComputedStyle(element).backgroundColor, background(element.parentElement)) : [255, 255, 255]);
  /** @type {(color: number[]) => number} */
  const luminance = (color) => {
    const [red, green, blue] = color.map((part) => (part <= 10 ? part / 255 / 12.92 : ((part / 255 + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const findings = new Set(luminance(background(document.body)) < 0.5 === dark ? [] : ['the background is of the other mode']);
  for (const element of document.querySelectorAll('article *, .sidebar-tree *, .toc-tree *')) {
    const hasText = [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
    if (!hasText || element.matches('.headerlink')) continue;
    const below = background(element);
    const { color } = getComputedStyle(element);
    const [darker, lighter] = [luminance(below), luminance(painted(color, below))].sort((a, b) => a - b);
    const contrast = (lighter + 0.05) / (darker + 0.05);
    if (contrast < 4.5) findings.add(`${element.localName}.${element.className} in ${color} has a contrast of ${contrast.toFixed(1)}`);
  }
  return [...findings];
}

// A narrow screen has a button of its own. Each mode has to last to the next page.
const stuck = [];
const faint = new Set();
for (const [width, scheme, modes] of [[1300, 'light', ['dark', 'light', 'auto']], [360, 'dark', ['light', 'dark', 'auto']]]) {
  await page.setViewport({ width, height: 800 });
  await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: scheme }]);
  for (const mode of modes) {
    const button = width > 360 ? '.theme-toggle-content button' : '.theme-toggle-header button';
    await page.click(button).catch((error) => stuck.push(`${button}: ${error.message}`));
    for (const file of ['index.html', 'docs/production.html', 'docs/languages.html', 'reference/at_most_once.html', 'reference/protocol.html']) {
      await page.goto(`${folder}/${file}`);
      const shown = await page.evaluate(() => document.body.dataset.theme);
      if (shown !== mode) stuck.push(`${file}: ${shown} instead of ${mode} on a ${scheme} system`);
      const findings = await page.evaluate(faintText, (shown === 'auto' ? scheme : shown) === 'dark');
      for (const finding of findings) faint.add(`${shown} on a ${scheme} system: ${finding}`);
    }
  }
}
result('the_theme_button_goes_through_light_dark_and_auto', stuck);
result('text_and_code_can_be_read_in_each_mode', [...faint]);

const missed = [];
for (const [query, answers] of [['uninstall', ['production']], ['was my payment made', ['production', 'recipes']]]) {
  await page.goto(`${folder}/search.html?q=${encodeURIComponent(query)}`);
  await page.waitForFunction(() => /finished|did not match/.test(document.querySelector('#search-results').textContent));
  const links = await page.$$eval('#search-results li > a', (all) => all.slice(0, 5).map((link) => link.pathname));
  missed.push(...answers.filter((name) => !links.some((link) => link.endsWith(`/docs/${name}.html`))).map((name) => `${query}: ${name}.html`));
}
result('search_finds_the_answers_to_common_questions', missed);

await page.goto(`${folder}/search.html?q=lock_timeout`);
const found = await page.waitForSelector('#search-results li a', { timeout: 20_000 }).catch(() => undefined);
result('search_works_without_a_network', found ? [] : ['no result for lock_timeout']);
result('no_script_fails_or_loads_from_elsewhere', [...errors]);
await browser.close();
process.exit(failed ? 1 : 0);
