// Text that clients chose. Characters that are invisible or reorder their neighbours are shown as escapes, so
// that one name cannot pass for another.

import { h } from './dom.js';

const HIDDEN = /([\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/u;
// Line breaks and tabs are layout in a record, and the joiners are part of emoji and of several scripts.
const HIDDEN_IN_CONTENT = /((?![\n\t\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/u;
const SHORT_ESCAPES = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** A name on one line, truncated to the available width. */
export function name(text) {
  if (text === '') return h('span.absent', '(empty)');
  return h('bdi.name', { title: printable(text) }, inline(text));
}

export function inline(text) {
  return marked(text, HIDDEN);
}

/** Text that may have several lines. */
export function content(text) {
  return marked(text, HIDDEN_IN_CONTENT);
}

/** For attributes and titles, which cannot contain elements. */
export function printable(text) {
  return text.replace(new RegExp(HIDDEN, 'gu'), escaped);
}

/** Like `content`, for text that is too long for an element per escape. */
export function printableContent(text) {
  return text.replace(new RegExp(HIDDEN_IN_CONTENT, 'gu'), escaped);
}

function marked(text, pattern) {
  return text.split(pattern).map((part, index) => (index % 2 ? h('span.escape', escaped(part)) : part));
}

function escaped(character) {
  return SHORT_ESCAPES[character] ?? `\\u{${character.codePointAt(0).toString(16)}}`;
}
