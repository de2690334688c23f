// Each page shows the true values.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { openConsole } from '../support/browser.js';
import { becomes, check, eventually } from '../support/check.js';
import { HOT, INVOICES, shop } from '../support/shop.js';

export default async function () {
  const cluster = await shop();
  const tab = await openConsole(cluster.brokers[0], '/');
  for (const page of [overview, cores, topics, groups, transactions]) await page(tab, cluster);

  await check('an unknown page, topic and group are reported', async () => {
    const lost = await openConsole(cluster.brokers[0], '/nowhere', { expectsRefusals: true });
    await becomes(() => lost.text('h1'), 'Not found');
    await lost.go('/topics/missing');
    await becomes(() => lost.text('.placeholder'), /Not found.*missing/s);
    await lost.go('/group?id=absent');
    await becomes(() => lost.text('.placeholder'), /Not found.*absent/s);
  });
}

async function overview(tab, { brokers }) {
  await check('Overview shows the brokers, the quorum and the partitions', async () => {
    await becomes(
      () => tab.rows('Brokers', 'Broker', 'State', 'Address', 'Replicas'),
      brokers.map(({ id, address }) => [`Broker ${id}`, 'Up', address, '35']),
    );
    assert.match(await tab.text('.page-title'), new RegExp(brokers[0].clusterId));
    assert.deepEqual((await tab.column('Controller quorum', 'Role')).sort(), ['Leader', 'Voter', 'Voter']);
    assert.equal(await tab.figure('Partitions'), '35');
    await becomes(() => tab.figure('Under-replicated'), '0');
  });

  await check('Overview charts the traffic', async () => {
    await becomes(
      () => tab.text('time-chart[aria-label=Throughput] .u-legend'),
      /Produced\s*[\d.]+ [KM]iB\/s/,
    );
  });

  await check('a broker’s settings have their sources', async () => {
    await tab.link('Broker 2').click();
    await tab.fill({ 'Filter settings': 'offsets.topic.num' });
    await becomes(
      () => tab.rows('Settings', 'Setting', 'Value', 'Source'),
      [['offsets.topic.num.partitions', '3', 'broker, static']],
    );
  });
}

async function cores(tab, { admin }) {
  const hot = `${HOT.topic}-${HOT.partition}`;

  await check('Cores names the hot partition and client', async () => {
    await tab.link('Cores').click();
    await becomes(
      () => tab.text('.summary'),
      new RegExp(`partition is\\s+${hot}.*client is\\s+${HOT.client}`, 's'),
    );
    assert.equal(await tab.page.locator('.tile').count(), 6);
    await becomes(async () => (await tab.column('Where a write’s time goes', 'Fsync'))[0], /^[\d.]+ [µm]?s$/);
  });

  await check('Cores explains the slowest Produce requests', async () => {
    await tab.link('Produce').click();
    await becomes(async () => [...new Set(await tab.column('Slowest requests', 'API'))], ['Produce']);
    await tab.page.locator('td.cause a').first().click();
    await becomes(() => tab.text('.request-details'), /Client:.*127\.0\.0\.1.*Stages:.*[\d.]+ [µm]?s/s);
    await tab.link('Cores').click();
  });

  await check('Cores lists the longest events', async () => {
    await becomes(async () => (await tab.column('Longest events', 'Event'))[0], /(for|took) [\d.]+ ms/);
  });

  await check('a core’s tile shows only that core, and has an address', async () => {
    const {
      topics: [{ partitions }],
    } = await admin.fetchTopicMetadata({ topics: [HOT.topic] });
    const { leader } = partitions.find(({ partitionId }) => partitionId === HOT.partition);
    await tab.page
      .locator('.broker')
      .nth(leader - 1)
      .locator('.tile', { hasText: hot })
      .click();
    const [, core] = tab.address.match(new RegExp(`^/cores\\?core=${leader}\\.(\\d)$`));
    await tab.page.reload();
    await becomes(async () => (await tab.column('Hottest partitions', 'Partition'))[0], hot);
    const places = await tab.column('Hottest partitions', 'Broker · core');
    assert.deepEqual(new Set(places), new Set([`${leader} · ${core}`]));
  });
}

