// A share group's records in flight, redeliveries and dead letters.

import { figures } from '../../components/panels.js';
import { count } from '../../lib/format.js';

const SINCE = 'Since the leaders loaded the group';

export const DELIVERY_COLUMNS = [
  column('In flight', 'in_flight'),
  column('Redeliveries', 'redeliveries', SINCE),
  column('Dead letters', 'dead_letters', SINCE),
];

export function deliveryTotals({ deliveries }) {
  const { in_flight, redeliveries, discarded, dead_letters, dead_letter_failures: failed } = deliveries ?? {};
  return figures(
    { label: 'In flight', value: count(in_flight), detail: 'Records that members hold' },
    { label: 'Redeliveries', value: count(redeliveries), detail: SINCE },
    {
      label: 'Discarded',
      value: count(discarded),
      tone: discarded > dead_letters && 'warning',
      detail: 'Rejected, or at the delivery limit',
    },
    {
      label: 'Dead letters',
      value: count(dead_letters),
      tone: failed > 0 && 'bad',
      detail: failed > 0 ? `${count(failed)} could not be written` : 'Written to the dead-letter queue',
    },
  );
}

function column(label, field, hint) {
  return { label, hint, kind: 'number optional', cell: ({ deliveries }) => count(deliveries?.[field]) };
}
