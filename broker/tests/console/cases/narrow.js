// A window of 380 pixels.

import assert from 'node:assert/strict';
import { openConsole } from '../support/browser.js';
import { check } from '../support/check.js';
import { PAGES, shop } from '../support/shop.js';

export default async function () {
  const { brokers } = await shop();
  const tab = await openConsole(brokers[0], '/', { viewport: { width: 380, height: 760 } });
  for (const [name, address] of Object.entries(PAGES)) {
    await check(`${name} fits a narrow window`, async () => {
      await tab.go(address);
      await tab.screenshot(`narrow-${name}`);
      assert.deepEqual(await tab.overflowing(), []);
    });
  }
}
