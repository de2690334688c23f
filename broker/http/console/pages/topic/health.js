// What is wrong with a topic, or missing from its figures.

import { badge } from '../../components/panels.js';
import { h } from '../../lib/dom.js';
import { bytes, count } from '../../lib/format.js';

export function healthBadges(topic) {
  const { offline_partitions: offline, under_replicated_partitions: behind } = topic;
  return [
    offline > 0 && badge(`${count(offline)} offline`, 'bad'),
    topic.under_min_isr_partitions > 0 &&
      badge(`${count(topic.under_min_isr_partitions)} below min ISR`, 'bad'),
    behind > 0 && badge(`${count(behind)} under-replicated`, 'warning'),
  ];
}

export function size({ size_bytes, missing_brokers }) {
  if (size_bytes == null || missing_brokers.length === 0) return bytes(size_bytes);
  return h('span', { title: `Without broker ${missing_brokers.join(', ')}` }, `≥ ${bytes(size_bytes)}`);
}
