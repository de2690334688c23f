// Table cells that several pages share.

import { h } from '../lib/dom.js';
import { UNKNOWN, percent } from '../lib/format.js';
import { topicHref } from '../lib/router.js';
import { name } from '../lib/text.js';
import { badge, meter } from './panels.js';

/** A column for the numeric `field` of each row. */
export function numberColumn(label, field, format, { isSortable, kind = '', hint } = {}) {
  return {
    label,
    hint,
    kind: `number ${kind}`,
    sort: isSortable && field,
    cell: (row) => format(row[field]),
  };
}

export function partitionName({ topic, partition }) {
  return `${topic}-${partition}`;
}

export function partitionLink(row) {
  return h('a', { href: topicHref(row.topic, 'partitions') }, name(partitionName(row)));
}

export function loadTone(load) {
  return load >= 0.9 ? 'bad' : load >= 0.7 ? 'warning' : null;
}

export function loadMeter(load) {
  return load == null ? UNKNOWN : meter(load, percent(load), loadTone(load));
}

/** Nothing for the usual placement, by hash. */
export function placementBadge(placement) {
  return placement && placement !== 'hash' && badge(placement, 'info');
}
