// A paged list of the API, whose filter, order and page are in the address.

import { apiUrl } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { count, words } from '../lib/format.js';
import { poll } from '../lib/poll.js';
import { retain } from '../lib/render.js';
import { currentQuery, setQuery } from '../lib/router.js';
import { inline, name } from '../lib/text.js';
import { download } from './download.js';
import { icon } from './icons.js';
import { button, card } from './panels.js';
import { empty, loaded, notice } from './states.js';
import { table } from './table.js';

const PAGE_SIZE = 50;
const TYPING_PAUSE_MS = 200;

/** The API's paging parameters for the current address. */
export function paging(defaultSort) {
  const { q, sort = defaultSort, order, page } = currentQuery();
  const offset = Math.max(0, (Number.parseInt(page, 10) || 1) - 1) * PAGE_SIZE;
  return { q, sort, order, offset, limit: PAGE_SIZE };
}

/** `whenEmpty` is a title and a detail. `controls` follow the filter. The rest is as for `table`. */
export function list({ path, query, defaultSort, everyMs, hasFilter = true, controls, actions, ...spec }) {
  const request = { ...query, ...paging(defaultSort) };
  const state = poll(path, request, { everyMs });
  const csv = apiUrl(path, { ...request, offset: null, limit: null, format: 'csv' });
  return card(
    {},
    h(
      'div.toolbar',
      hasFilter && filter(`Filter ${spec.label.replace(/^[A-Z][a-z]/, (start) => start.toLowerCase())}`),
      controls,
      h('div.actions', state.data && download(csv, 'CSV'), actions),
    ),
    loaded(state, (page) => [
      warnings(page.warnings),
      pagedTable(page, { ...spec, defaultSort, isStale: state.isStale }),
    ]),
  );
}

export function pagedTable(page, { whenEmpty, defaultSort, ...spec }) {
  const { q, sort, order } = paging(defaultSort);
  if (page.total === 0)
    return q ? empty('No matches', ['Nothing contains ', name(q), '.']) : empty(...whenEmpty);
  const sorting = { sort, order, change: (sort, order) => setQuery({ sort, order, page: null }) };
  return [table({ ...spec, rows: page.items, sorting }), pager(page)];
}

export function filter(label) {
  const typing = retain('filter', () => ({ close: () => clearTimeout(typing.timer) }));
  const oninput = ({ target }) => {
    clearTimeout(typing.timer);
    typing.timer = setTimeout(() => setQuery({ q: target.value, page: null }), TYPING_PAUSE_MS);
  };
  const value = currentQuery().q ?? '';
  return h(
    'div.filter',
    icon('search'),
    h('input', {
      type: 'search',
      placeholder: label,
      'aria-label': label,
      spellcheck: 'false',
      value,
      oninput,
    }),
  );
}

/** Filters by one of the `values` of a parameter. */
export function choiceFilter(parameter, values) {
  const onchange = ({ target }) => setQuery({ [parameter]: target.value, page: null });
  const attributes = { 'aria-label': words(parameter), value: currentQuery()[parameter] ?? '', onchange };
  return h(
    'div',
    h(
      'select',
      attributes,
      h('option', { value: '' }, `Any ${parameter}`),
      values.map((value) => h('option', { value }, words(value))),
    ),
  );
}

export function warnings(texts = []) {
  return (
    texts.length > 0 &&
    notice(
      'warning',
      texts.map((text) => h('p', inline(text))),
    )
  );
}

function pager({ items, total, offset }) {
  const [page, pages] = [offset / PAGE_SIZE + 1, Math.ceil(total / PAGE_SIZE)];
  // A disabled button would lose the focus on the last page.
  const step = (label, symbol, to, isPossible) =>
    button(null, () => isPossible && setQuery({ page: to }), {
      kind: 'quiet',
      symbol,
      'aria-label': label,
      'aria-disabled': !isPossible,
    });
  const range = items.length ? `${count(offset + 1)}–${count(offset + items.length)}` : '0';
  return h(
    'div.card-footer',
    h('span.range', `${range} of ${count(total)}`),
    (pages > 1 || page > 1) &&
      h(
        'div.actions',
        step('Previous page', 'previous', Math.min(page - 1, pages), page > 1),
        `Page ${count(page)} of ${count(pages)}`,
        step('Next page', 'next', page + 1, page < pages),
      ),
  );
}
