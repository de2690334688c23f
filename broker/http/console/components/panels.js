// The parts that pages are assembled from.

import { h } from '../lib/dom.js';
import { isPaused, togglePause } from '../lib/poll.js';
import { icon } from './icons.js';

/** `parent` is the `[label, href]` of the list that the page belongs to. */
export function pageHeader({ title, parent, detail, actions }) {
  const hint = isPaused() ? 'Resume updates' : 'Pause updates';
  return h(
    'header.page-header',
    h(
      'div.page-title',
      h(
        'div.heading',
        parent && [h('a.parent', { href: parent[1] }, parent[0]), icon('next')],
        h('h1', { tabindex: -1 }, title),
      ),
      detail && h('p.muted', detail),
    ),
    h(
      'div.actions',
      actions,
      h(
        'button.button.refresh',
        { onclick: togglePause, title: hint, class: isPaused() && 'paused' },
        h('i.dot'),
        isPaused() ? 'Paused' : 'Auto-refresh',
      ),
    ),
  );
}

export function card({ title, detail, actions }, ...children) {
  return h(
    'section.card',
    { 'aria-label': title },
    title && h('header', h('h2', title), detail && h('span.muted', detail), h('div.actions', actions)),
    children,
  );
}

/** Each figure is `{ label, value, detail, tone }`. */
export function figures(...items) {
  return h(
    'dl.figures',
    items.map(
      (item) =>
        item &&
        h(
          'div',
          h('dt', item.label),
          h('dd.value', { class: item.tone }, item.value),
          item.detail && h('dd.muted', item.detail),
        ),
    ),
  );
}

/** Each tab is `[label, href, isCurrent]`. */
export function tabs(label, items) {
  return h(
    'nav.tabs',
    { 'aria-label': label },
    items.map(([text, href, isCurrent]) => h('a', { href, 'aria-current': isCurrent ? 'page' : null }, text)),
  );
}

export function badge(text, tone) {
  return h('span.badge', { class: tone }, text);
}

/** A bar that is filled to `fraction`, followed by its value as text. */
export function meter(fraction, text, tone) {
  return h(
    'span.meter',
    { class: tone },
    h('span.track', h('i', { '--fill': Math.min(1, fraction || 0) })),
    h('span.reading', text),
  );
}

export function button(label, onclick, { kind, symbol, ...attributes } = {}) {
  return h(
    'button.button',
    { type: 'button', class: kind, onclick, ...attributes },
    symbol && icon(symbol),
    label,
  );
}

/** Buttons of which one is chosen. Each choice is `[value, label]`. */
export function segments(label, choices, chosen, choose) {
  return h(
    'div.segments',
    { role: 'group', 'aria-label': label },
    choices.map(([value, text]) =>
      h('button', { type: 'button', 'aria-pressed': value === chosen, onclick: () => choose(value) }, text),
    ),
  );
}
