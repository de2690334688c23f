// Brokers fail while the console is open. This ends the shop's cluster.

import assert from 'node:assert/strict';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { shop } from '../support/shop.js';

export default async function () {
  const { brokers, stopTraffic } = await shop();
  await stopTraffic();
  const tab = await openConsole(brokers[0], '/', { expectsRefusals: true });

  await check('Overview reports a broker that is down', async () => {
    await becomes(() => tab.figure('Brokers'), '3 of 3');
    brokers[2].kill();
    await becomes(() => tab.text('.notice.bad'), /Broker 3 is down/);
    await becomes(() => tab.figure('Under-replicated'), await tab.figure('Partitions'));
    assert.deepEqual(await tab.column('Brokers', 'State'), ['Up', 'Up', 'Down']);
    await tab.screenshot('outage');
  });

  await check('a topic names what its figures lack', async () => {
    await tab.link('Topics').click();
    await becomes(() => tab.text('.notice.warning'), /broker 3/);
    await tab.link('orders').click();
    await becomes(() => tab.figure('Size'), /≥/);
    await becomes(() => tab.text('.notice.warning'), /broker 3/);
    await tab.screenshot('outage-topic');
  });

  await check('Cores names the missing broker', async () => {
    await tab.link('Cores').click();
    // The previous page has the same warning.
    await becomes(() => tab.page.locator('.tile').count(), 4);
    await becomes(() => tab.text('.notice.warning'), /broker 3/);
  });

  await check('without its broker, a page marks its data as old', async () => {
    for (const broker of brokers) broker.kill();
    await becomes(
      () => tab.text('.notice.warning'),
      'The broker is unreachable. The data below is out of date.',
    );
    assert.ok((await tab.page.locator('.tile').count()) > 0);
    await tab.link('Topics').click();
    await becomes(() => tab.text('.placeholder'), /Could not load\s+The broker is unreachable/);
    await tab.screenshot('unreachable');
  });
}
