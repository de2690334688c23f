// Throughput, latency and load over the last hour.

import { chart } from '../../components/chart.js';
import { warnings } from '../../components/list.js';
import { card, segments } from '../../components/panels.js';
import { empty, loaded } from '../../components/states.js';
import { h } from '../../lib/dom.js';
import { byteRate, microseconds, percent } from '../../lib/format.js';
import { currentQuery, setQuery } from '../../lib/router.js';

const RANGES = [
  ['5', '5 min'],
  ['15', '15 min'],
  ['60', '1 h'],
];
const CHARTS = [
  {
    label: 'Throughput',
    fields: { bytes_in_rate: 'Produced', bytes_out_rate: 'Consumed' },
    format: byteRate,
    floor: 1024,
    isBinary: true,
  },
  {
    label: 'Produce latency',
    fields: { produce_p50_us: 'p50', produce_p99_us: 'p99' },
    format: microseconds,
    floor: 100,
  },
  { label: 'Busiest core', fields: { max_load: 'Load' }, format: percent, floor: 0.05 },
];

/** `state` is a poll of the history. */
export function traffic(state) {
  if (!state.data) return card({ title: 'Traffic' }, loaded(state));
  const { minutes = '60' } = currentQuery();
  const samples = withGaps(state.data, Number(minutes) * 60_000);
  const times = samples.map((sample) => sample.timestamp_ms);
  const draw = ({ fields, ...spec }) => {
    const series = Object.entries(fields).map(([field, label]) => ({
      label,
      values: samples.map((sample) => sample[field] ?? null),
    }));
    return h('div', h('h3.muted', spec.label), chart({ ...spec, times, series, spanMs: 60_000 }));
  };
  const actions = segments('Time range', RANGES, minutes, (minutes) => setQuery({ minutes }));
  return card(
    { title: 'Traffic', actions },
    loaded(state, (history) => [
      warnings(history.warnings),
      samples.length > 0
        ? h('div.charts', CHARTS.map(draw))
        : empty('No samples yet', 'A broker takes one every 10 seconds, from when it starts.'),
    ]),
  );
}

// An empty sample interrupts the lines where the brokers have no data.
function withGaps({ samples, interval_ms }, spanMs) {
  const recent = samples.filter((sample) => sample.timestamp_ms >= samples.at(-1).timestamp_ms - spanMs);
  return recent.flatMap((sample, index) => {
    const isAfterGap = sample.timestamp_ms - recent[index - 1]?.timestamp_ms > interval_ms;
    return isAfterGap ? [{ timestamp_ms: sample.timestamp_ms - interval_ms }, sample] : [sample];
  });
}
