// The slowest recent requests, each with its cause and, on demand, its stages.

import { numberColumn, partitionLink } from '../../components/cells.js';
import { warnings } from '../../components/list.js';
import { card } from '../../components/panels.js';
import { empty, loaded } from '../../components/states.js';
import { table } from '../../components/table.js';
import { h } from '../../lib/dom.js';
import { capitalized, clock, microseconds } from '../../lib/format.js';
import { poll } from '../../lib/poll.js';
import { currentQuery, hrefWith } from '../../lib/router.js';
import { name, printable } from '../../lib/text.js';

const TITLE = 'Slowest requests';
const APIS = [null, 'Produce', 'Fetch'];

export function slowRequestsCard(core) {
  const api = APIS.find((it) => it === currentQuery().api) ?? null;
  const query = { limit: 10, api, broker: core?.broker, core: core?.core };
  const choice = (it) =>
    h(it === api ? 'strong' : 'a', it === api ? {} : { href: hrefWith({ api: it }) }, it ?? 'All');
  const detail = ['The last ten minutes', APIS.map((it) => [' · ', choice(it)])];
  return card({ title: TITLE, detail }, loaded(poll('/slow-requests', query, { everyMs: 2000 }), content));
}

function content({ requests, warnings: missing }) {
  const rows = requests.map((row) => ({
    ...row,
    id: [row.broker, row.core, row.timestamp_ms, row.duration_us].join('-'),
  }));
  const isOpen = ({ id }) => id === currentQuery().request;
  const cause = (row) =>
    h(
      'a',
      { href: hrefWith({ request: isOpen(row) ? null : row.id }), 'aria-expanded': isOpen(row) },
      capitalized(printable(row.cause)),
    );
  const columns = [
    { label: 'Time', kind: 'optional', cell: (row) => clock(row.timestamp_ms) },
    numberColumn('Duration', 'duration_us', microseconds),
    { label: 'API', cell: (row) => row.api },
    { label: 'Cause', kind: 'wide cause', cell: cause },
    { label: 'Partition', kind: 'optional', cell: (row) => row.topic != null && partitionLink(row) },
    { label: 'Broker · core', kind: 'number optional', cell: ({ broker, core }) => `${broker} · ${core}` },
  ];
  const key = (row) => `${row.id} ${rows.filter(({ id }) => id === row.id).indexOf(row)}`;
  return [
    warnings(missing),
    rows.length > 0
      ? table({ label: TITLE, columns, rows, key, below: (row) => isOpen(row) && details(row) })
      : empty('No slow request', 'Requests appear here if they take more than 0.5 ms.'),
  ];
}

function details({ client_id, principal, host, stages, followers, events }) {
  const stage = ({ name, duration_us }) => `${name.replace('_', ' ')} ${microseconds(duration_us)}`;
  const follower = ({ broker, has_records, duration_us }) =>
    `broker ${broker} ${duration_us != null ? microseconds(duration_us) : has_records ? 'earlier' : 'never'}`;
  const line = (label, items) =>
    items.length > 0 && h('p', h('strong', `${label}: `), printable(items.join(' · ')));
  return h(
    'div.request-details',
    h('p', h('strong', 'Client: '), name(client_id), printable(` as ${principal} on ${host}`)),
    line('Stages', stages.map(stage)),
    line('Followers', followers.map(follower)),
    line(
      'Meanwhile',
      events.map(({ description }) => description),
    ),
  );
}
