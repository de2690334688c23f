// Produces one message.

import { openDialog } from '../../components/dialog.js';
import { assignments, checkbox, input, optionalNumber, select, textArea } from '../../components/fields.js';
import { request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { capitalized } from '../../lib/format.js';
import { navigate, subjectHref, topicHref } from '../../lib/router.js';
import { messageId } from './scan.js';
import { SERIALIZERS, serialize } from './serializers.js';

const FORMATS = [
  ['text', 'Text'],
  ...Object.entries(SERIALIZERS).map(([name, [label]]) => [name, label]),
  ['base64', 'Base64'],
  ['schema', 'JSON, encoded by a schema'],
];

export function openProduce(topic) {
  const partitionRange = { type: 'number', min: 0, max: topic.partitions - 1, placeholder: 'By key' };
  openDialog({
    title: 'Produce a message',
    isWide: true,
    draft: { kind: 'message', subject: topic },
    body: (values) => [
      h(
        'div.field-row',
        input('Key', 'key', { placeholder: 'None' }),
        input('Partition', 'partition', partitionRange),
      ),
      h(
        'div.field-row',
        select('Key format', 'key_format', FORMATS),
        select('Value format', 'value_format', FORMATS),
      ),
      ['key', 'value'].map((part) => schemaFields(topic, part, values)),
      textArea('Value', 'value', { rows: 8, disabled: Boolean(values.tombstone) }),
      checkbox('Tombstone, without a value', 'tombstone'),
      textArea('Headers', 'headers', { rows: 2, hint: 'One name=value a line' }),
    ],
    action: () => ({ label: 'Produce' }),
    submit: async (values) => {
      const body = {
        partition: optionalNumber(values.partition),
        readable: true,
        headers: assignments(values.headers).map(([key, value]) => ({ key, value })),
        ...content('key', values.key || null, values),
        ...content('value', values.tombstone ? null : values.value, values),
      };
      const produced = await request('POST', topicPath(topic.name, '/messages'), { body });
      const { partition: partitions, offset } = produced;
      navigate(topicHref(topic.name, '', { from: 'offset', partitions, offset, open: messageId(produced) }));
      return `Produced to partition ${partitions} at offset ${offset}.`;
    },
  });
}

function schemaFields(topic, part, values) {
  if (values[`${part}_format`] !== 'schema') return null;
  const field = (name, attributes) => input(`${capitalized(part)} ${name}`, `${part}_${name}`, attributes);
  const subject = `${topic.name}-${part}`;
  const href = subjectHref(values[`${part}_subject`] ?? subject, values[`${part}_version`] || null);
  const hint = h('a', { href, target: '_blank' }, 'Show the schema');
  return h(
    'div.field-row',
    field('subject', { value: subject, required: true, hint }),
    field('version', { type: 'number', min: 1, placeholder: 'Latest' }),
    field('message', { placeholder: 'First', hint: 'Only for Protobuf' }),
  );
}

function content(part, text, values) {
  if (text == null) return {};
  const of = (name) => values[`${part}_${name}`] || null;
  if (of('format') in SERIALIZERS) {
    return { [part]: serialize(of('format'), text, part), [`${part}_encoding`]: 'base64' };
  }
  if (of('format') !== 'schema') return { [part]: text, [`${part}_encoding`]: of('format') };
  const schema = { subject: of('subject'), version: optionalNumber(of('version')), message: of('message') };
  return { [part]: text, [`${part}_schema`]: schema };
}
