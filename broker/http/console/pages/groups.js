// The list of groups, for the cluster or for one topic.

import { numberColumn } from '../components/cells.js';
import { choiceFilter, list } from '../components/list.js';
import { pageHeader } from '../components/panels.js';
import { h } from '../lib/dom.js';
import { count, seconds, words } from '../lib/format.js';
import { currentQuery, groupHref, topicHref } from '../lib/router.js';
import { name } from '../lib/text.js';
import { lag, stateBadge, timeLag, trendBadge } from './group/status.js';

const STATES = [
  'Stable',
  'Empty',
  'PreparingRebalance',
  'CompletingRebalance',
  'Assigning',
  'Reconciling',
  'NotReady',
];
const KINDS = ['classic', 'consumer', 'share', 'streams'];

export function groupsPage() {
  return [pageHeader({ title: 'Groups' }), groupList()];
}

export function groupList(topic) {
  const { state, kind } = currentQuery();
  return list({
    label: 'Groups',
    path: '/groups',
    query: { topic, state, kind },
    defaultSort: 'id',
    controls: [choiceFilter('kind', KINDS), choiceFilter('state', STATES)],
    columns: [
      {
        label: 'Group',
        sort: 'id',
        kind: 'wide',
        cell: ({ id }) => h('a', { href: groupHref(id) }, name(id)),
      },
      { label: 'Kind', kind: 'optional', cell: (group) => words(group.kind) },
      { label: 'State', sort: 'state', kind: 'optional', cell: stateBadge },
      numberColumn('Members', 'member_count', count, { kind: 'optional' }),
      !topic && { label: 'Topics', kind: 'optional', cell: topics },
      { label: 'Lag', sort: 'lag', kind: 'number', cell: lag },
      { label: 'Time lag', kind: 'number', hint: 'The age of the oldest unconsumed record', cell: timeLag },
      { label: 'Trend', kind: 'optional', cell: trendBadge },
      numberColumn('Caught up in', 'catch_up_seconds', seconds, { kind: 'optional' }),
    ],
    key: ({ id }) => id,
    whenEmpty: [
      'No groups',
      state || kind ? 'No group matches these filters.' : 'A group appears once a consumer joins it.',
    ],
  });
}

function topics({ topics: [first, ...others] }) {
  return (
    first != null && [
      h('a', { href: topicHref(first) }, name(first)),
      others.length > 0 &&
        h('span.muted', { title: others.slice(0, 20).join(', ') }, ` +${count(others.length)}`),
    ]
  );
}
