// The settings of a topic or a broker, each with its source.

import { h } from '../lib/dom.js';
import { bytes, duration } from '../lib/format.js';
import { name } from '../lib/text.js';
import { badge } from './panels.js';

export const SETTING_COLUMNS = [
  { label: 'Setting', kind: 'setting', cell: (setting) => h('code', breakable(setting.name)) },
  { label: 'Value', kind: 'wide', cell: value },
  {
    label: 'Source',
    kind: 'optional',
    cell: ({ source }) => (source === 'default' ? h('span.muted', source) : badge(source, 'info')),
  },
];

function breakable(text) {
  return text.split(/(?<=[._])/).map((part) => [part, h('wbr')]);
}

function value(setting) {
  if (setting.is_sensitive) return h('span.absent', 'hidden');
  if (setting.value == null) return h('span.absent', 'not set');
  return h('div.labelled', h('code.labelled', name(setting.value)), h('span.muted', meaning(setting)));
}

// Large numbers of milliseconds and bytes, in units that people read.
function meaning(setting) {
  const number = Number(setting.value);
  if (!Number.isSafeInteger(number) || number < 1000) return null;
  if (/[._]ms$/.test(setting.name)) return duration(number);
  return /[._]bytes$/.test(setting.name) ? bytes(number) : null;
}
