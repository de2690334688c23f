// Produces one message.

import { openDialog } from '../../components/dialog.js';
import { assignments, checkbox, input, optionalNumber, textArea } from '../../components/fields.js';
import { request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { navigate, topicHref } from '../../lib/router.js';
import { messageId } from './scan.js';

export function openProduce(topic) {
  const partitionRange = { type: 'number', min: 0, max: topic.partitions - 1, placeholder: 'By key' };
  openDialog({
    title: 'Produce a message',
    isWide: true,
    body: ({ tombstone }) => [
      h(
        'div.field-row',
        input('Key', 'key', { placeholder: 'None' }),
        input('Partition', 'partition', partitionRange),
      ),
      textArea('Value', 'value', { rows: 8, disabled: Boolean(tombstone) }),
      checkbox('Tombstone, without a value', 'tombstone'),
      textArea('Headers', 'headers', { rows: 2, hint: 'One name=value a line' }),
    ],
    action: () => ({ label: 'Produce' }),
    submit: async (values) => {
      const body = {
        partition: optionalNumber(values.partition),
        key: values.key || null,
        value: values.tombstone ? null : values.value,
        headers: assignments(values.headers).map(([key, value]) => ({ key, value })),
      };
      const produced = await request('POST', topicPath(topic.name, '/messages'), { body });
      const { partition: partitions, offset } = produced;
      navigate(topicHref(topic.name, '', { from: 'offset', partitions, offset, open: messageId(produced) }));
      return `Produced to partition ${partitions} at offset ${offset}.`;
    },
  });
}
