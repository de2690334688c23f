// The users that have SCRAM credentials.

import { confirmDeletion, openDialog } from '../../components/dialog.js';
import { input } from '../../components/fields.js';
import { list } from '../../components/list.js';
import { badge, button } from '../../components/panels.js';
import { actionColumn } from '../../components/table.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { href } from '../../lib/router.js';
import { canWrite } from '../../lib/session.js';
import { name, printable } from '../../lib/text.js';

export function usersTab() {
  const actions = ({ name: user }) => [
    button('Password', () => openPassword(user), {
      kind: 'small',
      'aria-label': `Password of ${printable(user)}`,
    }),
    button('Delete', () => confirmDelete(user), {
      kind: 'small danger',
      'aria-label': `Delete ${printable(user)}`,
    }),
  ];
  return list({
    label: 'Users',
    path: '/users',
    defaultSort: 'name',
    everyMs: 15_000,
    actions: canWrite() && button('Add user', () => openPassword(), { kind: 'primary', symbol: 'plus' }),
    columns: [
      { label: 'User', sort: 'name', kind: 'wide', cell: (user) => name(user.name) },
      { label: 'Mechanisms', kind: 'optional', cell: ({ mechanisms }) => mechanisms.map((it) => badge(it)) },
      {
        label: 'Permissions',
        cell: (user) => h('a', { href: href('/acls', { q: `User:${user.name}` }) }, 'ACLs'),
      },
      canWrite() && actionColumn(actions),
    ],
    key: (user) => user.name,
    whenEmpty: ['No users', 'Only users with SCRAM credentials are listed here.'],
  });
}

function openPassword(existing) {
  openDialog({
    title: existing == null ? 'Add user' : 'Change password',
    body: () => [
      existing == null
        ? input('User', 'user', { required: true, hint: 'If this user exists, its password is replaced.' })
        : h('p', 'For ', h('strong', name(existing))),
      input('Password', 'password', { type: 'password', autocomplete: 'new-password', required: true }),
    ],
    action: () => ({ label: 'Save' }),
    submit: async ({ user = existing, password }) => {
      await request('POST', '/users', { body: { name: user, password } });
      return ['Set the password of ', name(user), '.'];
    },
  });
}

function confirmDelete(user) {
  confirmDeletion({
    title: 'Delete user',
    consequence: [h('strong', name(user)), ' can then no longer authenticate. Its ACLs and quotas remain.'],
    submit: async () => {
      await request('DELETE', '/users', { query: { name: user } });
      return ['Deleted user ', name(user), '.'];
    },
  });
}
