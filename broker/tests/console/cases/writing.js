// Editing schemas, producing with them, resending and emptying: as an administrator, as a user who may only
// read, and in a read-only console.

import assert from 'node:assert/strict';
import { millstream, startCluster } from '../support/brokers.js';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { register, registry } from '../support/registry.js';
import { openAs, secured } from '../support/secured.js';
import { connected } from '../support/shop.js';

const SUBJECT = '/subject?name=refunds-value';
const LETTER = '/topics/refunds.dlq?open=0:0';
const WRITES = /^(Register schema|Edit|Produce|Resend|Empty)$/;
const field = (name, type, more) => ({ name, type, ...more });
const refund = (...more) => ({
  type: 'record',
  name: 'Refund',
  fields: [field('order', 'string'), field('total', 'Amount'), ...more],
});
const text = (schema) => JSON.stringify(schema, null, 2);
const alert = (tab) => tab.text('dialog [role=alert]');
const action = (tab) => tab.text('dialog footer button:last-child');

export default async function () {
  const { run, client } = await secured();
  await run(['topic', 'create', 'refunds', 'refunds.dlq', '--partitions', '2']);
  await register('amount', 'AVRO', { type: 'record', name: 'Amount', fields: [field('cents', 'long')] });
  const tab = await openAs('admin', '/subjects', { expectsRefusals: true });
  const producer = await connected(client('refunds').producer());
  await schemas(tab);
  await messages(tab, run, producer);
  await permissions(run);
  await emptying(tab, run);
  await readOnly();
}

async function schemas(tab) {
  const review = async (schema) => {
    await tab.fill({ Schema: text(schema) });
    assert.equal(await action(tab), 'Review');
    await tab.button('Review').click();
  };
  const confirm = () => tab.page.getByLabel('Register this schema').check();
  const optional = field('reason', 'string', { default: '<img src=x onerror=alert(1)>' });

  await check('a schema is registered after a review', async () => {
    await tab.button('Register schema').click();
    await tab.fill({ Subject: 'refunds-value' });
    await review(refund());
    await becomes(() => alert(tab), /Amount/);
    await tab.fill({ References: 'Amount=amount@1' });
    await review(refund());
    await becomes(() => tab.text('dialog .notice'), 'The schema is valid.');
    await tab.screenshot('register-schema');
    await confirm();
    await tab.submit('Save as version 1');
    await becomes(() => tab.text('h1'), 'refunds-value');
  });

  await check('an edit shows its changes and its verdict, and only a compatible one is saved', async () => {
    await tab.button('Edit').click();
    await tab.button('Review').click();
    await becomes(() => tab.text('dialog .notice'), 'Version 1 already has this schema.');
    await review(refund(field('reason', 'string')));
    await becomes(() => alert(tab), /not compatible at the level Backward.*reason/s);
    assert.equal(await action(tab), 'Review');
    await tab.screenshot('incompatible-schema');
    await review(refund(optional));
    await becomes(() => action(tab), 'Save as version 2');
    assert.match(
      (await tab.page.locator('dialog ins').allInnerTexts()).join(),
      /^\s*{"name": "reason".*<img.*}$/,
    );
    await tab.screenshot('edit-schema');
  });

  await check('a save fails if the latest version has changed since the review', async () => {
    const references = [{ name: 'Amount', subject: 'amount', version: 1 }];
    await register('refunds-value', 'AVRO', refund(field('theirs', 'int', { default: 0 })), references);
    await confirm();
    await tab.button('Save as version 2').click();
    await becomes(() => alert(tab), /nothing was registered/);
    await tab.button('Review').click();
    await becomes(() => tab.text('dialog del'), /theirs/);
    assert.match(await tab.text('dialog .notice.warning'), /edited version 1, but the latest version is 2/);
    await confirm();
    await tab.submit('Save as version 3');
    assert.deepEqual((await registry('GET', '/subjects/refunds-value/versions/3')).references, references);
  });
}

async function messages(tab, run, producer) {
  const stored = async () =>
    (await run(['consume', 'refunds', '-p', '1', '-e', '-f', '%k %S %h\n'])).split('\n');

  await check('a value is encoded by its schema, and an error names the field', async () => {
    await tab.go('/topics/refunds');
    await tab.button('Produce').click();
    await tab.fill({
      Key: 'r-1',
      Partition: '1',
      'Value format': 'JSON, encoded by a schema',
      'Value version': '1',
    });
    await tab.fill({ Value: '{"order": "o-1", "total": {"cents": "ten"}}', Headers: 'trace=7' });
    await tab.button('Produce').click();
    await becomes(() => alert(tab), /value does not match version 1 of refunds-value: field total\.cents/);
    await tab.screenshot('produce-with-schema');
    await tab.submit('Produce', { Value: '{"order": "o-1", "total": {"cents": 10}}' });
    await becomes(() => tab.text('.payload pre'), /"cents": 10/);
    assert.equal(
      await run(['consume', 'refunds', '-e', '--decode']),
      '{"order":"o-1","total":{"cents":10}}\n',
    );
  });

  await check('a message is resent with its key and headers', async () => {
    await tab.screenshot('resend-button');
    await tab.button('Resend').click();
    await becomes(() => tab.text('dialog p'), /to refunds, partition 1, with a key of 3 B, a value of 10 B/);
    await tab.submit('Resend');
    assert.deepEqual(await stored(), ['r-1 10 trace=7', 'r-1 10 trace=7', '']);
  });

  await check('a dead letter without content is resent from its origin, or refused', async () => {
    const letter = (offset) => ({
      partition: 0,
      value: null,
      headers: {
        '__dlq.errors.topic': 'refunds',
        '__dlq.errors.partition': '1',
        '__dlq.errors.offset': offset,
      },
    });
    await producer.send({ topic: 'refunds.dlq', messages: [letter('0'), letter('99')] });
    await tab.go(LETTER);
    await tab.button('Resend').click();
    await becomes(() => tab.text('dialog p strong'), 'refunds');
    await tab.screenshot('resend-dead-letter');
    await tab.submit('Resend');
    assert.equal((await stored())[2], 'r-1 10 trace=7');
    await tab.go('/topics/refunds.dlq?open=0:1');
    await tab.button('Resend').click();
    await becomes(() => alert(tab), /refunds no longer has its record/);
    assert.ok(await tab.button('Resend').isDisabled());
    await tab.fill({ 'Send to': 'This topic: refunds.dlq' });
    await becomes(() => tab.text('dialog p strong'), 'refunds.dlq');
    await tab.button('Cancel').click();
  });
}

