// The schema registry's pages, and messages that are decoded by their schemas.

import assert from 'node:assert/strict';
import { millstream, startCluster } from '../support/brokers.js';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { createOrders, framed, register, registry } from '../support/registry.js';
import { openAs, secured } from '../support/secured.js';
import { HOSTILE, SHOWN } from './hostile-names.js';

const ORDER = '{"customer":"Ada","quantity":2,"status":"SHIPPED","total":{"cents":42}}';
const CHANGES = '/subject?name=orders-value&view=changes';

export default async function () {
  const tab = await openAs('admin', '/subjects');
  await check('an unused registry has no subjects', () =>
    becomes(() => tab.text('.placeholder h3'), 'No subjects'),
  );
  await createOrders();
  await tab.go('/topics');
  await browsing(tab);
  await messages(tab);
  await unusualSubjects(tab);
  await permissions();
  await disabled();
}

async function lines(tab, tag) {
  return (await tab.page.locator(`.source ${tag}`).allInnerTexts()).map((line) => line.trim());
}

async function browsing(tab) {
  await check('subjects are listed with their latest version, and filtered', async () => {
    await tab.link('Schemas').click();
    await becomes(() => tab.column('Subjects', 'Type'), ['Protobuf', 'JSON Schema', 'Avro', 'Avro', 'Avro']);
    await tab.screenshot('subjects');
    await tab.fill({ 'Filter subjects': 'ERS-v' });
    await becomes(
      () => tab.rows('Subjects', 'Subject', 'Version', 'Schema ID'),
      [['orders-value', '2', '3']],
    );
  });

  await check('a subject shows its level, and what a version changed', async () => {
    await tab.link('orders-value').click();
    await becomes(() => tab.figure('Compatibility'), 'Backward');
    await tab.button('Changes').click();
    await becomes(
      () => lines(tab, 'ins'),
      [
        '{"name": "quantity", "type": "long"},',
        '"type": {"type": "enum", "name": "Status", "symbols": ["PLACED", "SHIPPED", "RETURNED"]}',
        '{"name": "coupon", "type": ["null", "string"], "default": null}',
      ],
    );
    assert.equal((await lines(tab, 'del')).length, 2);
    assert.equal(tab.address, CHANGES);
    await tab.screenshot('schema', { isForDocs: true });
    await tab.fill({ 'Compare with': 'Since version 2' });
    await becomes(() => tab.text('.placeholder h3'), 'No changes');
  });

  await check('references are links in both directions', async () => {
    await tab.link('money').click();
    await tab.link('Schema 2').click();
    await becomes(() => tab.address, '/subject?name=orders-value&version=1');
    await tab.page.goBack();
    await becomes(() => tab.text('h1'), 'money');
  });
}