async function topics(tab) {
  await check('Topics lists, sorts and exports', async () => {
    await tab.link('Topics').click();
    await becomes(
      () => tab.row('Topics', 'invoices', 'Topic', 'Partitions', 'Replicas', 'Records in'),
      ['3', '3', '0/s'],
    );
    assert.equal(await tab.text('.range'), '1–8 of 8');
    await tab.button('Bytes in').click();
    await becomes(async () => (await tab.column('Topics', 'Topic'))[0], HOT.topic);
    await tab.page.getByLabel('Internal topics').check();
    await becomes(() => tab.text('.range'), '1–10 of 10');
    const [file] = await Promise.all([tab.page.waitForEvent('download'), tab.link('CSV').click()]);
    assert.equal(
      fs
        .readFileSync(await file.path(), 'utf8')
        .trim()
        .split('\n').length,
      11,
    );
  });

  await check('a topic shows its partitions, groups and settings', async () => {
    await tab.link('invoices').click();
    await becomes(() => tab.figure('Records'), '120');
    const tabs = tab.page.getByRole('navigation', { name: 'Topic' });
    await tabs.getByText('Partitions').click();
    await becomes(
      () => tab.rows('Partitions', 'Partition', 'Start offset', 'End offset'),
      [
        ['0', '0', '40'],
        ['1', '0', '40'],
        ['2', '0', '40'],
      ],
    );
    await tabs.getByText('Groups').click();
    await becomes(() => tab.rows('Groups', 'Group', 'Lag'), [['month-end-report', '35']]);
    await tab.go('/topics/invoices/settings?q=retention.ms');
    await becomes(
      () => tab.row('Settings', 'retention.ms', 'Setting', 'Value', 'Source'),
      ['2592000000 30 d', 'topic'],
    );
  });
}

async function groups(tab) {
  await check('a group shows its lag in records and in time', async () => {
    await tab.go('/groups');
    await becomes(
      () => tab.rows('Groups', 'Group', 'State', 'Members'),
      [
        ['billing', 'Stable', '1'],
        ['fraud-detection', 'Stable', '3'],
        ['month-end-report', 'Empty', '0'],
      ],
    );
    await tab.link('month-end-report').click();
    await becomes(
      () => tab.rows('Partitions', 'Partition', 'Committed offset', 'Lag'),
      [
        ['invoices-0', '10', '30'],
        ['invoices-1', '35', '5'],
        ['invoices-2', '40', '0'],
      ],
    );
    await becomes(() => tab.figure('Trend'), 'Stalled');
    // The oldest record that is left is number 30 of 120.
    const minutes = () => Math.floor((Date.now() - (INVOICES.endMs - 89_000)) / 60_000);
    await eventually(async () => assert.equal(await tab.figure('Time lag'), `2 h ${minutes() - 120} min`));
  });

  await check('a group that is catching up has an estimate', async () => {
    await tab.go('/group?id=fraud-detection');
    await becomes(
      () => tab.column('Members', 'Client'),
      ['fraud-scorer-1', 'fraud-scorer-2', 'fraud-scorer-3'],
    );
    await becomes(
      async () => `${await tab.figure('Trend')}, ${await tab.figure('Caught up in')}`,
      /^Catching up, \d/,
    );
  });
}

async function transactions(tab) {
  await check('Transactions shows the open transaction', async () => {
    await tab.link('Transactions').click();
    await becomes(
      () => tab.rows('Transactions', 'Transactional ID', 'State', 'Partitions', 'Timeout'),
      [['settlement-eu-1', 'Ongoing', 'settlements-0', '15 min']],
    );
    await becomes(() => tab.text('.notice'), 'No hanging transactions.');
  });

  // No current client can leave a transaction hanging, so this response is simulated.
  await check('a hanging transaction is marked', async () => {
    const item = {
      topic: 'orders',
      partition: 2,
      producer_id: '9007199254740993',
      start_offset: 7,
      last_write_ms: 0,
    };
    const json = { items: [item], total: 1, skipped_partitions: 0, warnings: [] };
    await tab.page.route('**/v1/transactions/hanging?*', (route) => route.fulfill({ json }));
    await tab.page.reload();
    await becomes(
      () => tab.rows('Hanging transactions', 'Partition', 'Producer ID', 'First offset'),
      [['orders-2 Hanging', '9007199254740993', '7']],
    );
    await tab.screenshot('hanging');
  });
}
