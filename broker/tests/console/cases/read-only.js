// A console without `console_writes`.

import assert from 'node:assert/strict';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { PAGES, shop } from '../support/shop.js';

const WRITE_ACTIONS = /^(Create|Add|Set|Edit|Delete|Produce|Resend|Empty|Move|Abort|Reset|Password)\b/;

export default async function () {
  const { brokers, admin } = await shop();
  const tab = await openConsole(brokers[1], '/');

  await check('a read-only console offers no write', async () => {
    await becomes(() => tab.text('.account'), /Read-only/);
    for (const address of Object.values(PAGES)) {
      await tab.go(address);
      await tab.settled();
      assert.deepEqual(await tab.page.getByRole('button', { name: WRITE_ACTIONS }).allInnerTexts(), []);
    }
  });

  await check('a read-only console previews a reset, and changes nothing', async () => {
    await tab.go('/group?id=month-end-report');
    await tab.button('Preview a reset').click();
    await tab.button('Preview').click();
    await becomes(
      () => tab.rows('Preview', 'Offset', 'New offset'),
      [
        ['10', '0'],
        ['35', '0'],
        ['40', '0'],
      ],
    );
    assert.equal(await tab.button('Reset offsets').count(), 0);
    const [{ partitions }] = await admin.fetchOffsets({ groupId: 'month-end-report', topics: ['invoices'] });
    assert.deepEqual(partitions.map(({ offset }) => offset).sort(), ['10', '35', '40']);
  });
}
