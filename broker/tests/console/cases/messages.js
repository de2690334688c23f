// The message browser.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { openConsole } from '../support/browser.js';
import { becomes, check, eventually } from '../support/check.js';
import { BIG_NUMBERS, INVOICES, LARGE_VALUE, connected, shop } from '../support/shop.js';

const invoices = (...numbers) => numbers.map((number) => `invoice-${number}`);
const range = (first, length, step = 1) => Array.from({ length }, (_, index) => first + index * step);

export default async function () {
  const { brokers, client } = await shop();
  const tab = await openConsole(brokers[0], '/topics/invoices');
  await positions(tab);
  await searches(tab);
  await values(tab);
  await tail(tab, await connected(client('dispatcher').producer()));
}

function keys(tab) {
  return () => tab.column('Messages', 'Key');
}

async function positions(tab) {
  await check('messages start with the newest, and older ones load on request', async () => {
    await becomes(keys(tab), invoices(...range(119, 50, -1)));
    await tab.button('Load more').click();
    await becomes(keys(tab), invoices(...range(119, 100, -1)));
  });

  await check('messages start at an offset of a partition', async () => {
    await tab.fill({ Start: 'Offset', Offset: '37', Partitions: '1' });
    await tab.button('Search').click();
    await becomes(
      () => tab.rows('Messages', 'Offset', 'Key'),
      [
        ['37', 'invoice-112'],
        ['38', 'invoice-115'],
        ['39', 'invoice-118'],
      ],
    );
    assert.equal(tab.address, '/topics/invoices?from=offset&offset=37&partitions=1');
  });

  await check('messages start at a time', async () => {
    const time = new Date(INVOICES.endMs - 2000).toISOString();
    await tab.go('/topics/invoices?from=time&time=0');
    await tab.fill({ 'Time (UTC)': time.slice(0, 19).replace(/:00$/, '') });
    await tab.button('Search').click();
    await becomes(keys(tab), invoices(117, 118, 119));
    assert.equal((await tab.column('Messages', 'Timestamp'))[0], time.replace('T', ' ').slice(0, -1));
  });

  await check('records of an open transaction are shown only on request', async () => {
    await tab.go('/topics/settlements');
    await becomes(() => tab.text('.placeholder h3'), 'No messages');
    await becomes(() => tab.text('.scan-status'), /hides 1 offset/);
    await tab.page.getByLabel('Include open and aborted transactions').check();
    await becomes(() => tab.column('Messages', 'Value'), ['not committed']);
  });
}

async function searches(tab) {
  for (const [scope, text, expected] of [
    ['Value', 'overdue', invoices(107, 57, 7)],
    ['Headers', 'antarctica', invoices(100)],
    ['Key', 'invoice-11', invoices(...range(119, 10, -1), 11)],
    ['Exact key', 'invoice-11', invoices(11)],
  ]) {
    await check(`search by ${scope.toLowerCase()}`, async () => {
      await tab.go('/topics/invoices');
      await becomes(() => tab.text('.range'), '50 messages');
      await tab.fill({ Search: text, In: scope });
      await becomes(keys(tab), expected);
      await becomes(() => tab.text('.scan-status'), /100%\s+Searched 120 of 120 offsets/);
    });
  }

  await check('the listed messages are exported as CSV', async () => {
    await tab.go('/topics/invoices?q=overdue');
    await becomes(keys(tab), invoices(107, 57, 7));
    const [file] = await Promise.all([tab.page.waitForEvent('download'), tab.link('CSV').click()]);
    const csv = fs.readFileSync(await file.path(), 'utf8');
    assert.match(csv, /^\ufeffpartition,/, 'one byte order mark, for Excel');
    assert.deepEqual(csv.match(/invoice-\d+/g), invoices(107, 57, 7));
  });

  await check('a search shows its progress, and can be cancelled and continued', async () => {
    // Each call covers one record, and the third is held, so that the search cannot finish first.
    let calls = 0;
    await tab.page.route(/\/messages\?.*q=paid/, (route) =>
      ++calls === 3
        ? null
        : route.continue({
            url: route
              .request()
              .url()
              .replace(/limit=\d+/, 'limit=1'),
          }),
    );
    await tab.go('/topics/invoices?from=oldest&q=paid');
    await becomes(() => calls, 3);
    await becomes(() => tab.text('.scan-status'), /Searched 2 of 120 offsets/);
    await tab.button('Cancel').click();
    await becomes(() => tab.text('.scan-status'), /Cancelled after 2 of 120 offsets/);
    await sleep(500);
    assert.equal(calls, 3);
    await tab.page.unrouteAll({ behavior: 'ignoreErrors' });
    await tab.button('Continue').click();
    await becomes(keys(tab), invoices(...range(0, 53).filter((number) => number !== 7)));
  });
}

async function values(tab) {
  const shown = () => tab.text('.payload pre');

  await check('JSON keeps its big numbers, its order and its spelling', async () => {
    await tab.go('/topics/attachments?open=0:0');
    await becomes(shown, '{\n  "id": 9007199254740993,\n  "2": 1.10,\n  "1": [],\n  "note": "a, b: {c}"\n}');
    await tab.button('Text').click();
    await becomes(shown, BIG_NUMBERS);
  });

  await check('binary values are hex, and a tombstone is named', async () => {
    await tab.go('/topics/attachments?open=0:1');
    await becomes(shown, /^00000000 {2}ff 00 41 42 +\.\.AB$/);
    assert.deepEqual(await tab.row('Messages', '3', 'Offset', 'Value'), ['tombstone']);
  });

  await check('a large value is searched whole, shown truncated, and downloaded whole', async () => {
    await tab.go('/topics/attachments?q=needle');
    await tab.button('Message 0:2').click();
    await becomes(shown, LARGE_VALUE.slice(0, 4096));
    await becomes(() => tab.text('.truncated'), /The value has 19.5 KiB/);
    const [file] = await Promise.all([tab.page.waitForEvent('download'), tab.link('Download').click()]);
    assert.equal(fs.readFileSync(await file.path(), 'utf8'), LARGE_VALUE);
    await tab.button('Show more').click();
    await becomes(shown, LARGE_VALUE);
  });
}

async function tail(tab, producer) {
  const send = (value) => producer.send({ topic: 'shipments', messages: [{ value }] });
  const shown = () => tab.column('Messages', 'Value');

  await check('the live tail shows each new message once, newest first', async () => {
    await send('first');
    await tab.go('/topics/shipments');
    await becomes(shown, ['first']);
    await tab.button('Live tail').click();
    await send('second');
    await becomes(shown, ['second', 'first']);
    await tab.page.getByText('first', { exact: true }).selectText();
    await send('third');
    await becomes(shown, ['third', 'second', 'first']);
    assert.equal(await tab.page.evaluate(() => getSelection().toString()), 'first');
  });

  await check('the live tail skips what it cannot keep up with', async () => {
    const messages = range(0, 1000).map((number) => ({ value: `m${number}`, partition: 0 }));
    await producer.send({ topic: 'shipments', messages });
    await becomes(async () => (await shown())[0], 'm999');
    await becomes(() => tab.text('.scan-status'), /900 skipped/);
    await tab.go('/topics/clickstream?tail=1');
    await becomes(() => tab.text('.scan-status'), /skipped to keep up/);
    await eventually(async () => assert.ok((await shown()).length <= 200));
  });
}
