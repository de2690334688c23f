// A brief confirmation, which screen readers announce.

import { h, patch } from '../lib/dom.js';
import { icon } from './icons.js';

const VISIBLE_MS = 5000;
const region = document.body.appendChild(document.createElement('div'));
let timer;

region.setAttribute('role', 'status');

export function toast(message, symbol = 'good') {
  patch(region, h('div.toast', icon(symbol), h('span', message)));
  clearTimeout(timer);
  timer = setTimeout(() => patch(region, null), VISIBLE_MS);
}