async function permissions(run) {
  await run(['user', 'add', 'rita'], 'rita-secret\n');
  for (const topic of ['refunds', 'refunds.dlq', '_schemas/refunds-value', '_schemas/amount']) {
    await run(['acl', 'add', '--allow-principal', 'User:rita', '--operation', 'read', '--topic', topic]);
  }
  const tab = await openAs('rita', '/topics/refunds?open=1:0', { expectsRefusals: true });

  await check('a user who may only read cannot produce, resend, empty or edit', async () => {
    await tab.button('Copy link').waitFor();
    assert.deepEqual(await tab.page.getByRole('button', { name: WRITES }).allInnerTexts(), []);
    await tab.go(LETTER);
    await tab.button('Resend').click();
    await tab.page.locator('dialog p strong').waitFor();
    await tab.button('Resend').click();
    await becomes(() => alert(tab), /Cannot produce to refunds: .*authoriz/i);
    await tab.screenshot('resend-denied');
    await tab.go(SUBJECT);
    await tab.button('Edit').click();
    await tab.button('Review').click();
    await becomes(() => alert(tab), /denied|authoriz/i);
    assert.equal(await action(tab), 'Review');
  });
}

async function emptying(tab, run) {
  await check('emptying a topic needs its name, and deletes only what was counted', async () => {
    await run(['produce', 'refunds', '-p', '0'], 'early\n');
    await tab.go('/topics/refunds');
    await tab.button('Empty').click();
    await becomes(() => tab.text('dialog p strong'), '4 records in 2 partitions');
    await tab.page.locator('dialog input').fill('refund');
    assert.ok(await tab.button('Empty').isDisabled());
    await tab.page.locator('dialog input').fill('refunds');
    await run(['produce', 'refunds', '-p', '0'], 'late\n');
    await tab.screenshot('empty-topic');
    await tab.submit('Empty');
    assert.equal(await run(['consume', 'refunds', '-e']), 'late\n');
  });

  await check('settings take units, and a compacted topic is not emptied', async () => {
    await tab.go('/topics');
    await tab.button('Create topic').click();
    await tab.submit('Create', { Name: 'balances', Settings: 'cleanup.policy=compact\nretention.ms=7d' });
    await tab.button('Empty').click();
    await becomes(() => alert(tab), /cleanup\.policy does not include/);
    assert.ok(await tab.button('Empty').isDisabled());
    await tab.screenshot('empty-refused');
    await tab.go('/topics/balances/settings?q=retention.ms');
    await tab.button('Edit retention.ms').click();
    await tab.submit('Save', { 'retention.ms': '1h30m' });
    await becomes(() => tab.row('Settings', 'retention.ms', 'Setting', 'Value'), ['5400000 1 h 30 min']);
  });

  await check('the dialogs fit a narrow window', async () => {
    await tab.page.setViewportSize({ width: 380, height: 760 });
    await tab.go('/topics/refunds');
    await tab.button('Produce').click();
    await tab.fill({ 'Key format': 'JSON, encoded by a schema' });
    await tab.screenshot('narrow-produce');
    assert.ok(await tab.page.locator('dialog').evaluate((it) => it.scrollWidth <= it.clientWidth));
  });
}

async function readOnly() {
  const [broker] = await startCluster('read-only', [{ cores: 1, schema_registry: true }]);
  const run = (line, input) => millstream([...line.split(' '), '-b', broker.address], input);
  await run('topic create refunds.dlq --partitions 1');
  await run('produce refunds.dlq -H __dlq.errors.topic=refunds', 'letter\n');
  await run('schema register refunds-value - --type avro', '"int"');
  const tab = await openConsole(broker, '/');

  await check('a read-only console offers none of this', async () => {
    for (const [address, loaded] of [
      [LETTER, '.payload pre'],
      ['/subjects', 'td a'],
      [SUBJECT, '.source'],
    ]) {
      await tab.go(address);
      await tab.page.locator(loaded).first().waitFor();
      assert.deepEqual(await tab.page.getByRole('button', { name: WRITES }).allInnerTexts(), []);
    }
  });
}
