// Signing in, what a user without permissions sees, and the management of users, ACLs and quotas.

import assert from 'node:assert/strict';
import { openConsole } from '../support/browser.js';
import { becomes, check } from '../support/check.js';
import { openAs, secured, signIn } from '../support/secured.js';

export default async function () {
  const { broker, run } = await secured();
  await limitedUser(await openConsole(broker, '/topics/public', { expectsRefusals: true }));
  await administrator(await openAs('admin', '/users'), run);
}

async function limitedUser(tab) {
  await check('a wrong password is refused', async () => {
    await signIn(tab, 'bob', 'wrong');
    await becomes(() => tab.text('[role=alert]'), /password|credentials/i);
    await tab.screenshot('sign-in');
  });

  await check('signing in leads to the requested page', async () => {
    await signIn(tab, 'bob');
    await becomes(() => tab.column('Messages', 'Value'), ['for everybody']);
    assert.match(await tab.text('.account'), /^bob/);
    assert.equal((await tab.button('Produce').count()) + (await tab.button('Delete').count()), 0);
  });

  await check('a user sees only what the ACLs allow', async () => {
    await tab.go('/topics');
    await becomes(() => tab.column('Topics', 'Topic'), ['listed', 'public']);
    for (const address of [
      '/topics/private',
      '/topics/listed',
      '/topics/public/settings',
      '/acls',
      '/users',
      '/cores',
    ]) {
      await tab.go(address);
      await becomes(() => tab.text('.placeholder h3'), 'Not authorized');
    }
    await tab.go('/');
    await becomes(() => tab.text('.notice'), /were not checked/);
    await tab.screenshot('unauthorized');
  });

  await check('a session that has ended leads to the form, as does signing out', async () => {
    await tab.page.context().clearCookies();
    await tab.go('/topics');
    await becomes(() => tab.text('.sign-in .notice'), 'Your session has ended.');
    await signIn(tab, 'bob');
    await tab.button('Sign out').click();
    await becomes(() => tab.text('h1'), 'Sign in');
    await tab.page.reload();
    await becomes(() => tab.text('h1'), 'Sign in');
  });
}

async function administrator(tab, run) {
  const deleteRow = async (text) => {
    await tab.page.getByRole('row').filter({ hasText: text }).getByText('Delete').click();
    await tab.submit('Delete');
  };

  await check('add and delete a user', async () => {
    await tab.button('Add user').click();
    await tab.submit('Save', { User: 'carol', Password: 'carol-secret' });
    await becomes(() => tab.column('Users', 'User'), ['admin', 'bob', 'carol']);
    await openAs('carol', '/topics', { expectsRefusals: true });
    await deleteRow('carol');
    await becomes(async () => (await run(['user', 'list'])).includes('carol'), false);
  });

  await check('add and delete an ACL', async () => {
    await tab.go('/acls');
    await tab.button('Add ACL').click();
    await tab.submit('Add', {
      Principal: 'User:dave',
      Type: 'Group',
      Resource: 'etl-',
      Pattern: 'Prefixed',
      Permission: 'Deny',
    });
    await becomes(
      () => tab.rows('ACLs', 'Principal', 'Permission', 'Operation', 'Type', 'Resource'),
      [
        ['User:bob', 'Allow', 'Describe', 'Topic', 'listed'],
        ['User:bob', 'Allow', 'Read', 'Topic', 'public'],
        ['User:dave', 'Deny', 'Read', 'Group', 'etl- prefix'],
      ],
    );
    await tab.screenshot('acls');
    await deleteRow('dave');
    await becomes(async () => (await run(['acl', 'list'])).match(/User:\w+/g), ['User:bob', 'User:bob']);
  });

  await check('set and delete a quota', async () => {
    await tab.go('/quotas?sort=name');
    await tab.button('Set quota').click();
    await tab.submit('Save', { 'Applies to': 'Client ID', Quota: 'consumer_byte_rate', Limit: '2147483648' });
    await becomes(
      () => tab.rows('Quotas', 'Applies to', 'Quota', 'Limit'),
      [
        ['Client ID default', 'consumer_byte_rate', '2 GiB/s'],
        ['User bob', 'producer_byte_rate', '1 MiB/s'],
      ],
    );
    await deleteRow('default');
    await becomes(async () => (await run(['quota', 'list'])).match(/\w+_byte_rate/g), ['producer_byte_rate']);
  });
}
