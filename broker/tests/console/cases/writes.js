// Each write action, confirmed with another client.

import assert from 'node:assert/strict';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { HOT, shop } from '../support/shop.js';

export default async function () {
  const cluster = await shop();
  const tab = await openConsole(cluster.brokers[0], '/topics', { expectsRefusals: true });
  for (const actions of [topics, groups, others]) await actions(tab, cluster);
}

async function topics(tab, { admin, run }) {
  const partitions = async () =>
    (await admin.fetchTopicMetadata({ topics: ['returns'] })).topics[0].partitions.length;
  const retention = async () => {
    const resources = [{ type: 2, name: 'returns', configNames: ['retention.ms'] }];
    return (await admin.describeConfigs({ resources })).resources[0].configEntries[0].configValue;
  };

  await check('a refused write keeps its dialog, and shows the reason', async () => {
    await tab.button('Create topic').click();
    await tab.fill({ Name: 'orders' });
    await tab.button('Create').click();
    await becomes(() => tab.text('dialog [role=alert]'), /already exists/);
    await tab.screenshot('dialog');
  });

  await check('create a topic', async () => {
    await tab.submit('Create', { Name: 'returns', Partitions: '2', Settings: 'retention.ms=60000000' });
    await becomes(() => tab.figure('Partitions'), '2');
    await becomes(partitions, 2);
    await becomes(retention, '60000000');
  });

  await check('produce a message', async () => {
    await tab.button('Produce').click();
    await tab.submit('Produce', { Key: 'k', Partition: '1', Value: 'größer', Headers: 'a=b=c' });
    await becomes(() => tab.text('.payload pre'), 'größer');
    assert.match(await tab.text('.headers'), /^a\s+b=c$/);
    assert.equal(await run('consume', 'returns', '-e'), 'größer\n');
  });

  await check('change a setting, and add partitions', async () => {
    await tab.go('/topics/returns/settings');
    await tab.button('Edit retention.ms').click();
    await tab.submit('Save', { 'retention.ms': '70000000' });
    await becomes(retention, '70000000');
    await tab.go('/topics/returns/partitions');
    await tab.button('Add partitions').click();
    await tab.submit('Add', { 'New total': '4' });
    await becomes(partitions, 4);
  });

  await check('deleting a topic requires its name', async () => {
    await tab.button('Delete').click();
    await tab.page.locator('dialog input').fill('return');
    assert.ok(await tab.button('Delete').isDisabled());
    await tab.page.locator('dialog input').fill('returns');
    await tab.submit('Delete');
    await becomes(async () => (await admin.listTopics()).includes('returns'), false);
  });
}

async function groups(tab, { admin }) {
  const offsets = async () => {
    const [{ partitions }] = await admin.fetchOffsets({ groupId: 'month-end-report', topics: ['invoices'] });
    return partitions.sort((a, b) => a.partition - b.partition).map(({ offset }) => offset);
  };

  await check('offsets are reset only as previewed', async () => {
    await tab.go('/group?id=month-end-report');
    await tab.button('Reset offsets').click();
    await tab.button('Preview').click();
    await becomes(() => tab.column('Preview', 'New offset'), ['0', '0', '0']);
    await tab.fill({ 'Reset to': 'A distance from the current offset', Distance: '-20' });
    await tab.button('Preview').click();
    await becomes(() => tab.column('Preview', 'New offset'), ['0', '15', '20']);
    await tab.screenshot('reset');
    await tab.button('Reset offsets').click();
    await tab.page.getByLabel('Replace the committed offsets').check();
    assert.deepEqual(await offsets(), ['10', '35', '40']);
    await tab.submit('Reset offsets');
    assert.deepEqual(await offsets(), ['0', '15', '20']);
    await becomes(() => tab.figure('Lag'), '85');
  });

  await check('a shift that failed in part is not repeated without a new preview', async () => {
    await tab.button('Reset offsets').click();
    await tab.fill({ 'Reset to': 'A distance from the current offset', Distance: '1' });
    await tab.button('Preview').click();
    await tab.page.getByLabel('Replace the committed offsets').check();
    const json = { is_executed: true, partitions: [{ topic: 'invoices', partition: 0, error: 'refused' }] };
    await tab.page.route('**/v1/group/reset', (route) => route.fulfill({ json }), { times: 1 });
    await tab.button('Reset offsets').click();
    await becomes(() => tab.text('dialog [role=alert]'), /refused/);
    assert.equal(await tab.text('dialog footer button:last-child'), 'Preview');
    await tab.button('Cancel').click();
  });

  await check('records that were deleted before a group read them are marked', async () => {
    await admin.deleteTopicRecords({ topic: 'invoices', partitions: [{ partition: 0, offset: '4' }] });
    await becomes(async () => (await tab.column('Partitions', 'Lag'))[0], /^4 deleted unread/);
  });

  await check('delete a group', async () => {
    await tab.button('Delete').click();
    await tab.submit('Delete');
    await becomes(() => tab.column('Groups', 'Group'), ['billing', 'fraud-detection']);
  });
}

async function others(tab, { transaction }) {
  await check('move a partition to another core', async () => {
    const core = () => tab.row('Partitions', String(HOT.partition), 'Partition', 'Core');
    await tab.go(`/topics/${HOT.topic}/partitions`);
    await becomes(async () => String(await core()), /^[01]$/);
    const [before] = await core();
    await tab.button(`Move ${HOT.topic}-${HOT.partition}`).click();
    await tab.submit('Move');
    await becomes(core, [`${1 - before} moved`]);
  });

  await check('abort a transaction', async () => {
    await tab.go('/transactions');
    await tab.button('Abort').click();
    await tab.submit('Abort');
    await becomes(() => tab.column('Transactions', 'Partitions'), ['–']);
    await assert.rejects(transaction.commit(), /epoch|fenced/i);
  });
}
