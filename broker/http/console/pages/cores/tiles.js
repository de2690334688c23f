// One tile for each core, grouped by broker. A tile selects its core.

import { seriesColor } from '../../components/chart.js';
import { loadTone, partitionName } from '../../components/cells.js';
import { badge } from '../../components/panels.js';
import { h } from '../../lib/dom.js';
import { byteRate, compact, duration, percent, plural } from '../../lib/format.js';
import { hrefWith } from '../../lib/router.js';
import { name } from '../../lib/text.js';
import { busiestFirst } from './model.js';

const DETAILED_CORES_MAX = 12;
const NAMED_CAUSES = 3;
const COLORS = {
  Partition: seriesColor(0),
  Client: seriesColor(1),
  Replication: seriesColor(2),
  Other: 'var(--border-strong)',
};

export function tiles(brokers, cores, selected) {
  const isCompact = cores.length > DETAILED_CORES_MAX;
  return h(
    'div.brokers',
    { class: isCompact && 'compact' },
    brokers.map(({ broker, uptime_ms }) => {
      const own = cores.filter((core) => core.broker === broker);
      return h(
        'section.broker',
        { key: broker, '--cores': own.length },
        h(
          'h2',
          `Broker ${broker}`,
          h('span.muted', `${plural(own.length, 'core')} · up ${duration(uptime_ms)}`),
        ),
        h(
          'div.tiles',
          own.map((core) => tile(core, core === selected, isCompact)),
        ),
      );
    }),
  );
}

export function legend() {
  return h(
    'span.legend.muted',
    Object.entries(COLORS).map(([kind, color]) => h('span.labelled', h('i.dot', { '--color': color }), kind)),
  );
}

function tile(core, isSelected, isCompact) {
  const causes = causesOf(core);
  const attributes = {
    key: core.id,
    href: hrefWith({ core: isSelected ? null : core.id }),
    class: core.is_responsive ? loadTone(core.load) : 'bad',
    'aria-current': isSelected ? 'true' : null,
  };
  return h(
    'a.tile',
    attributes,
    h(
      'div.tile-title',
      h(
        'span',
        h('strong', `Core ${core.core}`),
        !isCompact && core.cpu != null && h('small.muted', `CPU ${core.cpu}`),
      ),
      core.is_responsive ? h('span.load', percent(core.load)) : badge('No response', 'bad'),
    ),
    loadBar(core.load, causes),
    !isCompact &&
      h(
        'ul',
        causes.slice(0, NAMED_CAUSES).map(causeLine),
        causes.length === 0 && h('li.muted', 'No traffic'),
      ),
    !isCompact &&
      h(
        'div.tile-footer.muted',
        h('span', `${compact(core.request_rate)} req/s`),
        h('span', { title: 'Bytes produced' }, byteRate(core.bytes_in_rate)),
      ),
  );
}

function causesOf({ partitions, clients }) {
  const fetchers = clients.filter((it) => it.isReplication);
  const ofPartition = (it) => ({
    kind: it.isReplication ? 'Replication' : 'Partition',
    label: partitionName(it),
    load: it.load,
  });
  return busiestFirst([
    ...partitions.map(ofPartition),
    ...clients
      .filter((it) => !it.isReplication)
      .map((it) => ({ kind: 'Client', label: it.client_id, load: it.load })),
    ...(fetchers.length > 0
      ? [{ kind: 'Replication', label: 'Serving followers', load: total(fetchers) }]
      : []),
  ]);
}

function total(causes) {
  return causes.reduce((sum, { load }) => sum + load, 0);
}

function causeLine({ kind, label, load }) {
  return h(
    'li',
    h('i.dot', { '--color': COLORS[kind], role: 'img', 'aria-label': kind }),
    name(label),
    h('span.muted', percent(load)),
  );
}

function loadBar(load, causes) {
  const share = (kind) =>
    kind === 'Other' ? Math.max(0, load - total(causes)) : total(causes.filter((it) => it.kind === kind));
  return h(
    'span.track',
    Object.entries(COLORS).map(([kind, color]) => h('i', { '--fill': share(kind), '--color': color })),
  );
}
