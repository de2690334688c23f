// Long lists are paged, filtered and sorted as a whole.

import assert from 'node:assert/strict';
import { becomes, check } from '../support/check.js';
import { openAs, secured } from '../support/secured.js';

const TOPICS = Array.from({ length: 1010 }, (_, index) => `tenant-${String(index).padStart(4, '0')}`);

export default async function () {
  const { run } = await secured();
  await run(['topic', 'create', ...TOPICS, '-p', '1']);
  await run(['topic', 'create', 'tenant-wide', '-p', '2000']);
  const tab = await openAs('admin', '/topics?q=tenant-');
  const names = () => tab.column('Topics', 'Topic');

  await check('1,011 topics come in pages', async () => {
    await becomes(() => tab.text('.range'), '1–50 of 1,011');
    await tab.button('Next page').click();
    await becomes(names, TOPICS.slice(50, 100));
    assert.equal(tab.address, '/topics?q=tenant-&page=2');
    await tab.go('/topics?q=tenant-&page=21');
    await becomes(names, [...TOPICS.slice(1000), 'tenant-wide']);
    await tab.screenshot('long-list');
  });

  await check('sorting and filtering cover all pages', async () => {
    await tab.button('Partitions').click();
    await becomes(async () => (await tab.rows('Topics', 'Topic', 'Partitions'))[0], ['tenant-wide', '2,000']);
    await tab.fill({ 'Filter topics': '0777' });
    await becomes(names, ['tenant-0777']);
  });

  await check('64 cores each get a tile', async () => {
    // No test machine has that many, so the response repeats a real core.
    await tab.page.route('**/v1/activity?*', async (route) => {
      const json = await (await route.fetch()).json();
      json.cores = Array.from({ length: 64 }, (_, core) => ({
        ...json.cores[0],
        core,
        load: (core + 1) / 66,
      }));
      await route.fulfill({ json });
    });
    await tab.go('/cores');
    await becomes(() => tab.text('.summary'), /^Core 63\s+is the busiest, at\s+97%/);
    assert.equal(await tab.page.locator('.tile').count(), 64);
    await tab.screenshot('many-cores');
    await tab.page.unrouteAll({ behavior: 'ignoreErrors' });
  });

  await check('2,000 partitions come in pages', async () => {
    await tab.go('/topics/tenant-wide/partitions?page=40');
    await becomes(() => tab.text('.range'), '1,951–2,000 of 2,000');
    assert.equal((await tab.column('Partitions', 'Partition')).at(-1), '1999');
  });
}
