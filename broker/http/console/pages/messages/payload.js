// A key, a value or a header as JSON, text or hex.

import { h } from '../../lib/dom.js';
import { indentedTokens, isJson } from '../../lib/json.js';
import { content, inline, printableContent } from '../../lib/text.js';

const PREVIEW_CHARACTERS = 200;
// Beyond this size, an element for each token or escape would make the page slow.
const MARKED_CHARACTERS_MAX = 65_536;
const HEX_ROW_BYTES = 16;
const NUMBER_SIZES = [2, 4, 8, 16];

/** A small number or a UUID can be valid UTF-8, but its lowest control characters show that it is not text. */
export function isBinary({ encoding, data, size }) {
  return encoding !== 'text' || (NUMBER_SIZES.includes(size) && /[\0-\x08]/.test(data));
}

/** The formats that suit a payload, the best first. */
export function formatsOf(payload) {
  const { data, is_truncated } = payload;
  if (isBinary(payload)) return ['hex', 'text'];
  if (!isJson(data, is_truncated)) return ['text', 'hex'];
  // Indented, a large document has so many lines that the browser takes seconds to lay it out.
  return data.length > MARKED_CHARACTERS_MAX ? ['text', 'json', 'hex'] : ['json', 'text', 'hex'];
}

/** What a deserializer made of a key or a value, if anything. */
export function decodedPayload(decoded) {
  return decoded?.json ?? decoded?.text;
}

export function preview(payload, whenNull, { length = PREVIEW_CHARACTERS, isDecoded } = {}) {
  if (payload == null || payload.size === 0) return h('span.absent', payload ? 'empty' : whenNull);
  if (isDecoded || !isBinary(payload)) return h('bdi.mono', inline(payload.data.slice(0, length)));
  return h('span.mono.muted', `0x${hex(bytesOf(payload).subarray(0, length / 2)).join('')}`);
}

/** The content of a `pre` element. */
export function formatted(payload, format) {
  if (format === 'hex') return hexDump(bytesOf(payload));
  const text = textOf(payload);
  if (format === 'text') return text.length > MARKED_CHARACTERS_MAX ? printableContent(text) : content(text);
  if (format === 'decoded' && text.length > MARKED_CHARACTERS_MAX) return printableContent(text);
  const tokens = indentedTokens(text);
  if (text.length > MARKED_CHARACTERS_MAX) return printableContent(tokens.map(([, token]) => token).join(''));
  // Each string is isolated, so that right-to-left text does not reorder the punctuation around it.
  return tokens.map(([kind, token]) =>
    kind === 'punctuation' ? token : h(`bdi.json-${kind}`, content(token)),
  );
}

export function textOf(payload) {
  return payload.encoding === 'text' ? payload.data : new TextDecoder().decode(bytesOf(payload));
}

function bytesOf({ encoding, data }) {
  if (encoding === 'text') return new TextEncoder().encode(data);
  return Uint8Array.from(atob(data), (character) => character.charCodeAt(0));
}

function hex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0'));
}

function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += HEX_ROW_BYTES) {
    const row = bytes.subarray(at, at + HEX_ROW_BYTES);
    const ascii = String.fromCharCode(...row.map((byte) => (byte >= 0x20 && byte < 0x7f ? byte : 0x2e)));
    const digits = hex(row).join(' ');
    lines.push(`${at.toString(16).padStart(8, '0')}  ${digits.padEnd(3 * HEX_ROW_BYTES)} ${ascii}`);
  }
  return lines.join('\n');
}
