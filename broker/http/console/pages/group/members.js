// A group's members and their assignments.

import { numberColumn } from '../../components/cells.js';
import { badge, card } from '../../components/panels.js';
import { empty } from '../../components/states.js';
import { table } from '../../components/table.js';
import { h } from '../../lib/dom.js';
import { UNKNOWN, count } from '../../lib/format.js';
import { name, printable } from '../../lib/text.js';

export function membersCard({ kind, members }) {
  const columns = [
    { label: 'Client', kind: 'wide', cell: client },
    { label: 'Host', kind: 'optional', cell: ({ host }) => name(host.replace(/^\//, '')) },
    kind === 'streams'
      ? { label: 'Active tasks', cell: ({ tasks }) => taskList(tasks.active) }
      : { label: 'Assignment', cell: assignment },
    kind === 'streams' && { label: 'Standby', kind: 'optional', cell: (it) => taskList(it.tasks.standby) },
    // The members of a share group work on the same records.
    kind !== 'share' && numberColumn('Lag', 'lag', count),
  ];
  const rows = members.toSorted((a, b) => a.client_id.localeCompare(b.client_id) || a.id.localeCompare(b.id));
  return card(
    { title: 'Members', detail: count(members.length) },
    members.length > 0
      ? h('div.bounded', table({ label: 'Members', columns, rows, key: ({ id }) => id }))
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

function taskList(tasks) {
  return tasks.length === 0 ? h('span.absent', 'none') : name(tasks.join(', '));
}

function assignment(member) {
  if (member.assignment == null) return UNKNOWN;
  if (member.assignment.length === 0) return h('span.absent', 'none');
  return name(
    member.assignment.map(({ topic, partitions }) => `${topic} ${partitions.join(', ')}`).join('; '),
  );
}
