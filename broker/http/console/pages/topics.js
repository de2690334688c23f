// The list of topics.

import { numberColumn } from '../components/cells.js';
import { checkbox } from '../components/fields.js';
import { list } from '../components/list.js';
import { badge, button, pageHeader } from '../components/panels.js';
import { h } from '../lib/dom.js';
import { byteRate, bytes, count, rate } from '../lib/format.js';
import { currentQuery, setQuery, topicHref } from '../lib/router.js';
import { canWrite } from '../lib/session.js';
import { name } from '../lib/text.js';
import { openCreateTopic } from './topic/dialogs.js';
import { healthBadges, size } from './topic/health.js';

const SORTABLE = { isSortable: true },
  OPTIONAL = { isSortable: true, kind: 'optional' };
const COLUMNS = [
  { label: 'Topic', sort: 'name', kind: 'wide', cell: nameCell },
  numberColumn('Partitions', 'partitions', count, SORTABLE),
  numberColumn('Replicas', 'replication_factor', count, OPTIONAL),
  { ...numberColumn('Size', 'size_bytes', bytes, { ...SORTABLE, hint: 'Of all replicas' }), cell: size },
  numberColumn('Records in', 'records_in_rate', rate, OPTIONAL),
  numberColumn('Bytes in', 'bytes_in_rate', byteRate, OPTIONAL),
  numberColumn('Bytes out', 'bytes_out_rate', byteRate, OPTIONAL),
];

export function topicsPage() {
  const internal = Boolean(currentQuery().internal);
  const onchange = ({ target }) => setQuery({ internal: target.checked ? 1 : null, page: null });
  return [
    pageHeader({
      title: 'Topics',
      actions: canWrite() && button('Create topic', openCreateTopic, { kind: 'primary', symbol: 'plus' }),
    }),
    list({
      label: 'Topics',
      path: '/topics',
      query: { internal },
      defaultSort: 'name',
      controls: checkbox('Internal topics', 'internal', { checked: internal, onchange }),
      columns: COLUMNS,
      key: (topic) => topic.name,
      whenEmpty: ['No topics', 'The cluster has no topic that you may describe.'],
    }),
  ];
}

function nameCell(topic) {
  return h(
    'div.labelled',
    h('a', { href: topicHref(topic.name) }, name(topic.name)),
    topic.is_internal && badge('internal'),
    healthBadges(topic),
  );
}
