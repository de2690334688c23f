// Transactional IDs with their open transactions, below the transactions that hang.

import { numberColumn, partitionLink, partitionName } from '../components/cells.js';
import { confirmDeletion } from '../components/dialog.js';
import { choiceFilter, list } from '../components/list.js';
import { badge, button, card, pageHeader } from '../components/panels.js';
import { notice } from '../components/states.js';
import { actionColumn, table } from '../components/table.js';
import { request } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { UNKNOWN, count, duration, plural, timestamp, words } from '../lib/format.js';
import { poll } from '../lib/poll.js';
import { currentQuery } from '../lib/router.js';
import { canWrite } from '../lib/session.js';
import { inline, name } from '../lib/text.js';

const STATES = ['Ongoing', 'PrepareCommit', 'PrepareAbort', 'CompleteCommit', 'CompleteAbort', 'Empty'];
const STATE_TONES = {
  Ongoing: 'info',
  PrepareCommit: 'warning',
  PrepareAbort: 'warning',
  CompleteCommit: 'good',
};

export function transactionsPage() {
  const abort = (row) =>
    row.state === 'Ongoing' && button('Abort', () => confirmAbort(row), { kind: 'small danger' });
  return [
    pageHeader({ title: 'Transactions' }),
    // This search visits every partition, so it is not repeated.
    hanging(poll('/transactions/hanging', { limit: 200 }, { everyMs: null })),
    list({
      label: 'Transactions',
      path: '/transactions',
      query: { state: currentQuery().state },
      defaultSort: 'id',
      controls: choiceFilter('state', STATES),
      columns: [
        { label: 'Transactional ID', sort: 'id', kind: 'wide', cell: ({ id }) => name(id) },
        { label: 'State', sort: 'state', cell: ({ state }) => badge(words(state), STATE_TONES[state]) },
        {
          label: 'Partitions',
          kind: 'optional',
          cell: ({ partitions }) => name(partitions.join(', ') || UNKNOWN),
        },
        numberColumn('Open for', 'started_ms', age, { kind: 'optional' }),
        numberColumn('Timeout', 'timeout_ms', duration, { kind: 'optional' }),
        numberColumn('Producer ID', 'producer_id', String, { kind: 'optional', isSortable: true }),
        numberColumn('Coordinator', 'coordinator', String, { kind: 'optional', isSortable: true }),
        canWrite() && actionColumn(abort),
      ],
      key: ({ id }) => id,
      whenEmpty: ['No transactions', 'A transactional ID appears once a producer uses it.'],
    }),
  ];
}

function hanging({ data, error }) {
  if (error) return notice('info', 'The search for hanging transactions failed: ', inline(error.message));
  if (!data) return notice('info', h('span.pending', 'Searching for hanging transactions…'));
  const skipped = data.warnings.map((text) => h('p', inline(text)));
  if (data.total === 0 && skipped.length > 0) return notice('info', 'No hanging transaction was found.', skipped);
  if (data.total === 0) return notice('good', 'No hanging transactions.');
  const columns = [
    {
      label: 'Partition',
      kind: 'wide',
      cell: (row) => h('div.labelled', partitionLink(row), badge('Hanging', 'bad')),
    },
    numberColumn('Producer ID', 'producer_id', String, { kind: 'optional' }),
    numberColumn('First offset', 'start_offset', count),
    numberColumn('Silent for', 'last_write_ms', age, { kind: 'optional' }),
    canWrite() &&
      actionColumn((row) => button('Abort', () => confirmAbortHanging(row), { kind: 'small danger' })),
  ];
  const key = (row) => `${partitionName(row)} ${row.producer_id}`;
  return card(
    { title: 'Hanging transactions', detail: count(data.total) },
    notice(
      'bad',
      'No coordinator will complete these. Consumers that read only committed records are stuck at',
      ' the first offset.',
      skipped,
    ),
    h('div.bounded', table({ label: 'Hanging transactions', columns, rows: data.items, key })),
  );
}

function age(ms) {
  return ms == null ? UNKNOWN : h('span', { title: timestamp(ms) }, duration(Math.max(0, Date.now() - ms)));
}

function confirmAbort({ id }) {
  confirmDeletion({
    title: 'Abort transaction',
    label: 'Abort',
    consequence: [
      'This discards the open transaction of ',
      h('strong', name(id)),
      ', and fences its producer.',
    ],
    submit: async () => {
      await request('POST', '/transactions/abort', { body: { id } });
      return 'Aborted the transaction.';
    },
  });
}

function confirmAbortHanging({ topic, partition, producer_id }) {
  confirmDeletion({
    title: 'Abort hanging transaction',
    label: 'Abort',
    consequence: `This discards the uncommitted records of producer ${producer_id} in ${topic}-${partition}.`,
    submit: async () => {
      await request('POST', '/transactions/hanging/abort', { body: { topic, partition, producer_id } });
      return 'Aborted the transaction.';
    },
  });
}
