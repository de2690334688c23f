// Keeps the data of the visible page current. A hidden tab or a paused page polls nothing.

import { request } from './api.js';
import { redraw, retain } from './render.js';

const BACKOFF_MS_MAX = 15_000;
const polls = new Set();
let isPausedByUser = false;
let waiting = [];

document.addEventListener('visibilitychange', wake);

/**
 * The latest `{ data, error, isStale }` of a GET request. When only the query changes, the previous data
 * stays, as stale, until the new data arrives. `identity` separates requests for different objects. With
 * `everyMs` null, the request is not repeated.
 */
export function poll(path, query = {}, { everyMs = 5000, identity = '' } = {}) {
  const state = retain(`poll ${path} ${identity}`, () => new Poll(path, everyMs));
  state.follow(query);
  return state;
}

/** Reloads everything on the page, as after a write. */
export function refresh() {
  for (const state of polls) state.restart();
}

export function isPaused() {
  return isPausedByUser;
}

export function togglePause() {
  isPausedByUser = !isPausedByUser;
  wake();
  redraw();
}

/** Resolves after `ms`, and then as soon as the page is visible and not paused. */
export async function nextTurn(ms) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden || isPausedByUser) await new Promise((resolve) => waiting.push(resolve));
}

function wake() {
  for (const resolve of waiting) resolve();
  waiting = [];
}

class Poll {
  data = null;
  error = null;
  isStale = false;
  #query;
  #abort;

  constructor(path, everyMs) {
    Object.assign(this, { path, everyMs });
    polls.add(this);
  }

  follow(query) {
    if (JSON.stringify(query) === JSON.stringify(this.#query)) return;
    [this.#query, this.isStale] = [query, this.data != null];
    this.restart();
  }

  restart() {
    this.#abort?.abort();
    this.#abort = new AbortController();
    this.#run(this.#abort.signal);
  }

  close() {
    this.#abort.abort();
    polls.delete(this);
  }

  async #run(signal) {
    for (let failures = 0; !signal.aborted;) {
      const started = performance.now();
      const outcome = await request('GET', this.path, { query: this.#query, signal }).then(
        (data) => ({ data, error: null, isStale: false }),
        (error) => ({ error, data: isTransient(error) && !this.isStale ? this.data : null }),
      );
      if (signal.aborted) return;
      Object.assign(this, outcome);
      redraw();
      // Repeating a refused request would only fill the audit log.
      if (this.error?.status === 403 || this.everyMs == null) return;
      failures = this.error ? failures + 1 : 0;
      const backoffMs = failures && Math.min(1000 * 2 ** failures, BACKOFF_MS_MAX);
      // A request that is expensive for the broker is repeated less often.
      await nextTurn(Math.max(this.everyMs, backoffMs, Math.min(2 * (performance.now() - started), 30_000)));
    }
  }
}

function isTransient({ status }) {
  return status === 0 || status === 429 || status >= 500;
}
