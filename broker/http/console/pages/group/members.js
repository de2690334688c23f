// A group's members and their assignments.

import { numberColumn } from '../../components/cells.js';
import { badge, card } from '../../components/panels.js';
import { empty } from '../../components/states.js';
import { table } from '../../components/table.js';
import { h } from '../../lib/dom.js';
import { UNKNOWN, count } from '../../lib/format.js';
import { name, printable } from '../../lib/text.js';

const COLUMNS = [
  { label: 'Client', kind: 'wide', cell: client },
  { label: 'Host', kind: 'optional', cell: ({ host }) => name(host.replace(/^\//, '')) },
  { label: 'Assignment', cell: assignment },
  numberColumn('Lag', 'lag', count),
];

export function membersCard({ members }) {
  const rows = members.toSorted((a, b) => a.client_id.localeCompare(b.client_id) || a.id.localeCompare(b.id));
  return card(
    { title: 'Members', detail: count(members.length) },
    members.length > 0
      ? h('div.bounded', table({ label: 'Members', columns: COLUMNS, rows, key: ({ id }) => id }))
      : empty('No members', 'No consumer is in this group now.'),
  );
}

function client({ id, client_id, instance_id }) {
  return h(
    'div.labelled',
    { title: printable(`Member ID ${id}`) },
    name(client_id),
    instance_id != null && badge(['static: ', name(instance_id)]),
  );
}

function assignment(member) {
  if (member.assignment == null) return UNKNOWN;
  if (member.assignment.length === 0) return h('span.absent', 'none');
  return name(
    member.assignment.map(({ topic, partitions }) => `${topic} ${partitions.join(', ')}`).join('; '),
  );
}
