// The message browser's controls, and the API query that they stand for.

import { checkbox, formValues, input, select } from '../../components/fields.js';
import { icon } from '../../components/icons.js';
import { button } from '../../components/panels.js';
import { h } from '../../lib/dom.js';
import { TIME_ZONE, timestamp } from '../../lib/format.js';
import { currentQuery, setQuery } from '../../lib/router.js';
import { deserializerFields } from './deserializers.js';

const STARTS = [
  ['newest', 'Newest'],
  ['oldest', 'Oldest'],
  ['offset', 'Offset'],
  ['time', 'Time'],
];
const SCOPES = [
  ['all', 'Anywhere'],
  ['value', 'Value'],
  ['key', 'Key'],
  ['headers', 'Headers'],
  ['exact_key', 'Exact key'],
];
const HOUR_MS = 3_600_000;
// Every quoted text of a filter, with the comparison to `timestamp` before it if there is one.
const QUOTED = /((?<![^\s(])timestamp\s*[<>=!]+\s*)?("(?:[^"\\]|\\.)*"|'[^']*')/g;
const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d[\d:.]*))?$/;

export function scanQuery() {
  const {
    from = 'newest',
    offset = 0,
    time = 0,
    partitions,
    q,
    in: scope,
    match_case,
    filter,
    uncommitted,
  } = currentQuery();
  const isExactKey = scope === 'exact_key';
  return {
    from,
    offset: from === 'offset' ? offset : null,
    time_ms: from === 'time' ? time : null,
    partitions,
    ...(isExactKey ? { key: q } : q && { q, search_in: scope, match_case: match_case && true }),
    filter: filter && resolveLocalTimes(filter),
    uncommitted: uncommitted && true,
  };
}

export function searchForm(topic, reload) {
  const {
    from = 'newest',
    offset = '0',
    time = 0,
    partitions,
    q,
    in: scope = 'all',
    ...flags
  } = currentQuery();
  const onchange = ({ target }) => apply(target.form);
  const onsubmit = (event) => {
    event.preventDefault();
    if (!apply(event.target)) reload();
  };
  const range = topic.partitions > 1 ? `All: 0-${topic.partitions - 1}` : 'All';
  const toggleTail = () =>
    setQuery({ tail: flags.tail ? null : 1, from: null, offset: null, time: null, open: null });
  return h(
    'form.search-form',
    { onsubmit, role: 'search' },
    select('Start', 'from', STARTS, { value: from, onchange }),
    from === 'offset' && input('Offset', 'offset', { value: offset, inputmode: 'numeric', pattern: '\\d+' }),
    from === 'time' &&
      input(`Time (${TIME_ZONE})`, 'time', { type: 'datetime-local', step: 1, value: localTime(time) }),
    input('Partitions', 'partitions', {
      value: partitions,
      placeholder: range,
      title: 'For example 0,3,8-15',
    }),
    input('Search', 'q', { type: 'search', value: q, placeholder: 'Text in keys, values or headers' }),
    select('In', 'in', SCOPES, { value: scope, onchange }),
    h(
      'div.actions',
      h('button.button.primary', icon('search'), 'Search'),
      button('Live tail', toggleTail, { symbol: 'activity', 'aria-pressed': Boolean(flags.tail) }),
    ),
    h(
      'div.decoding',
      deserializerFields(topic),
      input('Filter', 'filter', { value: flags.filter, placeholder: 'value.total > 100 and key != "a"' }),
    ),
    h(
      'div.options',
      checkbox('Match case', 'match_case', { checked: Boolean(flags.match_case), onchange }),
      checkbox('Include open and aborted transactions', 'uncommitted', {
        checked: Boolean(flags.uncommitted),
        onchange,
      }),
    ),
  );
}

/** Puts the form's values into the address, and returns whether that changed the scan. */
function apply(form) {
  const values = formValues(form),
    before = JSON.stringify(scanQuery());
  setQuery({
    from: values.from === 'newest' ? null : values.from,
    offset: values.from === 'offset' ? values.offset : null,
    time: values.from === 'time' ? Date.parse(values.time) || Date.now() - HOUR_MS : null,
    partitions: values.partitions.replaceAll(' ', ''),
    q: values.q,
    in: values.in === 'all' ? null : values.in,
    filter: values.filter.trim(),
    match_case: values.match_case && 1,
    uncommitted: values.uncommitted && 1,
    tail: values.from === 'newest' ? currentQuery().tail : null,
    open: null,
  });
  return JSON.stringify(scanQuery()) !== before;
}

/** The table shows timestamps in the browser's zone, which the broker does not know. */
function resolveLocalTimes(filter) {
  return filter.replace(QUOTED, (whole, comparison, quoted) => {
    const [, date, clock = '00:00'] = quoted.slice(1, -1).match(LOCAL_TIME) ?? [];
    if (!comparison || !date) return whole;
    const ms = Date.parse(`${date}T${clock}`);
    const exists = timestamp(ms).startsWith(`${date} ${clock}`);
    // The padding keeps the positions in the broker's errors.
    return exists ? `${comparison}${ms} `.padEnd(whole.length) : whole;
  });
}

function localTime(ms) {
  return timestamp(Number(ms)).slice(0, 19).replace(' ', 'T');
}
