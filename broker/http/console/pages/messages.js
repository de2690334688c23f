// The message browser.

import { download } from '../components/download.js';
import { icon } from '../components/icons.js';
import { warnings } from '../components/list.js';
import { button, card, meter } from '../components/panels.js';
import { empty, failure, loading, notAuthorized, notice } from '../components/states.js';
import { table } from '../components/table.js';
import { apiUrl } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { bytes, count, percent, plural, timestamp } from '../lib/format.js';
import { retain } from '../lib/render.js';
import { currentQuery, setQuery } from '../lib/router.js';
import { inline } from '../lib/text.js';
import { deserializerOffer, readingQuery, recallDeserializers } from './messages/deserializers.js';
import { messageDetail } from './messages/detail.js';
import { decodedPayload, preview } from './messages/payload.js';
import { resendButton } from './messages/resend.js';
import { scanQuery, searchForm } from './messages/search-form.js';
import { Scan, messageId } from './messages/scan.js';

export function messagesTab(topic) {
  if (!topic.operations.includes('read')) return card({}, notAuthorized('You may not read this topic.'));
  recallDeserializers(topic);
  const query = { ...scanQuery(), ...readingQuery() };
  const scan = retain(`scan ${topic.id} ${JSON.stringify(query)}`, () => new Scan(topic.name, query));
  const { open, tail } = currentQuery();
  // An open message would scroll away.
  scan.setTail(Boolean(tail) && !open);
  return card(
    {},
    searchForm(topic, () => scan.restart()),
    status(scan, tail),
    scan.unstable > 0 &&
      !query.uncommitted &&
      h('div.scan-status', `An open transaction hides ${plural(scan.unstable, 'offset')} at the end.`),
    scan.isThrottled &&
      (scan.isRunning || scan.isTailing) &&
      h('div.scan-status', 'A quota limits reading. The scan waits and continues.'),
    scan.laterPartitions > 0 &&
      h('div.scan-status', `Not read yet: ${plural(scan.laterPartitions, 'partition')}, which follow these.`),
    ['key', 'value'].map((part) => deserializerOffer(topic, scan.items, part)),
    warnings([...scan.warnings]),
    scan.absentFields.map((name) =>
      notice('warning', 'No record that the filter has tested has the field ', h('code', inline(name)), '.'),
    ),
    scan.error && scan.items.length > 0 && notice('warning', inline(scan.error.message)),
    scan.items.length > 0 ? messageTable(topic, scan.items, open) : withoutMessages(scan, tail),
    scan.items.length > 0 && footer(scan),
  );
}

function status(scan, tail) {
  const isSearch = scan.query.q != null || scan.query.key != null || scan.query.filter != null;
  const total = scan.scanned + scan.remaining;
  const fraction = total > 0 ? scan.scanned / total : Number(!scan.isRunning);
  const verb = scan.isCancelled ? 'Cancelled after' : 'Searched';
  const progress =
    isSearch &&
    !(scan.error && total === 0) &&
    h(
      'span.labelled',
      meter(fraction, percent(fraction)),
      `${verb} ${count(scan.scanned)} of ${plural(total, 'offset')}`,
    );
  const following = scan.isTailing ? 'Following new messages' : 'The tail waits while a message is open';
  const skipped = scan.skipped > 0 && `, with ${count(scan.skipped)} skipped to keep up`;
  return (
    (progress || tail) &&
    h(
      'div.scan-status',
      progress,
      progress &&
        (scan.isRunning || scan.canContinue) &&
        (scan.isRunning
          ? button('Cancel', () => scan.cancel(), { kind: 'small' })
          : button('Continue', () => scan.more(), { kind: 'small' })),
      tail &&
        h('span.labelled', h('i.dot', { class: scan.isTailing && 'beating' }), h('span', following, skipped)),
    )
  );
}

function withoutMessages(scan, tail) {
  if (scan.error) return failure(scan.error, () => scan.restart());
  if (scan.isRunning) return loading();
  if (tail) return empty('Waiting for messages', 'New messages appear here as they arrive.');
  if (scan.isCancelled) return empty('No matches so far', 'The search was cancelled before the end.');
  if (scan.warnings.size > 0) return empty('No messages', 'Some records could not be read.');
  const isPlain = Object.values(scanQuery()).filter((value) => value != null).length === 1;
  return empty('No messages', isPlain ? 'This topic has no committed records.' : 'No record matches.');
}

function messageTable(topic, items, open) {
  const isOpen = (message) => messageId(message) === open;
  const toggle = (message) => setQuery({ open: isOpen(message) ? null : messageId(message), part: null });
  const expander = (message) =>
    h(
      'button.expander',
      { 'aria-expanded': isOpen(message), 'aria-label': `Message ${messageId(message)}` },
      icon('next'),
    );
  return h(
    'div.messages',
    table({
      label: 'Messages',
      columns: [
        { label: h('span.unseen', 'Details'), cell: expander },
        { label: 'Timestamp', kind: 'optional time', cell: (message) => timestamp(message.timestamp_ms) },
        { label: 'Partition', kind: 'number', cell: (message) => message.partition },
        { label: 'Offset', kind: 'number', cell: (message) => message.offset },
        { label: 'Key', kind: 'key optional', cell: (it) => cell(it, 'key', 'null') },
        { label: 'Value', kind: 'wide', cell: (it) => cell(it, 'value', 'tombstone') },
        {
          label: 'Size',
          kind: 'number optional',
          hint: 'Of the value',
          cell: ({ value }) => bytes(value?.size),
        },
      ],
      rows: items,
      key: messageId,
      // The expander's clicks arrive here too. A drag that selects text is not a click.
      rowAttributes: (message) => ({
        class: isOpen(message) && 'open',
        onclick: ({ target }) => (target.closest('button') || getSelection().isCollapsed) && toggle(message),
      }),
      below: (message) => isOpen(message) && messageDetail(topic.name, message, resendButton(topic, message)),
    }),
  );
}

function cell(message, part, whenNull) {
  const decoded = message[`decoded_${part}`];
  const payload = decodedPayload(decoded);
  const shown = preview(payload ?? message[part], whenNull, { isDecoded: payload != null });
  if (!decoded?.error || !currentQuery()[`${part}_as`]) return shown;
  return [h('span.badge.warning', { title: decoded.error }, 'not decoded'), ' ', shown];
}

function footer(scan) {
  // Space for one more lets the file's scan reach the end, as this one did.
  const limit = scan.items.length + Number(scan.isComplete);
  const csv = apiUrl(scan.path, { ...scan.query, limit, format: 'csv' });
  return h(
    'div.card-footer',
    h('span.range', plural(scan.items.length, 'message'), scan.isFull && ', which is the most that are kept'),
    h(
      'div.actions',
      download(csv, 'CSV'),
      (scan.canContinue || scan.isRunning) &&
        button('Load more', () => scan.more(), { 'aria-busy': scan.isRunning }),
    ),
  );
}
