// Produces a message again, or a dead letter to the topic that it came from. The broker copies the bytes.

import { openDialog } from '../../components/dialog.js';
import { select } from '../../components/fields.js';
import { button } from '../../components/panels.js';
import { loading, notice } from '../../components/states.js';
import { request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { bytes, plural } from '../../lib/format.js';
import { currentQuery } from '../../lib/router.js';
import { canWrite } from '../../lib/session.js';
import { inline } from '../../lib/text.js';

// Only decides whether to offer the dialog. The broker finds the origin.
const ORIGIN_HEADER = /(\.errors\.|original-)topic$/;

export function resendButton(topic, message) {
  const isDeadLetter = message.headers.some(({ key }) => ORIGIN_HEADER.test(key.data));
  const isOffered = !topic.is_internal && (topic.allows('write') || (canWrite() && isDeadLetter));
  return isOffered && button('Resend', () => openResend(topic, message));
}

async function openResend(topic, { partition, offset }) {
  const path = topicPath(topic.name, `/partitions/${partition}/messages/${offset}/resend`);
  const uncommitted = Boolean(currentQuery().uncommitted);
  const call = (body) => request('POST', path, { body: { uncommitted, ...body } });
  const preview = (origin) => call({ origin, preview: true }).catch((error) => ({ error }));
  const plans = {};
  const planOf = ({ to }) => (to === 'own' || !plans.origin ? plans.own : plans.origin);
  const redraw = openDialog({
    title: 'Resend message',
    body: (values) => [
      plans.origin && topic.allows('write') && targetField(topic, plans.own.origin),
      planOf(values) ? description(planOf(values), planOf(values) === plans.origin) : loading(),
    ],
    action: (values) => ({ label: 'Resend', isDisabled: !planOf(values)?.topic }),
    submit: async (values) => {
      const origin = planOf(values) === plans.origin ? plans.origin.topic : null;
      const { topic, produced } = await call({ origin });
      return `Resent to ${topic}, partition ${produced.partition}, at offset ${produced.offset}.`;
    },
  });
  const own = await preview(null);
  Object.assign(plans, { own, origin: own.origin && (await preview(own.origin)) });
  redraw();
}

function targetField(topic, origin) {
  return select('Send to', 'to', [
    ['origin', `Its origin: ${origin}`],
    ['own', `This topic: ${topic.name}`],
  ]);
}

function description(plan, isDeadLetter) {
  if (plan.error) return notice('bad', inline(plan.error.message));
  const { topic, partition, key_size, value_size, header_count, original_offset } = plan;
  const part = (label, size) => (size == null ? `no ${label}` : `a ${label} of ${bytes(size)}`);
  return [
    h(
      'p',
      'This produces a message to ',
      h('strong', inline(topic)),
      partition != null && `, partition ${partition},`,
      ` with ${part('key', key_size)}, ${part('value', value_size)} and ${plural(header_count, 'header')}.`,
      ' It gets the current time, and every group that reads the topic receives it.',
    ),
    isDeadLetter &&
      notice(
        'info',
        'The topic’s name comes from the dead-letter headers, which any producer can write, so check it. ',
        original_offset == null
          ? 'These headers are not sent.'
          : `The dead letter is incomplete, so the record at offset ${original_offset} of that topic is sent. If the topic was created again since, that is another record.`,
      ),
    plan.lacks_headers &&
      notice(
        'warning',
        'The record’s own headers are not in the dead letter, and cannot be read from its origin.',
      ),
    value_size == null && notice('warning', 'This is a tombstone. In a compacted topic, it deletes its key.'),
  ];
}
