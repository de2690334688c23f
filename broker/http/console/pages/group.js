// One group: how far behind it is, whether that improves, and where the lag is.

import { numberColumn, partitionLink, partitionName } from '../components/cells.js';
import { chart } from '../components/chart.js';
import { confirmDeletion } from '../components/dialog.js';
import { filter, pagedTable, paging, warnings } from '../components/list.js';
import { badge, button, card, figures, meter, pageHeader } from '../components/panels.js';
import { loaded } from '../components/states.js';
import { request } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { UNKNOWN, compact, count, rate, seconds, words } from '../lib/format.js';
import { poll } from '../lib/poll.js';
import { currentQuery, href, navigate, topicHref } from '../lib/router.js';
import { canWrite } from '../lib/session.js';
import { name, printable } from '../lib/text.js';
import { DELIVERY_COLUMNS, deliveryTotals } from './group/deliveries.js';
import { membersCard } from './group/members.js';
import { openReset } from './group/reset.js';
import { TREND_TONES, lag, stateBadge, timeLag } from './group/status.js';

export function groupPage() {
  const { id = '' } = currentQuery();
  const state = poll('/group', { id, ...paging('partition') }, { everyMs: 2500, identity: id });
  const group = state.data;
  const protocol = group && [
    `${words(group.kind)} protocol`,
    group.assignor && `assignor ${printable(group.assignor)}`,
  ];
  const header = pageHeader({
    parent: ['Groups', href('/groups')],
    title: h('span.labelled', name(id), group && stateBadge(group)),
    detail: group && [...protocol, `coordinated by broker ${group.coordinator}`].filter(Boolean).join(' · '),
    actions: group && [
      button(canWrite() ? 'Reset offsets' : 'Preview a reset', () => openReset(group)),
      canWrite() && button('Delete', () => confirmDeleteGroup(id), { kind: 'danger' }),
    ],
  });
  if (!group) return [header, card({}, loaded(state))];
  return [
    header,
    loaded(state, () => [
      warnings(group.warnings),
      totals(group),
      group.kind === 'share' && deliveryTotals(group),
      h('div.columns', lagCard(group), membersCard(group)),
      card({ title: 'Partitions', actions: filter('Filter by topic') }, partitions(group, state.isStale)),
    ]),
  ];
}

function totals(group) {
  const { trend, catch_up_seconds } = group;
  const withoutEstimate = trend === 'caught_up' ? 'Nothing is left' : trend && 'The lag is not shrinking';
  return figures(
    { label: 'Lag', value: lag(group), detail: 'Records' },
    { label: 'Time lag', value: timeLag(group), detail: 'Oldest unconsumed record' },
    {
      label: 'Trend',
      value: trend ? words(trend) : UNKNOWN,
      tone: TREND_TONES[trend],
      detail: trendDetail(group),
    },
    {
      label: 'Caught up in',
      value: seconds(catch_up_seconds),
      detail: catch_up_seconds == null ? withoutEstimate : 'At the current rates',
    },
    { label: 'Consuming', value: rate(group.consume_rate), detail: `Producing ${rate(group.produce_rate)}` },
  );
}

function trendDetail({ trend, deleted, lag, is_lag_partial }) {
  if (deleted > 0) return `${count(deleted)} deleted unread`;
  if (trend) return 'Over the last minute';
  return is_lag_partial ? 'Some lag is unknown' : lag != null && 'Measuring…';
}

function lagCard({ history }) {
  const times = history.map((sample) => sample.timestamp_ms);
  const series = [{ label: 'Records behind', values: history.map((sample) => sample.lag) }];
  return card(
    { title: 'Lag', detail: 'Sampled while the console is open' },
    chart({ label: 'Lag', times, series, format: compact, floor: 10, spanMs: 20_000, height: 150 }),
  );
}

function partitions(group, isStale) {
  const isShare = group.kind === 'share';
  const largest = Math.max(1, ...group.partitions.items.map((row) => row.lag));
  const lagCell = (row) =>
    outOfRange(row) ?? (row.lag == null ? UNKNOWN : meter(row.lag / largest, count(row.lag)));
  return h(
    'div',
    { '--reading': `${count(largest).length}ch` },
    pagedTable(group.partitions, {
      label: 'Partitions',
      defaultSort: 'partition',
      isStale,
      columns: [
        { label: 'Partition', sort: 'partition', kind: 'wide', cell: partitionLink },
        isShare
          ? numberColumn('Members', 'member_count', count, { kind: 'optional' })
          : { label: 'Consumer', kind: 'optional', cell: consumer },
        { label: isShare ? 'Start offset' : 'Committed offset', kind: 'number optional', cell: committedOffset },
        numberColumn('End offset', 'end_offset', count, { kind: 'optional' }),
        ...(isShare ? DELIVERY_COLUMNS : []),
        { label: 'Lag', sort: 'lag', kind: 'number', cell: lagCell },
        numberColumn('Time lag', 'lag_seconds', seconds, { isSortable: true }),
      ],
      key: partitionName,
      whenEmpty: ['No partitions', 'The group has no assignment and no committed offset.'],
    }),
  );
}

function outOfRange({ committed_offset: committed, start_offset: start, end_offset: end, lag, deleted }) {
  if (end == null) return null;
  if (committed == null) return end > start ? badge(`No commit, ${count(end - start)} records`, 'warning') : null;
  if (committed > end) return badge('Committed beyond the end', 'warning');
  return deleted > 0 ? [badge(`${count(deleted)} deleted unread`, 'warning'), ' ', count(lag)] : null;
}

function consumer({ client_id }) {
  return client_id == null ? h('span.absent', 'unassigned') : name(client_id);
}

function committedOffset({ topic, partition, committed_offset: offset }) {
  if (offset == null) return UNKNOWN;
  const messages = topicHref(topic, '', { from: 'offset', partitions: partition, offset });
  return h('a', { href: messages, title: 'Show the messages that the group reads next' }, count(offset));
}

function confirmDeleteGroup(id) {
  confirmDeletion({
    title: 'Delete group',
    consequence: ['This deletes the committed offsets of ', h('strong', name(id)), ', and cannot be undone.'],
    submit: async () => {
      await request('DELETE', '/group', { query: { id } });
      navigate(href('/groups'));
      return ['Deleted group ', name(id), '.'];
    },
  });
}
