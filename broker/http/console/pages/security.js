// Users, ACLs and quotas.

import { pageHeader, tabs } from '../components/panels.js';
import { h } from '../lib/dom.js';
import { href } from '../lib/router.js';
import { aclsTab } from './security/acls.js';
import { quotasTab } from './security/quotas.js';
import { usersTab } from './security/users.js';

const TABS = [
  ['users', 'Users', usersTab],
  ['acls', 'ACLs', aclsTab],
  ['quotas', 'Quotas', quotasTab],
];

export function securityPage(tab) {
  const [, , view] = TABS.find(([path]) => path === tab);
  return [
    pageHeader({ title: 'Security' }),
    tabs(
      'Security',
      TABS.map(([path, label]) => [label, href(`/${path}`), path === tab]),
    ),
    h('div', { key: tab }, view()),
  ];
}
