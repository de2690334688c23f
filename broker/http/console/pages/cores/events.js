// The longest recent stalls, pauses and writes, whether or not they delayed a request.

import { numberColumn } from '../../components/cells.js';
import { warnings } from '../../components/list.js';
import { card } from '../../components/panels.js';
import { empty, loaded } from '../../components/states.js';
import { table } from '../../components/table.js';
import { capitalized, clock, microseconds } from '../../lib/format.js';
import { poll } from '../../lib/poll.js';
import { printable } from '../../lib/text.js';

const TITLE = 'Longest events';

export function eventsCard(core) {
  const query = { limit: 10, broker: core?.broker, core: core?.core };
  const state = poll('/core-events', query, { everyMs: 5000 });
  return card({ title: TITLE, detail: 'The last ten minutes' }, loaded(state, content));
}

function content({ events: rows, warnings: missing }) {
  const columns = [
    { label: 'Time', kind: 'optional', cell: (row) => clock(row.timestamp_ms) },
    numberColumn('Duration', 'duration_us', microseconds),
    { label: 'Event', kind: 'wide cause', cell: (row) => capitalized(printable(row.description)) },
    { label: 'Broker · core', kind: 'number optional', cell: ({ broker, core }) => `${broker} · ${core}` },
  ];
  return [
    warnings(missing),
    rows.length > 0
      ? table({ label: TITLE, columns, rows, key: (row) => String(rows.indexOf(row)) })
      : empty('No event', 'Stalls, pauses and writes appear here if they take more than 0.5 ms.'),
  ];
}
