// A topic's partitions, their replicas and their cores.

import { loadMeter, numberColumn, placementBadge } from '../../components/cells.js';
import { list } from '../../components/list.js';
import { moveButton } from '../../components/move-dialog.js';
import { badge, button } from '../../components/panels.js';
import { actionColumn } from '../../components/table.js';
import { topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { UNKNOWN, byteRate, bytes, count } from '../../lib/format.js';
import { href, topicHref } from '../../lib/router.js';
import { canWrite } from '../../lib/session.js';
import { openAddPartitions } from './dialogs.js';

export function partitionsTab(topic) {
  const messages = ({ partition }) =>
    h('a', { href: topicHref(topic.name, '', { partitions: partition }) }, partition);
  const move = (row) => row.core != null && moveButton({ ...row, topic: topic.name, broker: row.leader });
  return list({
    label: 'Partitions',
    path: topicPath(topic.name, '/partitions'),
    defaultSort: 'partition',
    hasFilter: false,
    controls: h('span.muted', 'A partition’s number opens its messages.'),
    actions:
      topic.allows('alter') &&
      !topic.is_internal &&
      button('Add partitions', () => openAddPartitions(topic), { symbol: 'plus' }),
    columns: [
      { label: 'Partition', sort: 'partition', cell: messages },
      { label: 'Leader', sort: 'leader', cell: ({ leader }) => leader ?? badge('offline', 'bad') },
      { label: 'Replicas', cell: (row) => row.replicas.map((broker) => replica(row, broker)) },
      { label: 'Core', sort: 'core', cell: core },
      { label: 'Load', sort: 'load', kind: 'number optional', cell: ({ load }) => loadMeter(load) },
      numberColumn('Start offset', 'start_offset', count, { kind: 'optional' }),
      numberColumn('End offset', 'end_offset', count, { kind: 'optional' }),
      numberColumn('Size', 'size_bytes', bytes, { kind: 'optional', hint: 'Of the leader’s replica' }),
      numberColumn('In', 'bytes_in_rate', byteRate, { isSortable: true, kind: 'optional' }),
      numberColumn('Out', 'bytes_out_rate', byteRate, { isSortable: true, kind: 'optional' }),
      canWrite() && actionColumn(move),
    ],
    key: ({ partition }) => partition,
    whenEmpty: ['No partitions'],
  });
}

function replica({ isr, offline_replicas, adding_replicas }, broker) {
  if (isr.includes(broker)) return badge(broker);
  if (offline_replicas.includes(broker)) return badge(`${broker} offline`, 'bad');
  return adding_replicas.includes(broker)
    ? badge(`${broker} adding`, 'info')
    : badge(`${broker} not in sync`, 'warning');
}

function core(row) {
  if (row.core == null) return UNKNOWN;
  const link = h('a', { href: href('/cores', { core: `${row.leader}.${row.core}` }) }, row.core);
  return h('div.labelled', link, placementBadge(row.placement));
}
