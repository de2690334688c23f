// A tiered topic, while its object store is missing and once it is there.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { millstream, scratchPath, startCluster } from '../support/brokers.js';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';

export default async function () {
  const root = scratchPath('<b>tier');
  const [broker] = await startCluster('tiering', [
    {
      'remote.log.storage.system.enable': true,
      'rsm.config.storage.root': root,
      'rlmm.config.remote.log.metadata.topic.num.partitions': 1,
      'remote.log.manager.task.interval.ms': 100,
      tier_upload_interval_ms: 0,
      'remote.log.manager.task.retry.backoff.max.ms': 500,
    },
  ]);
  const run = (command, input) => millstream([...command.split(' '), '-b', broker.address], input);
  await run('topic create events --config remote.storage.enable=true --config segment.ms=1');
  for (const record of ['a', 'b', 'c']) await run('produce events', record);
  const tab = await openConsole(broker, '/topics/events');
  const column = (label) => tab.column('Tiered partitions', label);

  await check('Tiering shows the backlog, and the error as text', async () => {
    await tab.link('Tiering').click();
    await becomes(() => column('State'), ['failing']);
    assert.match((await column('Last error'))[0], /<b>tier/);
    assert.notDeepEqual(await column('Backlog'), ['0 B']);
    await tab.screenshot('tiering');
  });

  await check('Tiering follows the recovery', async () => {
    fs.mkdirSync(root);
    await becomes(() => column('Last tiered'), ['1']);
    await becomes(() => column('State'), ['ok']);
    await becomes(() => column('Backlog'), ['0 B']);
  });
}
