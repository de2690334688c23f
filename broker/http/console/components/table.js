// A table. A column is `{ label, cell(row), sort, kind }`, where `kind` lists the classes `number`, `wide`
// (takes the spare width) and `optional` (hidden in a narrow window).

import { h } from '../lib/dom.js';
import { icon } from './icons.js';

/** `sorting` is `{ sort, order, change(sort, order) }`. `below(row)` may return content for a full row. */
export function table({ label, columns, rows, key, sorting, below, rowAttributes, isStale }) {
  const shown = columns.filter(Boolean);
  const body = rows.map((row) => {
    const detail = below?.(row);
    const cells = shown.map((column) => h('td', { class: column.kind }, column.cell(row)));
    return [
      h('tr', { key: key(row), ...rowAttributes?.(row) }, cells),
      detail && h('tr.detail', { key: `detail ${key(row)}` }, h('td', { colspan: shown.length }, detail)),
    ];
  });
  return h(
    'div.scroller',
    { key: label, class: isStale && 'stale' },
    h(
      'table',
      { 'aria-label': label },
      h(
        'thead',
        h(
          'tr',
          shown.map((column) => heading(column, sorting)),
        ),
      ),
      h('tbody', body),
    ),
  );
}

/** The last column, with the buttons of each row. */
export function actionColumn(cell) {
  return { label: h('span.unseen', 'Actions'), kind: 'row-actions', cell };
}

function heading({ label, sort, kind, hint }, sorting) {
  if (!sort || !sorting) return h('th', { scope: 'col', class: kind, title: hint }, label);
  const isSorted = sorting.sort === sort;
  const isDescending = isSorted && sorting.order === 'desc';
  // The largest numbers are the interesting ones, so they come first.
  const next = (isSorted ? !isDescending : kind?.includes('number')) ? 'desc' : 'asc';
  const order = isSorted ? (isDescending ? 'descending' : 'ascending') : null;
  return h(
    'th',
    { scope: 'col', class: kind, title: hint, 'aria-sort': order },
    h(
      'button',
      { onclick: () => sorting.change(sort, next) },
      label,
      isSorted && icon(isDescending ? 'down' : 'up'),
    ),
  );
}
