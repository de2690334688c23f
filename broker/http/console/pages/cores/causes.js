// The busiest partitions and clients of some cores.

import {
  loadTone,
  numberColumn,
  partitionLink,
  partitionName,
  placementBadge,
} from '../../components/cells.js';
import { moveButton } from '../../components/move-dialog.js';
import { badge, card, meter } from '../../components/panels.js';
import { empty } from '../../components/states.js';
import { actionColumn, table } from '../../components/table.js';
import { h } from '../../lib/dom.js';
import { byteRate, percent, plural, rate } from '../../lib/format.js';
import { retain } from '../../lib/render.js';
import { canWrite } from '../../lib/session.js';
import { name, printable } from '../../lib/text.js';
import { busiestFirst, causes } from './model.js';

const ROWS_OF_ALL_CORES = 6;
const UNRANKED = { load: null, bytes_in_rate: null, bytes_out_rate: null };

export function partitionsCard(cores, scope) {
  const key = (row) => `${row.broker} ${partitionName(row)}`;
  const rows = steady('Hottest partitions', busiest(cores, 'partitions'), key);
  const columns = [
    { label: 'Partition', kind: 'wide', cell: partitionCell },
    coreColumn(rows),
    loadColumn(rows),
    numberColumn('In', 'bytes_in_rate', byteRate, { kind: 'optional' }),
    canWrite()
      ? actionColumn(moveButton)
      : numberColumn('Out', 'bytes_out_rate', byteRate, { kind: 'optional' }),
  ];
  return card(
    { title: 'Hottest partitions', detail: scope },
    rows.length > 0
      ? table({ label: 'Hottest partitions', columns, rows, key })
      : empty('No active partition', 'Partitions appear here as soon as clients write or read them.'),
  );
}

export function clientsCard(cores, scope) {
  const rows = busiest(cores, 'clients');
  const columns = [
    { label: 'Client', kind: 'wide client', cell: clientCell },
    coreColumn(rows),
    loadColumn(rows),
    numberColumn('Requests', 'request_rate', rate, { kind: 'optional' }),
  ];
  const key = (row) => JSON.stringify([row.coreId, row.client_id, row.principal, row.host]);
  return card(
    { title: 'Busiest clients', detail: scope },
    rows.length > 0
      ? table({ label: 'Busiest clients', columns, rows, key })
      : empty('No active client', 'Clients appear here as soon as they send requests.'),
  );
}

function busiest(cores, field) {
  return cores.length === 1
    ? busiestFirst(cores[0][field])
    : causes(cores, field).slice(0, ROWS_OF_ALL_CORES);
}

// While the user points at the table, its rows stay in place, so that a click hits the intended one.
function steady(label, rows, key) {
  const shown = retain(label, () => ({ rows }));
  const isInUse = document.querySelector(`table[aria-label="${label}"]:is(:hover, :has(:focus-visible))`);
  const current = new Map(rows.map((row) => [key(row), row]));
  shown.rows = isInUse ? shown.rows.map((row) => current.get(key(row)) ?? { ...row, ...UNRANKED }) : rows;
  return shown.rows;
}

function coreColumn(rows) {
  if (!rows[0]?.isCluster) return { label: 'Core', kind: 'number', cell: ({ core }) => core };
  return { label: 'Broker · core', kind: 'number', cell: ({ broker, core }) => `${broker} · ${core}` };
}

// The bars compare the rows with each other.
function loadColumn(rows) {
  const largest = Math.max(...rows.map(({ load }) => load));
  const cell = ({ load }) => meter(load / largest, percent(load), loadTone(load));
  return { label: 'Load', kind: 'number', hint: 'The estimated share of one core', cell };
}

function partitionCell(row) {
  return h(
    'div.labelled',
    partitionLink(row),
    placementBadge(row.placement),
    !row.is_leader && badge('follower'),
  );
}

function clientCell({ client_id, principal, host, connections }) {
  const origin = principal === 'User:ANONYMOUS' ? host : `${principal.replace(/^User:/, '')}@${host}`;
  const title = printable(`${principal} on ${host}, ${plural(connections, 'connection')}`);
  return h('div.labelled', name(client_id), h('small.muted.origin', { title }, printable(origin)));
}