async function messages(tab) {
  await check('keys and values are decoded, and link to their schema', async () => {
    await tab.go('/topics/orders?from=oldest&open=0:0');
    await becomes(
      async () => (await tab.column('Messages', 'Value')).slice(0, 6),
      [ORDER, '{"items":7}', '{"page":"<b>"}', '0x0000000063ff', '0x000000000206416461ff', 'plain'],
    );
    assert.match(await tab.text('.payload pre'), /\n {2}"status": "SHIPPED"/);
    await tab.screenshot('decoded-message');
    await tab.button('Hex').click();
    await becomes(() => tab.text('.payload pre'), /00 00 00 00 02 06 41/);
    await tab.link('Schema 4').click();
    await becomes(() => tab.text('h1'), 'orders-key');
    await tab.go('/topics/orders?open=0:2');
    await tab.page.locator('.metadata a').click();
    await becomes(() => tab.text('h1'), 'clicks-value');
  });

  await check('a value that cannot be decoded shows why, and a long one loads on request', async () => {
    await tab.go('/topics/orders?open=0:3');
    await becomes(() => tab.text('.payload .notice'), /^Not decoded: .*99 not found/);
    await tab.go('/topics/orders?open=0:4');
    await becomes(() => tab.text('.payload .notice'), /^Not decoded: field quantity/);
    await tab.go('/topics/orders?open=0:6');
    await tab.button('Show more').click();
    await becomes(() => tab.text('.payload pre'), /x end"\n}$/);
  });

  await check('searches and CSV cover the decoded text, and the API decodes only on request', async () => {
    for (const query of ['q=shipped&in=value', 'q=o-1&in=exact_key']) {
      await tab.go(`/topics/orders?${query}`);
      await becomes(() => tab.rows('Messages', 'Key', 'Value'), [['"o-1"', ORDER]]);
    }
    const get = (url) => tab.page.evaluate(async (url) => (await fetch(url)).text(), url);
    assert.match(await get(await tab.link('CSV').getAttribute('href')), /SHIPPED/);
    assert.doesNotMatch(await get('v1/topics/orders/messages'), /decoded_/);
  });
}

async function unusualSubjects(tab) {
  await check('a deleted subject is listed on request, and its schema stays readable', async () => {
    await registry('DELETE', '/subjects/carts-value');
    await tab.go('/subjects?q=carts&deleted=1');
    await becomes(() => tab.column('Subjects', 'Subject'), ['carts-value deleted']);
    await tab.go('/schema?id=5');
    await becomes(() => tab.text('h1 .badge'), 'deleted version');
    await becomes(() => tab.text('.source'), /int32 items = 1;/);
  });

  await check('the changes in a long schema are folded', async () => {
    const values = Array.from({ length: 20_000 }, (_, index) => index);
    await register('long', 'JSON', { enum: values });
    await register('long', 'JSON', { enum: values.toSpliced(15_000, 0, -1) });
    await tab.go('/subject?name=long&view=changes');
    await becomes(() => lines(tab, 'ins'), ['-1,']);
    await tab.button('14,999 unchanged lines').click();
    await becomes(() => tab.text('.range'), '1,000 of 20,005 lines');
  });

  await check('names and schemas stay text, and every page fits a narrow window', async () => {
    await tab.page.setViewportSize({ width: 380, height: 760 });
    // The registry refuses control characters in a subject.
    const hostile = [HOSTILE.split('\x1b')[0], SHOWN.split('\\u{1b}')[0]];
    for (const [subject, shown = subject] of [
      hostile,
      ['a/b?c=d&e#f+%2F'],
      [':.team:x'],
      ['w'.repeat(200)],
    ]) {
      await register(subject, 'JSON', { title: HOSTILE, description: 'w'.repeat(2000) });
      await tab.go(`/subjects?q=${encodeURIComponent(subject)}`);
      await tab.page.locator('td a').filter({ hasText: shown }).click();
      await becomes(() => tab.text('.source'), /<img src=x onerror.*\\u\{202e\}gnp/);
      assert.equal(await tab.page.title(), `${shown} · Schemas · Millstream`);
      assert.deepEqual(await tab.overflowing(), []);
    }
    const pages = { subjects: '/subjects', schema: CHANGES, decoded: '/topics/orders?open=0:2' };
    for (const [name, address] of Object.entries(pages)) {
      await tab.go(address);
      await tab.screenshot(`narrow-${name}`);
      assert.deepEqual(await tab.overflowing(), []);
    }
  });
}

async function permissions() {
  const { run } = await secured();
  await run(['user', 'add', 'erin'], 'erin-secret\n');
  for (const topic of ['orders', '_schemas/orders-key']) {
    await run(['acl', 'add', '--allow-principal', 'User:erin', '--operation', 'read', '--topic', topic]);
  }
  const tab = await openAs('erin', '/subjects', { expectsRefusals: true });

  await check('a user sees only permitted subjects, and decodes only with those', async () => {
    await becomes(() => tab.column('Subjects', 'Subject'), ['orders-key']);
    await tab.link('orders-key').click();
    await becomes(() => tab.text('.source'), '"string"');
    await tab.go(CHANGES);
    await becomes(() => tab.text('.placeholder h3'), 'Not authorized');
    await tab.go('/topics/orders?from=oldest&open=0:0');
    await becomes(() => tab.text('.payload .notice'), /^Not decoded/);
    assert.equal((await tab.column('Messages', 'Key'))[0], '"o-1"');
    await tab.go('/topics/orders?q=shipped');
    await becomes(() => tab.text('.placeholder h3'), 'No messages');
  });
}

async function disabled() {
  const [broker] = await startCluster('no-registry', [{ cores: 1 }]);
  await millstream(['topic', 'create', 'orders', '--partitions', '1', '--bootstrap', broker.address]);
  await millstream(['produce', 'orders', '--bootstrap', broker.address], framed(1, 'raw\n'));
  const tab = await openConsole(broker, '/subjects', { expectsRefusals: true });

  await check('without a registry, the page names the setting and messages are raw', async () => {
    await becomes(() => tab.text('.placeholder p'), /registry is off.*schema_registry=true/);
    await tab.go('/topics/orders?open=0:0');
    await becomes(() => tab.text('.payload pre'), /raw$/);
    assert.equal(await tab.page.locator('.notice, .metadata a').count(), 0);
  });
}
