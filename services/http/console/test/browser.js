// Drives the console in headless Chromium. integration/tests/all/console starts the brokers.
//
// SCREENSHOTS=DIR saves each page in both themes. BUNDLE=DIR serves that bundle instead of the
// embedded one, which spares a Rust build. STEP_TIMEOUT_MS makes a failure show sooner.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { basename, delimiter, join } from "node:path";
import { chromium } from "playwright-core";

const { PATH = "", SCREENSHOTS, BUNDLE } = process.env;
const DESKTOP = { width: 1440, height: 900 };
const browser = await chromium.launch({
  executablePath: PATH.split(delimiter)
    .map((dir) => join(dir, "chromium"))
    .find(existsSync),
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});
export const page = await browser.newPage({ viewport: DESKTOP });
export const [main, dialog] = [page.locator("main"), page.locator("dialog")];
page.setDefaultTimeout(Number(process.env.STEP_TIMEOUT_MS ?? 120_000));

let base = "";
/** The other sites that the browser may visit. @type {string[]} */
export const otherSites = [];
/** @type {string[]} */
const problems = [];
page.on("pageerror", (error) => problems.push(String(error.stack)));
page.on("console", (it) => /Content Security Policy/.test(it.text()) && problems.push(it.text()));
page.on(
  "request",
  (it) =>
    [base, ...otherSites].some((site) => it.url().startsWith(site)) ||
    problems.push(`loaded ${it.url()}`),
);
if (BUNDLE)
  await page.route("**/assets/*", (it) =>
    it.fulfill({ path: join(BUNDLE, basename(it.request().url())) }),
  );

/** @param {string} address */
export async function connect(address, path = "") {
  await page.goto("about:blank");
  base = address;
  await page.goto(base + path);
}

/** @param {string} path */
export function visit(path) {
  return page.goto(`${base}/#/${path}`);
}

/** Calls the API with the page's login. @type {(method: string, path: string, data?: object) => Promise<any>} */
export async function api(method, path, data) {
  const response = await page.request.fetch(`${base}/${path}`, {
    method,
    data,
    headers: { Origin: new URL(base).origin, "X-Requested-With": "fetch" },
  });
  const text = await response.text();
  assert(response.ok(), `${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

/** Waits until the page shows each text. @param {(string | RegExp)[]} texts */
export async function see(...texts) {
  for (const text of texts) await page.getByText(text).filter({ visible: true }).first().waitFor();
}

/** @param {string} name */
export function press(name, within = main) {
  return within.getByRole("button", { name, exact: true }).first().click();
}

/** @param {string} name */
export function follow(name) {
  return main.getByRole("link", { name, exact: true }).first().click();
}

/** Sets controls by their labels. @param {Record<string, string>} fields */
export async function fill(fields, within = dialog) {
  for (const [label, value] of Object.entries(fields)) {
    const control = within.getByLabel(label, { exact: true });
    if (await control.evaluate((it) => it.matches("select"))) await control.selectOption(value);
    else await control.fill(value);
  }
}

/** Submits the open dialog, and waits for its success. @param {Record<string, string>} fields */
export async function submit(fields = {}) {
  await fill(fields);
  await dialog.locator("[type=submit]").click();
  await dialog.waitFor({ state: "detached" });
}

/** Submits the open dialog, and waits for its refusal. @type {(why: string | RegExp, fields?: Record<string, string>) => Promise<void>} */
export async function refused(why, fields = {}) {
  await fill(fields);
  await dialog.locator("[type=submit]").click();
  await dialog.getByRole("alert").filter({ hasText: why }).waitFor();
}

/** Checks that the page has loaded, fits the window, and has made no markup of data. @param {string} name */
export async function check(name) {
  await page.waitForFunction(() => !document.querySelector(".skeleton"));
  assert.equal(await page.locator("img[src=x]").count(), 0, `${name} has injected markup`);
  assert(
    await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
    `${name} overflows`,
  );
  assert.deepEqual(problems, []);
  if (!SCREENSHOTS) return;
  for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: join(SCREENSHOTS, `${name}-${colorScheme}.png`) });
  }
}

/** Checks the page at a phone's width, where no table may scroll sideways. @param {string} name */
export async function checkOnPhone(name, act = async () => {}) {
  await page.setViewportSize({ width: 390, height: 844 });
  try {
    await act();
    await check(`phone-${name}`);
    const scrolls = await page
      .locator(".scroll")
      .evaluateAll((all) => all.some((it) => it.scrollWidth > it.clientWidth));
    assert(!scrolls, `${name} has values off screen`);
  } finally {
    await page.setViewportSize(DESKTOP);
  }
}

/** Runs all steps, and prints what the page showed when one failed. @param {(() => Promise<void>)[]} steps */
export async function run(...steps) {
  for (const step of steps) {
    try {
      await step();
      assert.deepEqual(problems, []);
      console.log(`passed: ${step.name}`);
    } catch (error) {
      console.error(
        `FAILED: ${step.name}`,
        error,
        problems.splice(0),
        (await page.innerText("body")).slice(-1500),
      );
      process.exitCode = 1;
      // An open dialog would fail the following steps too.
      await page.reload();
    }
  }
  await browser.close();
}
