// Deserializers and filters in the message browser, and a search under a quota.

import assert from 'node:assert/strict';
import { becomes, check } from '../support/check.js';
import { framed, register } from '../support/registry.js';
import { openAs, secured } from '../support/secured.js';
import { connected } from '../support/shop.js';

const FIELDS = [
  { name: 'total', type: ['null', { type: 'bytes', logicalType: 'decimal', precision: 9, scale: 2 }] },
  { name: 'day', type: { type: 'int', logicalType: 'date' } },
];
const PAYMENTS = ['{"total":12.34,"day":"1970-01-02"}', '{"total":-0.01,"day":"1970-01-03"}'];

export default async function () {
  const { client, run } = await secured();
  const { id } = await register('payments-value', 'AVRO', { type: 'record', name: 'P', fields: FIELDS });
  await run(['topic', 'create', 'payments', '--partitions', '1']);
  const messages = [
    {
      key: long(7n),
      value: framed(id, '\x02\x04\x04\xd2\x02'),
      headers: { 'kafka_dlt-original-offset': long(300n) },
    },
    { key: long(9007199254740993n), value: framed(id, '\x02\x02\xff\x04') },
    { key: '<b>', value: 'plain' },
  ];
  await (await connected(client('shop').producer())).send({ topic: 'payments', messages });
  const tab = await openAs('admin', '/topics/payments?from=oldest&open=0:0', { expectsRefusals: true });
  await deserializers(tab);
  await filters(tab);
  await typing(client, run);
  await restricted(run);
}

function long(number) {
  const bytes = Buffer.alloc(8);
  bytes.writeBigInt64BE(number);
  return bytes;
}

async function deserializers(tab) {
  const keys = () => tab.column('Messages', 'Key');
  const decoded = ['7', '9007199254740993', 'not decoded <b>'];

  await check("logical types and Spring's headers are values", async () => {
    await becomes(() => tab.column('Messages', 'Value'), [...PAYMENTS, 'plain']);
    await becomes(() => tab.text('.headers dd'), '300');
  });

  await check('a deserializer is in the address, and bytes that do not fit show why', async () => {
    await tab.fill({ 'Key as': 'Long' });
    await becomes(keys, decoded);
    assert.match(tab.address, /key_as=long/);
    await tab.screenshot('deserializers');
    await tab.go('/topics/payments?from=oldest&key_as=long&open=0:2&part=key');
    await becomes(() => tab.text('.payload .notice'), 'Not decoded: expected 8 bytes, found 3');
  });

  await check('the choice is remembered for its topic only, and an address overrides it', async () => {
    await tab.go('/topics/public');
    await becomes(() => tab.column('Messages', 'Value'), ['for everybody']);
    assert.equal(tab.address, '/topics/public');
    await tab.go('/topics/payments?from=oldest&key_as=hex');
    await becomes(keys, ['0000000000000007', '0020000000000001', '3c623e']);
    await tab.go('/topics/payments?from=oldest');
    await tab.page.reload();
    await becomes(keys, decoded);
    assert.match(tab.address, /key_as=long/);
  });
}

async function filters(tab) {
  await check('a filter selects by field, and names what it cannot test', async () => {
    await tab.fill({ Filter: 'value.total < 0 and key > 9007199254740992' });
    await tab.button('Search').click();
    await becomes(() => tab.column('Messages', 'Value'), [PAYMENTS[1]]);
    await becomes(() => tab.text('.notice'), /cannot test offset 2 of partition 0/);
    await tab.screenshot('filter');
  });

  await check('an invalid filter shows the position, and the form fits a narrow window', async () => {
    await tab.page.setViewportSize({ width: 380, height: 760 });
    await tab.fill({ Filter: 'value.total = 1' });
    await tab.button('Search').click();
    await becomes(() => tab.text('.placeholder p'), /^Invalid filter: at character 13/);
    await tab.screenshot('narrow-filter');
    assert.deepEqual(await tab.overflowing(), []);
  });
}

