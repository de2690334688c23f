// Whatever a client calls itself, its group or its records stays text.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { becomes, check } from '../support/check.js';
import { openAs, secured } from '../support/secured.js';
import { connected } from '../support/shop.js';

const MARKUP = '<img src=x onerror=alert(1)>"\'</td>';
export const HOSTILE = `${MARKUP}\u202egnp\x1b[2J`;
export const SHOWN = `${MARKUP}\\u{202e}gnp\\u{1b}[2J`;
// Each group ID, and how it is shown.
const GROUPS = [
  [HOSTILE, SHOWN],
  ['..', '..'],
  ['a/b?c=d&e#f+%2F', 'a/b?c=d&e#f+%2F'],
  ['two\nlines', 'two\\nlines'],
  ['__proto__', '__proto__'],
  ['w'.repeat(2000), 'w'.repeat(2000)],
];

export default async function () {
  const { client, run } = await secured();
  await run(['topic', 'create', 'hostile']);
  const producer = await connected(client(HOSTILE).producer());
  const message = {
    key: HOSTILE,
    value: `{"a":"<script>alert(1)</script>\u202e"}`,
    headers: { [HOSTILE]: HOSTILE },
  };
  const send = () => producer.send({ topic: 'hostile', messages: [message] });
  await send();
  for (const [groupId] of GROUPS) {
    await run(['group', 'reset-offsets', groupId, '-t', 'hostile', '--to', '0', '--execute']);
  }
  const tab = await openAs('admin', '/topics/hostile?open=0:0');

  await check('a record’s key, value and headers stay text', async () => {
    await becomes(() => tab.column('Messages', 'Key'), [SHOWN]);
    assert.equal(await tab.text('.payload pre'), '{\n  "a": "<script>alert(1)</script>\\u{202e}"\n}');
    assert.deepEqual(await tab.page.locator('.headers > *').allInnerTexts(), [SHOWN, SHOWN]);
    await tab.screenshot('hostile-message');
  });

  await check('each group’s link leads to that group, also in a narrow window', async () => {
    await tab.page.setViewportSize({ width: 380, height: 760 });
    for (const [, shown] of GROUPS) {
      await tab.go('/groups');
      await tab.page.locator('td a').filter({ hasText: shown }).click();
      await becomes(() => tab.figure('Lag'), '1');
      assert.equal(await tab.text('h1 .name'), shown);
      assert.equal(await tab.page.title(), `${shown} · Groups · Millstream`);
      assert.deepEqual(await tab.overflowing(), []);
    }
    await tab.page.setViewportSize({ width: 1440, height: 900 });
    await tab.go('/groups');
    await tab.screenshot('hostile-groups');
  });

  await check('a client ID stays text', async () => {
    let isSending = true;
    const sending = (async () => {
      while (isSending) await Promise.all([send(), sleep(20)]);
    })();
    await tab.go('/cores');
    await becomes(() => tab.text('.summary strong > .name'), SHOWN).finally(() => (isSending = false));
    await tab.screenshot('hostile-cores');
    await sending;
  });

  await check('a transactional ID, a user and a filter stay text', async () => {
    await (await connected(client('job').producer({ transactionalId: HOSTILE }))).transaction();
    await tab.go('/transactions');
    await becomes(() => tab.column('Transactions', 'Transactional ID'), [SHOWN]);
    await run(['user', 'add', MARKUP], 'secret\n');
    await tab.go('/users?q=img');
    await becomes(() => tab.column('Users', 'User'), [MARKUP]);
    await tab.go(`/topics?q=${encodeURIComponent(HOSTILE)}`);
    await becomes(() => tab.text('.placeholder .name'), SHOWN);
  });
}
