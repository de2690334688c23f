// Creating, growing and deleting a topic.

import { confirmDeletion, openDialog } from '../../components/dialog.js';
import { assignments, input, optionalNumber, textArea } from '../../components/fields.js';
import { request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { plural } from '../../lib/format.js';
import { href, navigate, topicHref } from '../../lib/router.js';

export function openCreateTopic() {
  const optional = { type: 'number', min: 1, placeholder: 'The broker’s default' };
  openDialog({
    title: 'Create topic',
    body: () => [
      input('Name', 'name', { required: true, maxlength: 249 }),
      h(
        'div.field-row',
        input('Partitions', 'partitions', optional),
        input('Replicas', 'replicas', optional),
      ),
      textArea('Settings', 'configs', { placeholder: 'retention.ms=7d', hint: 'One name=value a line' }),
    ],
    action: () => ({ label: 'Create' }),
    submit: async ({ name, partitions, replicas, configs }) => {
      const body = {
        name,
        partitions: optionalNumber(partitions),
        replication_factor: optionalNumber(replicas),
        configs: Object.fromEntries(assignments(configs)),
      };
      await request('POST', '/topics', { body });
      navigate(topicHref(name));
      return `Created topic ${name}.`;
    },
  });
}

export function openAddPartitions({ name, partitions }) {
  openDialog({
    title: 'Add partitions',
    body: () => [
      h(
        'p',
        `The topic has ${plural(partitions, 'partition')}. Partitions cannot be removed, and adding some`,
        ' changes which partition each key goes to.',
      ),
      input('New total', 'count', {
        type: 'number',
        min: partitions + 1,
        value: partitions + 1,
        required: true,
      }),
    ],
    action: () => ({ label: 'Add' }),
    submit: async ({ count }) => {
      await request('POST', topicPath(name, '/partitions'), { body: { count: Number(count) } });
      return `${name} now has ${plural(Number(count), 'partition')}.`;
    },
  });
}

export function confirmDeleteTopic({ name, partitions, records }) {
  const amount = records == null ? 'all records' : `up to ${plural(records, 'record')}`;
  confirmDeletion({
    title: 'Delete topic',
    consequence: `This deletes ${amount} in ${plural(partitions, 'partition')}, and cannot be undone.`,
    typed: name,
    submit: async () => {
      await request('DELETE', topicPath(name));
      navigate(href('/topics'));
      return `Deleted topic ${name}.`;
    },
  });
}
