// Opens the console in Chromium, and reads it as a user would. Every page is watched for script errors,
// violations of the content security policy and requests to other origins.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import { DEADLINE_MS, IS_FOR_DOCS, check, once } from './check.js';

const { chromium } = createRequire(import.meta.url)('playwright-core');
const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));
const FLAGS = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--font-render-hinting=none',
  '--disable-lcd-text',
];
let launched;
const browser = once(
  () => (launched = chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS })),
);
let opened = [];

/** `expectsRefusals` allows the line that the browser logs for each failed request, and `otherSite` a URL. */
export async function openConsole(broker, address, { expectsRefusals, otherSite, ...options } = {}) {
  const defaults = { viewport: { width: 1440, height: 900 }, timezoneId: 'UTC', reducedMotion: 'reduce' };
  const context = await (await browser()).newContext({ ...defaults, ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const tab = new Tab(await context.newPage(), broker.url, expectsRefusals, otherSite);
  opened.push(tab);
  await tab.go(address);
  return tab;
}

export async function closePages(name) {
  if (opened.length === 0) return;
  const faults = opened.flatMap((tab) => tab.faults);
  await check(`${name}: no script error, policy violation or foreign request`, () =>
    assert.deepEqual(faults, []),
  );
  await Promise.all(opened.map(({ page }) => page.context().close()));
  opened = [];
}

export async function closeBrowser() {
  await (await launched)?.close();
}

class Tab {
  faults = [];
  requests = [];

  constructor(page, url, expectsRefusals, otherSite = url) {
    Object.assign(this, { page, url });
    page.on('pageerror', (error) => this.faults.push(error.stack));
    page.on('dialog', (dialog) => this.faults.push(`a script opened a dialog: ${dialog.message()}`));
    page.on('console', (line) => {
      const isRefusal = line.text().startsWith('Failed to load resource');
      if (line.type() !== 'error' || (isRefusal && expectsRefusals)) return;
      this.faults.push(`${line.text()} (${line.location().url})`);
    });
    page.on('request', (request) => {
      this.requests.push(request.url());
      const isExpected = [url, otherSite].some((it) => request.url().startsWith(it));
      if (!isExpected) this.faults.push(`a request to ${request.url()}`);
    });
  }

  async go(address) {
    await this.page.goto(`${this.url}#${address}`);
    // The page changes in response to an event, which is queued before this task.
    await this.page.evaluate(() => new Promise((resolve) => setTimeout(resolve)));
  }

  get address() {
    return new URL(this.page.url()).hash.slice(1);
  }

  text(selector) {
    return this.page.locator(selector).first().innerText({ timeout: 1000 });
  }

  button(name) {
    return this.page.getByRole('button', { name, exact: true }).last();
  }

  link(name) {
    return this.page.getByRole('link', { name, exact: true }).first();
  }

  async fill(fields) {
    for (const [label, value] of Object.entries(fields)) {
      const control = this.page
        .getByLabel(label, { exact: true })
        .and(this.page.locator('input, select, textarea'));
      const isSelect = await control.last().evaluate((node) => node.tagName === 'SELECT');
      await (isSelect ? control.last().selectOption({ label: value }) : control.last().fill(value));
    }
  }

  /** Fills the open dialog, submits it, and waits until it has succeeded. */
  async submit(action, fields = {}) {
    await this.page.locator('dialog').waitFor();
    await this.fill(fields);
    await this.button(action).click();
    await this.page.locator('dialog:not(:has([role=alert]))').waitFor({ state: 'detached' });
    assert.deepEqual(await this.page.locator('dialog [role=alert]').allInnerTexts(), []);
  }

  /** The rows of a table, each as the texts of the named columns. */
  rows(label, ...columns) {
    return this.page.locator(`table[aria-label="${label}"]`).evaluate(
      (table, columns) => {
        const text = (cell) => cell.innerText.replace(/\s+/g, ' ').trim();
        const headings = Array.from(table.tHead.rows[0].cells, text);
        const rows = Array.from(table.tBodies[0].rows).filter((row) => row.cells.length === headings.length);
        return rows.map((row) => columns.map((column) => text(row.cells[headings.indexOf(column)])));
      },
      columns,
      { timeout: 1000 },
    );
  }

  async column(label, column) {
    return (await this.rows(label, column)).flat();
  }

  /** The row whose first named column has this text. */
  async row(label, first, ...columns) {
    return (await this.rows(label, ...columns)).find((row) => row[0] === first)?.slice(1);
  }

  figure(label) {
    return this.text(`.figures > div:has(> dt:text-is("${label}")) .value`);
  }

  /** The elements that reach beyond the window, other than inside a table that scrolls. */
  overflowing() {
    return this.page
      .locator('#console *:not(.scroller *, time-chart *, .name *, .skip)')
      .evaluateAll((nodes) =>
        nodes
          .filter((node) => node.getBoundingClientRect().right > innerWidth + 0.5)
          .map((node) => `${node.tagName}.${node.getAttribute('class')}`),
      );
  }

  /** Waits until nothing is loading. */
  async settled() {
    await this.page.locator('main').waitFor();
    await this.page.locator('.loading, .stale, .pending').first().waitFor({ state: 'detached' });
  }

  async screenshot(name, { isForDocs } = {}) {
    await this.settled();
    const image = await this.page.screenshot({
      path: `${ROOT}target/console/${name}.png`,
      fullPage: !isForDocs,
    });
    if (isForDocs && IS_FOR_DOCS) fs.writeFileSync(`${ROOT}docs/images/console/${name}.png`, image);
  }
}
