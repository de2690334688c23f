// Deletes a topic's records, up to the offsets that the dialog has counted.

import { confirmationField, openDialog } from '../../components/dialog.js';
import { notice } from '../../components/states.js';
import { request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { plural } from '../../lib/format.js';
import { navigate, topicHref } from '../../lib/router.js';
import { inline } from '../../lib/text.js';

export async function confirmEmptyTopic({ name }) {
  const call = (body) => request('POST', topicPath(name, '/empty'), { body });
  let plan;
  const redraw = openDialog({
    title: 'Empty topic',
    body: () => [consequence(plan), (!plan || plan.records > 0) && confirmationField(name)],
    action: ({ confirmation }) => ({
      label: 'Empty',
      isDangerous: true,
      isDisabled: !plan?.records || confirmation !== name,
    }),
    submit: async () => {
      await call({ topic_id: plan.topic_id, partitions: plan.partitions });
      // The list of messages would still show the deleted ones.
      navigate(topicHref(name, 'partitions'));
      return `Emptied ${plural(plan.partitions.length, 'partition')} of ${name}.`;
    },
  });
  plan = await call({ preview: true }).catch((error) => ({ error }));
  redraw();
}

function consequence(plan) {
  if (!plan) return h('p.muted', 'Counting the records…');
  if (plan.error) return notice('bad', inline(plan.error.message));
  if (plan.records === 0) return h('p', 'The topic has no records.');
  return [
    h(
      'p',
      'This deletes ',
      h('strong', `${plural(plan.records, 'record')} in ${plural(plan.partitions.length, 'partition')}`),
      ', counted by offsets, even if a group has not read them. It cannot be undone.',
    ),
    h('p.muted', 'The topic and its settings stay, and so do records that arrive after this count.'),
  ];
}
