// The sizes, backlog and last error of a tiered topic's partitions.

import { numberColumn } from '../../components/cells.js';
import { list } from '../../components/list.js';
import { badge } from '../../components/panels.js';
import { topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { UNKNOWN, bytes, count, timestamp } from '../../lib/format.js';
import { inline } from '../../lib/text.js';

export function tieringTab(topic) {
  const size = (label, field, hint, kind) =>
    numberColumn(label, field, bytes, { isSortable: true, hint, kind });
  return list({
    label: 'Tiered partitions',
    path: topicPath(topic.name, '/tiering'),
    defaultSort: 'partition',
    hasFilter: false,
    controls: h('span.muted', 'Records before the local start are read from the object store.'),
    columns: [
      { label: 'Partition', sort: 'partition', cell: ({ partition }) => partition },
      numberColumn('Local start', 'local_start_offset', count, { kind: 'optional' }),
      numberColumn('Last tiered', 'last_tiered_offset', count, { kind: 'optional' }),
      size('Local', 'local_bytes', 'Of the leader’s replica', 'optional'),
      size('Remote', 'remote_bytes', 'In the object store', 'optional'),
      size('Backlog', 'copy_backlog_bytes', 'Sealed segments that are not copied yet'),
      { label: 'State', cell: state },
      { label: 'Last error', sort: 'last_error_ms', cell: lastError },
    ],
    key: ({ partition }) => partition,
    whenEmpty: ['Not tiered', 'Set remote.storage.enable to copy this topic’s segments to the object store.'],
  });
}

export function tieringBadge({ failing_tiered_partitions: failing }) {
  if (failing == null) return null;
  return failing > 0 ? badge('tiering fails', 'bad') : badge('tiered', 'info');
}

function state({ is_failing }) {
  if (is_failing == null) return UNKNOWN;
  return is_failing ? badge('failing', 'bad') : badge('ok');
}

function lastError({ last_error, last_error_ms }) {
  if (last_error == null) return UNKNOWN;
  return h('div.last-error', h('div.muted', timestamp(last_error_ms)), inline(last_error));
}
