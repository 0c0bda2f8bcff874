// A page in a real browser, and tests that print a line.
import puppeteer from 'puppeteer-core';

const browser = await puppeteer.launch({
  executablePath: '/usr/bin/chromium',
  args: ['--no-sandbox'],
});
export const page = await browser.newPage();
let failed = false;

export async function test(name, run) {
  try {
    await run();
    console.log(`ok ${name}`);
  } catch (error) {
    failed = true;
    console.log(
      `not ok ${name}\n${error.message}\n${await page.evaluate(() => document.body.innerText)}`,
    );
  }
}

/** Ends the program with the status 1 if a test has failed. */
export async function end() {
  await browser.close();
  process.exit(failed ? 1 : 0);
}
