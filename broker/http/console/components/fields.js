// Labelled form controls.

import { h } from '../lib/dom.js';

export function input(label, name, { hint, ...attributes } = {}) {
  return field(
    label,
    name,
    hint,
    h('input', { name, autocomplete: 'off', spellcheck: 'false', ...attributes }),
  );
}

export function textArea(label, name, { hint, ...attributes } = {}) {
  return field(label, name, hint, h('textarea', { name, rows: 3, spellcheck: 'false', ...attributes }));
}

/** Each choice is `[value, label]`. */
export function select(label, name, choices, { hint, ...attributes } = {}) {
  const options = choices.map(([value, text]) => h('option', { key: value, value }, text));
  return field(label, name, hint, h('select', { name, 'aria-label': label, ...attributes }, options));
}

export function checkbox(label, name, attributes = {}) {
  return h('label.checkbox', { key: name }, h('input', { type: 'checkbox', name, ...attributes }), label);
}

export function formValues(form) {
  return Object.fromEntries(new FormData(form));
}

/** The number in a field, or null if it is empty. */
export function optionalNumber(text) {
  return text == null || text === '' ? null : Number(text);
}

/** The `[name, value]` of each `name=value` line. */
export function assignments(text) {
  return text
    .split('\n')
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf('=');
      if (at < 0) throw new Error(`Expected name=value, but found "${line}".`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}

function field(label, name, hint, control) {
  return h(
    'div.field',
    { key: name, class: `field-${name}` },
    h('label', h('span', label), control),
    hint && h('small.muted', hint),
  );
}
