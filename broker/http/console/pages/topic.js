// One topic: its figures, and a tab each for messages, partitions, tiering, groups and settings.

import { warnings } from '../components/list.js';
import { button, card, figures, pageHeader, tabs } from '../components/panels.js';
import { loaded, notice } from '../components/states.js';
import { topicPath } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { byteRate, count, rate } from '../lib/format.js';
import { poll } from '../lib/poll.js';
import { href, topicHref } from '../lib/router.js';
import { canWrite } from '../lib/session.js';
import { name } from '../lib/text.js';
import { groupList } from './groups.js';
import { messagesTab } from './messages.js';
import { openProduce } from './messages/produce.js';
import { confirmDeleteTopic } from './topic/dialogs.js';
import { confirmEmptyTopic } from './topic/empty.js';
import { healthBadges, size } from './topic/health.js';
import { partitionsTab } from './topic/partitions.js';
import { settingsTab } from './topic/settings.js';
import { tieringBadge, tieringTab } from './topic/tiering.js';

const TABS = [
  ['', 'Messages', messagesTab],
  ['partitions', 'Partitions', partitionsTab],
  ['tiering', 'Tiering', tieringTab],
  ['groups', 'Groups', (topic) => groupList(topic.name)],
  ['settings', 'Settings', settingsTab],
];

export function topicPage(topicName, tab = '') {
  const state = poll(topicPath(topicName));
  const topic = state.data && {
    ...state.data,
    allows: (it) => canWrite() && state.data.operations.includes(it),
  };
  const header = pageHeader({
    parent: ['Topics', href('/topics')],
    title: h('span.labelled', name(topicName), topic && [healthBadges(topic), tieringBadge(topic)]),
    actions: topic &&
      !topic.is_internal && [
        topic.allows('write') && button('Produce', () => openProduce(topic), { symbol: 'plus' }),
        topic.allows('delete') && button('Empty', () => confirmEmptyTopic(topic), { kind: 'danger' }),
        topic.allows('delete') && button('Delete', () => confirmDeleteTopic(topic), { kind: 'danger' }),
      ],
  });
  if (!topic) return [header, card({}, loaded(state))];
  const [, , view] = TABS.find(([path]) => path === tab);
  const isShown = ([path]) => path !== 'tiering' || path === tab || topic.failing_tiered_partitions != null;
  return [
    header,
    loaded(state, () => [
      warnings(topic.warnings),
      cachingNotice(topic),
      totals(topic),
      tabs(
        'Topic',
        TABS.filter(isShown).map(([path, label]) => [label, topicHref(topicName, path), path === tab]),
      ),
      h('div', { key: tab }, view(topic)),
    ]),
  ];
}

function cachingNotice(topic) {
  if (!topic.operations.includes('describe_configs')) return null;
  const q = 'write.caching';
  const { data } = poll(topicPath(topic.name, '/configs'), { q }, { everyMs: 15_000, identity: q });
  if (!data?.items.some((it) => it.name === q && it.value === 'true')) return null;
  const cause = topic.replication_factor > 1 ? 'all its in-sync replicas crash' : 'its broker crashes';
  return notice(
    'info',
    'Write caching is on: records are acknowledged before they are on disk. ' +
      `A partition can lose up to 100 ms or 256 KiB of them if ${cause}.`,
  );
}

function totals(topic) {
  return figures(
    {
      label: 'Partitions',
      value: count(topic.partitions),
      detail: `Replication factor ${topic.replication_factor}`,
    },
    { label: 'Records', value: count(topic.records), detail: 'By offsets' },
    { label: 'Size', value: size(topic), detail: 'All replicas' },
    {
      label: 'Produced',
      value: byteRate(topic.bytes_in_rate),
      detail: `Records: ${rate(topic.records_in_rate)}`,
    },
    { label: 'Consumed', value: byteRate(topic.bytes_out_rate), detail: 'All consumers' },
  );
}
