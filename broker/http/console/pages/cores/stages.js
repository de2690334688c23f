// Where the time of a Produce request goes, on each core.

import { seriesColor } from '../../components/chart.js';
import { numberColumn } from '../../components/cells.js';
import { card } from '../../components/panels.js';
import { empty } from '../../components/states.js';
import { table } from '../../components/table.js';
import { h } from '../../lib/dom.js';
import { microseconds } from '../../lib/format.js';

const TITLE = 'Where a write’s time goes';
// Replication has the same color as in the tiles.
const COLORS = [0, 1, 3, 2];
const STAGES = [
  ['queue_us', 'Queue', 'Waiting for the core'],
  ['hop_us', 'Hop', 'Crossing to the core that owns the partition'],
  ['fsync_us', 'Fsync', 'Waiting until the records are durable'],
  ['replication_us', 'Replication', 'Waiting for the in-sync replicas'],
];

export function stagesCard(cores) {
  const rows = cores.filter((core) => total(core) > 0 || core.produce_p99_us != null);
  const longest = Math.max(1, ...rows.map(total));
  const columns = [
    { label: 'Core', cell: (core) => core.shortLabel },
    { label: h('span.unseen', 'Stages'), kind: 'stages optional', cell: (core) => bar(core, longest) },
    ...STAGES.map(([field, label, hint], index) =>
      numberColumn([h('i.dot', { '--color': seriesColor(COLORS[index]) }), label], field, microseconds, {
        hint,
      }),
    ),
  ];
  return card(
    { title: TITLE, detail: 'The mean of an append in each stage' },
    rows.length > 0
      ? [table({ label: TITLE, columns, rows, key: ({ id }) => id }), latency(rows)]
      : empty('No writes', 'The stages are measured while producers write.'),
  );
}

function total(core) {
  return STAGES.reduce((sum, [field]) => sum + core[field], 0);
}

function bar(core, longest) {
  return h(
    'span.track',
    STAGES.map(([field], index) =>
      h('i', { '--fill': core[field] / longest, '--color': seriesColor(COLORS[index]) }),
    ),
  );
}

function latency(cores) {
  const [slowest] = cores.toSorted((a, b) => b.produce_p99_us - a.produce_p99_us);
  return (
    slowest.produce_p99_us != null &&
    h(
      'div.card-footer',
      h(
        'span',
        cores.length > 1 ? `Slowest Produce requests: ${slowest.label.toLowerCase()}` : 'Produce requests',
      ),
      h('span', `p50 ${microseconds(slowest.produce_p50_us)} · p99 ${microseconds(slowest.produce_p99_us)}`),
    )
  );
}
