// Takes a screenshot of every page.

import { setTimeout as sleep } from 'node:timers/promises';
import { openConsole } from '../support/browser.js';
import { IS_FOR_DOCS, becomes, check } from '../support/check.js';
import { PAGES, shop } from '../support/shop.js';

const HISTORY_MS = IS_FOR_DOCS ? 240_000 : 0;
const WATCHING_MS = IS_FOR_DOCS ? 45_000 : 0;

export default async function () {
  const { brokers, startedMs } = await shop();
  await sleep(Math.max(0, startedMs + HISTORY_MS - WATCHING_MS - Date.now()));
  // These two pages chart only what they have watched.
  const cores = await openConsole(brokers[0], PAGES.cores, { viewport: { width: 1440, height: 1056 } });
  const group = await openConsole(brokers[0], PAGES.group);
  await sleep(WATCHING_MS);
  await check('screenshots of the pages that chart what they watch', async () => {
    await becomes(() => group.figure('Trend'), /\w/);
    await cores.screenshot('cores', { isForDocs: true });
    await cores.page.emulateMedia({ colorScheme: 'dark' });
    await cores.button('Use the light theme').waitFor();
    await cores.screenshot('cores-dark', { isForDocs: true });
    await group.screenshot('group', { isForDocs: true });
  });
  await cores.page.close();
  await check('screenshots of the other pages', async () => {
    for (const [name, address] of Object.entries(PAGES).filter(([it]) => !['cores', 'group'].includes(it))) {
      await group.go(address);
      if (name === 'messages') await group.page.locator('.expander').nth(1).dispatchEvent('click');
      await group.screenshot(name, { isForDocs: ['overview', 'messages'].includes(name) });
    }
  });
}