async function typing(client, run) {
  await run(['topic', 'create', 'counts', '--partitions', '1', '--config', 'retention.ms=-1']);
  const timestamp = Date.parse('2020-07-02T09:00:00.120Z');
  const messages = [1, 2].map((n) => ({
    key: long(BigInt(n)),
    value: `{"n":${n}}`,
    timestamp: timestamp + n,
  }));
  await (await connected(client('shop').producer())).send({ topic: 'counts', messages });
  const tab = await openAs('admin', '/topics/counts', { expectsRefusals: true, timezoneId: 'Europe/Berlin' });
  const keys = () => tab.column('Messages', 'Key');
  const search = (filter) => tab.go(`/topics/counts?filter=${encodeURIComponent(filter)}`);

  await check('small Long keys are hex, and one click reads them as numbers', async () => {
    await becomes(keys, ['0x0000000000000002', '0x0000000000000001']);
    await tab.screenshot('long-keys');
    await tab.button('Read keys as Long').click();
    await becomes(keys, ['2', '1']);
  });

  await check('a timestamp is found as the table shows it', async () => {
    await search('timestamp == "2020-07-02 11:00:00.121"');
    await becomes(() => tab.column('Messages', 'Timestamp'), ['2020-07-02 11:00:00.121']);
  });

  await check('a field that no record has is named', async () => {
    await search('value.n > 0 and value.cuont > 0');
    await becomes(
      () => tab.page.locator('.card .notice').allInnerTexts(),
      ['No record that the filter has tested has the field value.cuont.'],
    );
    await tab.screenshot('absent-field');
  });

  await check('a message is produced as it is shown', async () => {
    await tab.go('/topics/payments?from=oldest&key_as=hex');
    await becomes(() => tab.column('Messages', 'Value'), [...PAYMENTS, 'plain']);
    await tab.button('Produce').click();
    await tab.fill({ 'Key format': 'Long', 'Value format': 'JSON, encoded by a schema' });
    await tab.fill({ Key: '1.5', Value: PAYMENTS[0] });
    await tab.button('Produce').click();
    await becomes(() => tab.text('dialog .notice'), /^Invalid key: expected an integer/);
    await tab.screenshot('produce-long');
    await tab.submit('Produce', { Key: '9007199254740993' });
    await becomes(() => tab.rows('Messages', 'Key', 'Value'), [['0x0020000000000001', PAYMENTS[0]]]);
  });
}

async function restricted(run) {
  await run(['user', 'add', 'fay'], 'fay-secret\n');
  const filtered = `/topics/payments?filter=${encodeURIComponent('value.total > 0')}`;
  const allow = (operation, topic) =>
    run(['acl', 'add', '--allow-principal', 'User:fay', '--operation', operation, '--topic', topic]);
  await allow('describe', 'payments');
  const tab = await openAs('fay', filtered, { expectsRefusals: true });

  await check('a filter reads neither a topic nor a schema without the permission', async () => {
    await becomes(() => tab.text('.placeholder h3'), 'Not authorized');
    await allow('read', 'payments');
    await tab.page.reload();
    await becomes(() => tab.text('.notice'), /some messages were not decoded/);
    await becomes(() => tab.text('.placeholder'), /No messages\s+Some records could not be read/);
    await tab.screenshot('filter-without-schema');
  });

  await check('a search waits under a quota, and continues', async () => {
    await run(['topic', 'create', 'bulky', '--partitions', '1']);
    await run(['produce', 'bulky'], `needle${'x'.repeat(500_000)}\n`);
    await run(['produce', 'bulky'], `${'x'.repeat(500_000)}\n`);
    await allow('read', 'bulky');
    await run(['quota', 'set', '--user', 'fay', 'consumer_byte_rate=1024']);
    await tab.go('/topics/bulky?q=needle');
    await becomes(() => tab.text('.card:has(.search-form)'), /A quota limits reading/);
    await run(['quota', 'set', '--user', 'fay', 'consumer_byte_rate=1000000000']);
    await becomes(() => tab.column('Messages', 'Offset'), ['0']);
    assert.equal(await tab.page.locator('.notice').count(), 0);
  });
}
