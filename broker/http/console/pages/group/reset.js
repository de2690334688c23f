// Resets a group's offsets. The reset is offered only for values that have been previewed.

import { numberColumn, partitionName } from '../../components/cells.js';
import { openDialog } from '../../components/dialog.js';
import { checkbox, input, select } from '../../components/fields.js';
import { badge } from '../../components/panels.js';
import { notice } from '../../components/states.js';
import { table } from '../../components/table.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { TIME_ZONE, count, plural } from '../../lib/format.js';
import { canWrite } from '../../lib/session.js';
import { name, printable } from '../../lib/text.js';

const ROWS_MAX = 500;
const TARGETS = [
  ['earliest', 'The earliest offset'],
  ['latest', 'The latest offset'],
  ['time', 'A time'],
  ['offset', 'An offset'],
  ['shift', 'A distance from the current offset'],
];
const VALUE_FIELDS = {
  time: [`Time (${TIME_ZONE})`, { type: 'datetime-local', step: 1 }],
  offset: ['Offset', { type: 'number', min: 0 }],
  shift: ['Distance', { type: 'number', placeholder: 'Negative to go back' }],
};
const COLUMNS = [
  { label: 'Partition', kind: 'wide', cell: partitionCell },
  numberColumn('Offset', 'before', count),
  numberColumn('New offset', 'after', (offset) => h('strong', count(offset))),
  numberColumn('Lag', 'lag_before', count, { kind: 'optional' }),
  numberColumn('New lag', 'lag_after', count, { kind: 'optional' }),
];

export function openReset(group) {
  let previewed = {};
  const previewOf = (values) =>
    previewed.target === JSON.stringify(target(values)) ? previewed.result : null;
  const canReset = (values) => canWrite() && previewOf(values)?.member_count === 0;
  openDialog({
    title: 'Reset offsets',
    isWide: true,
    body: (values) => [
      fields(group, values),
      previewOf(values) && preview(previewOf(values)),
      // Without this, pressing Enter twice would preview and then reset.
      canReset(values) && checkbox('Replace the committed offsets', 'confirmed', { required: true }),
    ],
    action: (values) =>
      canReset(values) ? { label: 'Reset offsets', isDangerous: true } : { label: 'Preview' },
    submit: async (values) => {
      const body = { id: group.id, ...target(values), preview: !canReset(values) };
      // A reset that fails may have been applied in part, so another attempt needs a new preview.
      previewed = {};
      const result = await request('POST', '/group/reset', { body });
      if (!result.is_executed) {
        previewed = { target: JSON.stringify(target(values)), result };
        return null;
      }
      const failed = result.partitions.filter(({ error }) => error);
      if (failed.length === 0)
        return `Reset the offsets of ${plural(result.partitions.length, 'partition')}.`;
      throw new Error(
        `${count(failed.length)} of ${plural(result.partitions.length, 'partition')} kept their ` +
          `offset. ${partitionName(failed[0])}: ${failed[0].error}`,
      );
    },
  });
}

function fields({ topics }, { to, topic }) {
  const [label, attributes] = VALUE_FIELDS[to] ?? [];
  const partitions = {
    disabled: !topic,
    placeholder: 'All',
    pattern: ' *\\d+( *, *\\d+)* *',
    title: 'For example 0,3',
  };
  return [
    h(
      'div.field-row',
      select('Reset to', 'to', TARGETS),
      label && input(label, to, { required: true, ...attributes }),
    ),
    h(
      'div.field-row',
      select('Topic', 'topic', [['', 'All topics'], ...topics.map((it) => [it, printable(it)])]),
      input('Partitions', 'partitions', partitions),
    ),
  ];
}

function target({ to, topic, partitions, ...values }) {
  return {
    to,
    value: to in VALUE_FIELDS ? (to === 'time' ? Date.parse : Number)(values[to]) : null,
    topic: topic || null,
    partitions: topic && partitions ? partitions.split(',').map(Number) : null,
  };
}

function preview({ partitions, member_count, skipped_records, repeated_records }) {
  const amount = (total) => (total === 0 ? 'no records' : `up to ${plural(total, 'record')}`);
  return [
    h('p', `This skips ${amount(skipped_records)} and repeats ${amount(repeated_records)}.`),
    table({ label: 'Preview', columns: COLUMNS, rows: partitions.slice(0, ROWS_MAX), key: partitionName }),
    partitions.length > ROWS_MAX &&
      h('p.muted', `And ${plural(partitions.length - ROWS_MAX, 'more partition')}.`),
    !canWrite() && notice('info', 'The console is read-only, so this is only a preview.'),
    member_count > 0 &&
      notice(
        'warning',
        `The group has ${plural(member_count, 'member')}. Stop its consumers before a reset.`,
      ),
  ];
}

function partitionCell(row) {
  return h(
    'div.labelled',
    name(partitionName(row)),
    row.is_clamped && badge('limited to the log', 'warning'),
  );
}
