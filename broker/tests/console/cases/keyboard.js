// Use without a mouse, the theme, and what polling must leave alone.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { openConsole } from '../support/browser.js';
import { becomes, check, eventually } from '../support/check.js';
import { shop } from '../support/shop.js';

export default async function () {
  const { brokers } = await shop();
  const tab = await openConsole(brokers[0], '/', {
    colorScheme: 'dark',
    viewport: { width: 1200, height: 500 },
  });
  await navigation(tab);
  await polling(tab);
  await theme(tab);
}

function focused(tab) {
  return tab.page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.innerText);
}

async function tabTo(tab, name) {
  for (let presses = 0; (await focused(tab)) !== name; presses++) {
    assert.ok(presses < 60, `Tab does not reach ${name}`);
    await tab.page.keyboard.press('Tab');
  }
  assert.equal(await tab.page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle), 'solid');
}

async function navigation(tab) {
  const { keyboard } = tab.page;

  await check('the keyboard reaches a message, with visible focus', async () => {
    await tab.settled();
    await tabTo(tab, 'Topics');
    await keyboard.press('Enter');
    await becomes(() => tab.page.evaluate(() => document.activeElement.tagName), 'H1');
    await keyboard.press('/');
    await keyboard.type('invo');
    await becomes(() => tab.column('Topics', 'Topic'), ['invoices']);
    await tabTo(tab, 'invoices');
    await keyboard.press('Enter');
    await becomes(() => tab.text('.range'), '50 messages');
    await tabTo(tab, 'Message 2:39');
    await keyboard.press('Space');
    await becomes(() => tab.text('.payload pre'), /"number": 119/);
  });

  await check('Escape closes a dialog, and the focus returns', async () => {
    await tab.button('Produce').focus();
    await keyboard.press('Enter');
    await becomes(() => tab.page.evaluate(() => document.activeElement.name), 'key');
    await keyboard.press('Escape');
    await becomes(() => tab.page.locator('dialog').count(), 0);
    assert.equal(await focused(tab), 'Produce');
  });

  await check('Back returns to the filtered list', async () => {
    await tab.page.goBack();
    await becomes(() => tab.column('Topics', 'Topic'), ['invoices']);
    assert.equal(await tab.page.getByLabel('Filter topics').inputValue(), 'invo');
  });
}

async function polling(tab) {
  const polls = () => tab.requests.filter((url) => url.includes('/v1/activity')).length;
  const afterPolls = (more) => ((target) => eventually(() => assert.ok(polls() >= target)))(polls() + more);
  const expectSilence = async () => {
    await sleep(500);
    const before = polls();
    await sleep(2500);
    assert.equal(polls(), before);
  };

  await check('polling keeps the focus and the scroll position', async () => {
    await tab.go('/cores');
    await tab.page.locator('.tile').nth(3).focus();
    await tab.page.evaluate(() => scrollTo(0, 150));
    await afterPolls(3);
    const state = await tab.page.evaluate(() => [scrollY, document.activeElement.getAttribute('href')]);
    assert.deepEqual(state, [150, '#/cores?core=2.1']);
  });

  await check('the ranking of partitions holds still under the pointer', async () => {
    const ranking = () => tab.rows('Hottest partitions', 'Partition');
    await tab.page.locator('table[aria-label="Hottest partitions"]').hover();
    const before = await ranking();
    await afterPolls(3);
    assert.deepEqual(await ranking(), before);
  });

  await check('a paused or hidden page sends no request', async () => {
    const setHidden = (value) =>
      tab.page.evaluate((value) => {
        Object.defineProperty(document, 'hidden', { value, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'));
      }, value);
    await tab.button('Auto-refresh').click();
    await expectSilence();
    await setHidden(true);
    await tab.button('Paused').click();
    await expectSilence();
    await setHidden(false);
    await afterPolls(1);
  });
}

async function theme(tab) {
  const scheme = () => tab.page.evaluate(() => getComputedStyle(document.body).colorScheme);

  await check('the theme follows the system, until the user chooses', async () => {
    assert.equal(await scheme(), 'dark');
    await tab.button('Use the light theme').click();
    await tab.page.reload();
    await becomes(scheme, 'light');
  });
}
