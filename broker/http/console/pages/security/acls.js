// ACLs.

import { confirmDeletion, openDialog } from '../../components/dialog.js';
import { input, select } from '../../components/fields.js';
import { list } from '../../components/list.js';
import { badge, button } from '../../components/panels.js';
import { actionColumn } from '../../components/table.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { words } from '../../lib/format.js';
import { canWrite } from '../../lib/session.js';
import { name } from '../../lib/text.js';

const OPERATIONS = {
  TOPIC: ['READ', 'WRITE', 'DESCRIBE', 'CREATE', 'DELETE', 'ALTER', 'DESCRIBE_CONFIGS', 'ALTER_CONFIGS'],
  GROUP: ['READ', 'DESCRIBE', 'DELETE', 'DESCRIBE_CONFIGS', 'ALTER_CONFIGS'],
  CLUSTER: [
    'DESCRIBE',
    'CREATE',
    'ALTER',
    'DESCRIBE_CONFIGS',
    'ALTER_CONFIGS',
    'CLUSTER_ACTION',
    'IDEMPOTENT_WRITE',
  ],
  TRANSACTIONAL_ID: ['WRITE', 'DESCRIBE'],
  DELEGATION_TOKEN: ['DESCRIBE'],
  USER: ['CREATE_TOKENS', 'DESCRIBE_TOKENS'],
};
const CLUSTER = { resource_name: 'kafka-cluster', pattern_type: 'LITERAL' };

export function aclsTab() {
  return list({
    label: 'ACLs',
    path: '/acls',
    defaultSort: 'principal',
    everyMs: 15_000,
    actions: canWrite() && button('Add ACL', openAdd, { kind: 'primary', symbol: 'plus' }),
    columns: [
      { label: 'Principal', sort: 'principal', cell: ({ principal }) => name(principal) },
      { label: 'Permission', sort: 'permission_type', cell: permission },
      { label: 'Operation', sort: 'operation', cell: ({ operation }) => words(operation) },
      { label: 'Type', sort: 'resource_type', cell: ({ resource_type }) => words(resource_type) },
      { label: 'Resource', sort: 'resource_name', kind: 'wide', cell: resource },
      {
        label: 'Host',
        sort: 'host',
        cell: ({ host }) => (host === '*' ? h('span.muted', 'Any') : name(host)),
      },
      canWrite() &&
        actionColumn((acl) => button('Delete', () => confirmDelete(acl), { kind: 'small danger' })),
    ],
    key: (acl) => JSON.stringify(acl),
    whenEmpty: ['No ACLs'],
  });
}

function permission({ permission_type }) {
  return badge(words(permission_type), permission_type === 'ALLOW' ? 'good' : 'bad');
}

function resource({ resource_name, pattern_type }) {
  return h('div.labelled', name(resource_name), pattern_type === 'PREFIXED' && badge('prefix'));
}

function openAdd() {
  const choices = (names) => names.map((it) => [it, words(it)]);
  openDialog({
    title: 'Add ACL',
    body: ({ resource_type = 'TOPIC' }) => [
      h(
        'div.field-row',
        input('Principal', 'principal', { required: true, placeholder: 'User:alice' }),
        input('Host', 'host', { required: true, value: '*' }),
      ),
      select('Type', 'resource_type', choices(Object.keys(OPERATIONS))),
      resource_type !== 'CLUSTER' &&
        h(
          'div.field-row',
          input('Resource', 'resource_name', { required: true, placeholder: 'A name, or * for all' }),
          select('Pattern', 'pattern_type', choices(['LITERAL', 'PREFIXED'])),
        ),
      h(
        'div.field-row',
        select('Permission', 'permission_type', choices(['ALLOW', 'DENY'])),
        select('Operation', 'operation', choices([...OPERATIONS[resource_type], 'ALL'])),
      ),
    ],
    action: () => ({ label: 'Add' }),
    submit: async (acl) => {
      await request('POST', '/acls', {
        body: acl.resource_type === 'CLUSTER' ? { ...acl, ...CLUSTER } : acl,
      });
      return 'Added the ACL.';
    },
  });
}

function confirmDelete(acl) {
  const verb = acl.permission_type === 'ALLOW' ? 'allows' : 'denies';
  const target = words(acl.resource_type).toLowerCase() + (acl.pattern_type === 'PREFIXED' ? ' prefix' : '');
  confirmDeletion({
    title: 'Delete ACL',
    consequence: [
      `This ACL ${verb} `,
      h('strong', name(acl.principal)),
      ` the operation ${words(acl.operation)} on the ${target} `,
      h('strong', name(acl.resource_name)),
      '.',
    ],
    submit: async () => {
      await request('DELETE', '/acls', { query: acl });
      return 'Deleted the ACL.';
    },
  });
}
