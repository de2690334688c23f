// An open message: its key or value in full, its headers and its metadata.

import { copyButton } from '../../components/copy.js';
import { download } from '../../components/download.js';
import { button, segments } from '../../components/panels.js';
import { notice } from '../../components/states.js';
import { apiUrl, request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { bytes, count, timestamp } from '../../lib/format.js';
import { redraw, retain } from '../../lib/render.js';
import { currentQuery, schemaHref, setQuery, topicHref } from '../../lib/router.js';
import { inline } from '../../lib/text.js';
import { readingQuery } from './deserializers.js';
import { decodedPayload, formatsOf, formatted, preview, textOf } from './payload.js';
import { messageId } from './scan.js';

const FORMAT_LABELS = { decoded: 'Decoded', json: 'JSON', text: 'Text', hex: 'Hex' };

export function messageDetail(topic, listed, actions) {
  const path = topicPath(topic, `/partitions/${listed.partition}/messages/${listed.offset}`);
  const query = { uncommitted: currentQuery().uncommitted && true };
  const whole = retain(`message ${apiUrl(path, readingQuery())}`, () => ({ message: null, error: null }));
  const message = whole.message ?? listed;
  const part = currentQuery().part === 'key' ? 'key' : 'value';
  const view = message[part] && chooseView(message[part], message[`decoded_${part}`]);
  const loadWhole = () =>
    request('GET', path, { query: { ...query, ...readingQuery() } })
      .then(
        (message) => Object.assign(whole, { message }),
        (error) => Object.assign(whole, { error }),
      )
      .then(redraw);
  return h(
    'div.message',
    h(
      'div.payload',
      viewer(view, part, apiUrl(`${path}/${part}`, query)),
      view?.payload.is_truncated &&
        h(
          'p.truncated.muted',
          `Truncated. The ${view.format === 'decoded' ? 'decoded ' : ''}${part} has ${bytes(view.payload.size)}.`,
          whole.message ? ' Download it to see the rest.' : button('Show more', loadWhole, { kind: 'small' }),
          whole.error && inline(whole.error.message),
        ),
    ),
    h(
      'div.metadata',
      metadata(topic, message),
      headers(message),
      h('div.actions', copyButton('Copy link', 'link', link(topic, message)), actions),
    ),
  );
}

function chooseView(raw, decoded) {
  const formats = [...(decodedPayload(decoded) ? ['decoded'] : []), ...formatsOf(raw)];
  const format = formats.includes(currentQuery().view) ? currentQuery().view : formats[0];
  const payload = format === 'decoded' ? decodedPayload(decoded) : raw;
  const layout = payload === decoded?.text ? 'text' : format;
  return { formats, format, layout, payload, error: decoded?.error };
}

function viewer(view, part, downloadUrl) {
  const parts = segments(
    'Part',
    [
      ['value', 'Value'],
      ['key', 'Key'],
    ],
    part,
    (part) => setQuery({ part }),
  );
  if (view == null)
    return [h('div.actions', parts), h('pre.absent', part === 'key' ? 'No key' : 'A tombstone')];
  const { formats, format, layout, payload, error } = view;
  const choices = Object.entries(FORMAT_LABELS).filter(([it]) => formats.includes(it));
  const shown = retain('formatted payload', () => ({}));
  if (shown.payload !== payload || shown.format !== format) {
    Object.assign(shown, { payload, format, content: formatted(payload, layout) });
  }
  const isCopyable = payload.encoding === 'text' && !payload.is_truncated;
  return [
    h(
      'div.actions',
      parts,
      segments('Format', choices, format, (view) => setQuery({ view })),
      h('span.spacer'),
      isCopyable && copyButton('Copy', 'copy', textOf(payload)),
      download(downloadUrl, 'Download'),
    ),
    error && notice('warning', 'Not decoded: ', inline(error)),
    h('pre', { class: `as-${layout}`, tabindex: 0, role: 'region', 'aria-label': part }, shown.content),
  ];
}

function metadata(topic, message) {
  const schema = (label, part) => {
    const id = message[`decoded_${part}`]?.schema_id;
    return id && [label, h('a', { href: schemaHref(id, `${topic}-${part}`) }, `Schema ${id}`)];
  };
  const kind = message.is_log_append_time ? 'Appended' : 'Created';
  const producer =
    message.producer_id && `${message.producer_id}${message.is_transactional ? ', transactional' : ''}`;
  const rows = [
    [kind, timestamp(message.timestamp_ms)],
    ['Key size', bytes(message.key?.size)],
    ['Value size', bytes(message.value?.size)],
    schema('Key schema', 'key'),
    schema('Value schema', 'value'),
    ['Compression', message.compression],
    producer && ['Producer ID', producer],
  ];
  return [
    h('h3', 'Record'),
    h(
      'dl',
      rows.map((row) => row && [h('dt', row[0]), h('dd', row[1])]),
    ),
  ];
}

function headers({ headers: shown, header_count }) {
  const whole = (payload) => [preview(payload, 'null', { length: Infinity }), payload?.is_truncated && '…'];
  const value = (it) => (it.decoded_value ? h('bdi.mono', it.decoded_value) : whole(it.value));
  return (
    header_count > 0 && [
      h(
        'h3',
        'Headers',
        shown.length < header_count && ` (${count(shown.length)} of ${count(header_count)})`,
      ),
      h(
        'dl.headers',
        shown.map((it) => [h('dt', whole(it.key)), h('dd', value(it))]),
      ),
    ]
  );
}

function link(topic, message) {
  const { partition: partitions, offset } = message,
    { uncommitted, key_as, value_as } = currentQuery();
  const open = messageId(message);
  const query = { from: 'offset', partitions, offset, uncommitted, key_as, value_as, open };
  return new URL(topicHref(topic, '', query), location.href).href;
}
