// Moves a partition to another core of its broker.

import { request, topicPath } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { microseconds, percent } from '../lib/format.js';
import { name } from '../lib/text.js';
import { partitionName } from './cells.js';
import { openDialog } from './dialog.js';
import { optionalNumber, select } from './fields.js';
import { button } from './panels.js';

/** `replica` is `{ topic, partition, broker, core, placement }`. Coordinators' partitions cannot move. */
export function moveButton(replica) {
  if (['__consumer_offsets', '__transaction_state', '__share_group_state'].includes(replica.topic)) return null;
  const attributes = { kind: 'small', 'aria-label': `Move ${partitionName(replica)}` };
  return button('Move', () => openMoveDialog(replica), attributes);
}

async function openMoveDialog({ topic, partition, broker, core: current, placement }) {
  const label = partitionName({ topic, partition });
  const { cores = [], error } = await request('GET', '/activity', {
    query: { partitions: 0, clients: 0 },
  }).catch((error) => ({ error }));
  const choices = cores
    .filter((it) => it.broker === broker && it.core !== current)
    .sort((a, b) => a.load - b.load)
    .map(({ core, load }) => [core, `Core ${core} (${percent(load)} load)`]);
  if (['moved', 'balanced'].includes(placement)) choices.push(['', 'Its default core']);
  openDialog({
    title: 'Move partition',
    body: () => [
      h(
        'p',
        h('strong', name(label)),
        ` is on core ${current} of broker ${broker}. Its requests are held`,
        ' briefly while it moves. The move lasts until the broker restarts.',
      ),
      choices.length > 0
        ? select('Move to', 'core', choices)
        : h('p.muted', error?.message ?? 'This broker has no other core.'),
    ],
    action: () => ({ label: 'Move', isDisabled: choices.length === 0 }),
    submit: async ({ core }) => {
      const body = { broker, core: optionalNumber(core) };
      const moved = await request('POST', topicPath(topic, `/partitions/${partition}/core`), { body });
      return `Moved ${label} to core ${moved.core}, with a pause of ${microseconds(moved.pause_us)}.`;
    },
  });
}
