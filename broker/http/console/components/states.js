// What a panel shows instead of data, or above it: loading, empty, refused, failed.

import { h } from '../lib/dom.js';
import { refresh } from '../lib/poll.js';
import { inline } from '../lib/text.js';
import { icon } from './icons.js';

/** Renders a poll's data with `view`. Data that could not be refreshed stays, below a warning. */
export function loaded({ data, error }, view) {
  if (data == null) return error ? failure(error) : loading();
  return [error && notice('warning', `${error.message} The data below is out of date.`), view(data)];
}

export function loading() {
  return h(
    'div.loading',
    { key: 'loading', role: 'status', 'aria-label': 'Loading' },
    h('i'),
    h('i'),
    h('i'),
  );
}

export function empty(title, detail) {
  return placeholder('empty', title, detail);
}

export function notAuthorized(detail) {
  return placeholder('lock', 'Not authorized', detail);
}

export function failure({ status, message }, tryAgain = refresh) {
  const retry = h('button.button', { onclick: tryAgain }, 'Try again');
  if (status === 403) return notAuthorized(inline(message));
  if (status === 404) return placeholder('search', 'Not found', inline(message));
  if (status === 409 || status === 501) return placeholder('info', 'Not available', inline(message));
  return placeholder(
    'warning',
    status === 400 ? 'Invalid request' : 'Could not load',
    inline(message),
    retry,
  );
}

/** `tone` is `good`, `info`, `warning` or `bad`. */
export function notice(tone, ...children) {
  const role = tone === 'bad' ? 'alert' : null;
  return h(`div.notice.${tone}`, { role }, icon(tone === 'bad' ? 'warning' : tone), h('div', children));
}

function placeholder(symbol, title, detail, action) {
  return h('div.placeholder', { key: title }, icon(symbol), h('h3', title), detail && h('p', detail), action);
}
