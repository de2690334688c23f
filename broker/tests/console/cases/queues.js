// A share group with records in flight, a redelivery and a dead letter.

import assert from 'node:assert/strict';
import { millstream, spawnBlocked, startCluster } from '../support/brokers.js';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';

const SETTINGS = {
  console_writes: true,
  'share.coordinator.state.topic.num.partitions': 1,
  'share.coordinator.state.topic.replication.factor': 1,
  'share.coordinator.state.topic.min.isr': 1,
  'group.share.delivery.count.limit': 2,
  'group.share.assignment.interval.ms': 0,
};

export default async function () {
  const [broker] = await startCluster('queues', [SETTINGS]);
  const args = (line) => [...line.split(' '), '-b', broker.address];
  for (const line of [
    'cluster features upgrade --feature share.version=2',
    'topic create jobs',
    'topic create dlq.jobs -c errors.deadletterqueue.group.enable=true',
    'config set group workers errors.deadletterqueue.topic.name=dlq.jobs share.auto.offset.reset=earliest',
    'group reset-offsets plain --topic jobs --to beginning --execute',
  ])
    await millstream(args(line));
  // No worker can write the first record, because it does not fit into the buffers of its output.
  await millstream(args('produce jobs'), `${'x'.repeat(900_000)}\nsecond\nthird\n`);
  const startWorker = () => spawnBlocked(args('consume jobs --share workers --prefetch 1'));
  let stopWorker = startWorker();
  const tab = await openConsole(broker, '/groups');
  const figures = () =>
    Promise.all(['Lag', 'In flight', 'Redeliveries', 'Dead letters'].map((label) => tab.figure(label)));

  await check('groups are filtered by kind', async () => {
    await tab.fill({ Kind: 'Share' });
    await becomes(() => tab.rows('Groups', 'Group', 'Kind', 'Lag'), [['workers', 'Share', '3']]);
  });

  await check('a share group shows records in flight, redeliveries and dead letters', async () => {
    await tab.link('workers').click();
    await becomes(figures, ['3', '1', '0', '0']);
    await stopWorker();
    stopWorker = startWorker();
    await becomes(figures, ['3', '1', '1', '0']);
    await tab.screenshot('share-group');
    await stopWorker();
    await becomes(figures, ['2', '0', '1', '1']);
    await becomes(() => tab.rows('Partitions', 'Start offset', 'Dead letters'), [['1', '1']]);
  });

  await check('a share group fits a narrow window', async () => {
    await tab.page.setViewportSize({ width: 380, height: 760 });
    await becomes(() => tab.overflowing(), []);
    assert.equal(await tab.figure('Discarded'), '1');
  });

  await check('the group’s dead letter is resent from its original record', async () => {
    await tab.go('/topics/dlq.jobs?open=0:0');
    await tab.button('Resend').click();
    await becomes(() => tab.text('dialog p strong'), 'jobs');
    await tab.submit('Resend');
    assert.equal(await millstream(args('consume jobs -o 3 -e -f %S,%h')), '900000,');
  });

  await check('a group that has lost records, or has no commit, is not caught up', async () => {
    await millstream(args('topic create orders --partitions 2'));
    await millstream(args('produce orders'), 'x\n'.repeat(20));
    await millstream(args('group reset-offsets billing --topic orders:0 --to 1 --execute'));
    await millstream(args('topic delete-records orders:0 --before-offset 4 --yes'));
    await tab.page.setViewportSize({ width: 1280, height: 800 });
    await tab.go('/group?id=billing');
    await becomes(() => Promise.all(['Lag', 'Trend'].map((it) => tab.figure(it))), ['≥ 9', 'Records lost']);
    await becomes(() => tab.rows('Partitions', 'Lag'), [['3 deleted unread 9'], ['No commit, 10 records']]);
    await tab.screenshot('group-with-losses');
  });
}
