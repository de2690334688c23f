// A schema's text with line numbers, and the changes between two texts.

import { badge, button } from '../../components/panels.js';
import { empty } from '../../components/states.js';
import { diff, fold, isChange } from '../../lib/diff.js';
import { h } from '../../lib/dom.js';
import { count, plural } from '../../lib/format.js';
import { compactLines } from '../../lib/json.js';
import { redraw, retain } from '../../lib/render.js';
import { content, printable, printableContent } from '../../lib/text.js';

export const SCHEMA_TYPES = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' };
const INLINE_CHARACTERS_MAX = 96;
const MARKED_CHARACTERS_MAX = 1000;
const PAGE_LINES = 1000;
const STRING = /("(?:[^"\\]|\\.)*")/;

export function source(schema, isStale) {
  const state = retain(`source ${schema.guid}`, () => ({ lines: linesOf(schema), limit: PAGE_LINES }));
  const row = (text, index) => h('div.line', lineNumber(index), h('code', highlighted(text)));
  return listing('Schema', state.lines, row, state, isStale);
}

export function changes(before, after, isStale) {
  const state = retain(`changes ${before.guid} ${after.guid}`, () => compare(before, after));
  return changeListing(`From version ${before.version} to ${after.version}`, state, isStale);
}

/** `state` is a result of `compare`. */
export function changeListing(caption, state, isStale) {
  const [added, removed] = [state.rows.length - state.old.length, state.rows.length - state.lines.length];
  if (added + removed === 0) return empty('No changes', 'The texts and the references are the same.');
  const unfold = () => update(state, { shown: state.rows });
  const row = (it) => {
    if (it.folded)
      return h('button.folded', { type: 'button', onclick: unfold }, plural(it.folded, 'unchanged line'));
    const [tone, tag] = !isChange(it) ? [null, 'span'] : it.after == null ? ['bad', 'del'] : ['good', 'ins'];
    const text = highlighted(state.lines[it.after] ?? state.old[it.before]);
    return h(
      'div.line',
      { class: tone },
      lineNumber(it.before),
      lineNumber(it.after),
      h('code', h(tag, text)),
    );
  };
  return [
    h(
      'div.scan-status',
      caption,
      h('span', badge(`${plural(added, 'line')} added`, 'good'), badge(`${count(removed)} removed`, 'bad')),
    ),
    listing('Changes', state.shown, row, state, isStale),
  ];
}

/** `before` is null for a first version. A dialog passes its own `redraw`. */
export function compare(before, after, redraw) {
  // Two versions may differ only in what they refer to.
  const referenceLine = (it) => printable(`// ${it.name} refers to ${it.subject}, version ${it.version}`);
  const [old, lines] = [before, after].map((it) =>
    it ? [...linesOf(it), ...it.references.map(referenceLine)] : [],
  );
  // A field that is no longer the last one gains a comma, which is not a change.
  const rows = diff(...[old, lines].map((side) => side.map((line) => line.replace(/,$/, ''))));
  return { old, lines, rows, shown: fold(rows), limit: PAGE_LINES, redraw };
}

export function linesOf({ schema, schema_type }) {
  if (schema_type === 'PROTOBUF') return schema.trimEnd().split(/\r?\n/);
  return compactLines(schema, INLINE_CHARACTERS_MAX);
}

function listing(label, rows, row, state, isStale) {
  const attributes = { role: 'region', 'aria-label': label, class: isStale && 'stale' };
  return [
    h('div.scroller.source', attributes, rows.slice(0, state.limit).map(row)),
    rows.length > state.limit &&
      h(
        'div.card-footer',
        h('span.range', `${count(state.limit)} of ${plural(rows.length, 'line')}`),
        button('Show more', () => update(state, { limit: 2 * state.limit })),
      ),
  ];
}

function update(state, fields) {
  Object.assign(state, fields);
  (state.redraw ?? redraw)();
}

// Drawn by the style sheet, so that copied text has no numbers.
function lineNumber(index) {
  return h('i', { 'data-number': index == null ? null : index + 1 });
}

function highlighted(line) {
  if (line.length > MARKED_CHARACTERS_MAX) return printableContent(line);
  return line.split(STRING).map((part, index, parts) => {
    if (index % 2 === 0) return content(part);
    return h(parts[index + 1].startsWith(':') ? 'bdi.json-key' : 'bdi.json-string', content(part));
  });
}
