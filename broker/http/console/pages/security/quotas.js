// The quotas of users, client IDs and IP addresses.

import { confirmDeletion, openDialog } from '../../components/dialog.js';
import { input, select } from '../../components/fields.js';
import { list } from '../../components/list.js';
import { badge, button } from '../../components/panels.js';
import { actionColumn } from '../../components/table.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { byteRate, rate } from '../../lib/format.js';
import { canWrite } from '../../lib/session.js';
import { name } from '../../lib/text.js';

const ENTITY_PARTS = { user: 'User', client_id: 'Client ID', ip: 'IP address' };
const ENTITIES = [...Object.entries(ENTITY_PARTS), ['user,client_id', 'User and client ID']];
const IP_QUOTA = 'connection_creation_rate';
// Each quota's unit, and the format of its value.
const QUOTAS = {
  producer_byte_rate: ['Bytes per second', byteRate],
  consumer_byte_rate: ['Bytes per second', byteRate],
  request_percentage: ['Percent of one thread', (value) => `${value}%`],
  controller_mutation_rate: ['Partitions created or deleted per second', rate],
  [IP_QUOTA]: ['Connections per second', rate],
};

export function quotasTab() {
  const limit = ({ name, value }) => h('span', { title: value }, QUOTAS[name]?.[1](value) ?? value);
  return list({
    label: 'Quotas',
    path: '/quotas',
    everyMs: 15_000,
    actions: canWrite() && button('Set quota', openSet, { kind: 'primary', symbol: 'plus' }),
    columns: [
      { label: 'Applies to', kind: 'wide', cell: entity },
      { label: 'Quota', sort: 'name', cell: (quota) => h('code', quota.name) },
      { label: 'Limit', sort: 'value', kind: 'number', hint: 'On each broker', cell: limit },
      canWrite() &&
        actionColumn((quota) => button('Delete', () => confirmDelete(quota), { kind: 'small danger' })),
    ],
    key: ({ value, ...key }) => JSON.stringify(key),
    whenEmpty: ['No quotas', 'Clients are not throttled.'],
  });
}

function entity(quota) {
  return h(
    'span.labelled',
    Object.entries(ENTITY_PARTS).map(
      ([part, label]) =>
        quota[part] != null && [
          badge(label),
          quota[part] === '' ? h('span.absent', 'default') : name(quota[part]),
        ],
    ),
  );
}

function openSet() {
  const body = ({ entity = 'user', name: chosen }) => {
    const names = Object.keys(QUOTAS).filter((it) => (it === IP_QUOTA) === (entity === 'ip'));
    const [unit] = QUOTAS[names.includes(chosen) ? chosen : names[0]];
    return [
      select('Applies to', 'entity', ENTITIES),
      h(
        'div.field-row',
        entity
          .split(',')
          .map((part) => input(ENTITY_PARTS[part], part, { placeholder: 'Empty for the default' })),
      ),
      select(
        'Quota',
        'name',
        names.map((it) => [it, it]),
      ),
      input('Limit', 'value', { required: true, hint: `${unit}, on each broker` }),
    ];
  };
  openDialog({
    title: 'Set quota',
    body,
    action: () => ({ label: 'Save' }),
    submit: async ({ entity, ...quota }) => {
      await request('POST', '/quotas', { body: quota });
      return `Set ${quota.name}.`;
    },
  });
}

function confirmDelete({ value, ...key }) {
  confirmDeletion({
    title: 'Delete quota',
    consequence: ['This removes ', h('code', key.name), ' from:', entity(key)],
    submit: async () => {
      await request('DELETE', '/quotas', { query: key });
      return 'Deleted the quota.';
    },
  });
}
