// The render loop. Views are functions of the address and of state that lives as long as a view uses it.

import { patch } from './dom.js';

let root,
  view,
  isScheduled = false;
let retained = new Map(),
  used = new Map();

export function mount(element, rootView) {
  [root, view] = [element, rootView];
  redraw();
}

export function redraw() {
  if (isScheduled || !root) return;
  isScheduled = true;
  queueMicrotask(draw);
}

/** The state under `key`. It is created on first use, and closed after the first render that omits it. */
export function retain(key, create) {
  if (!used.has(key)) used.set(key, retained.get(key) ?? create());
  return used.get(key);
}

function draw() {
  isScheduled = false;
  used = new Map();
  try {
    patch(root, view());
  } finally {
    for (const [key, state] of retained) if (!used.has(key)) state.close?.();
    retained = used;
  }
}
