// Reads a topic with repeated bounded calls, until it has a page of matches. Optionally follows its end.

import { request, topicPath } from '../../lib/api.js';
import { nextTurn } from '../../lib/poll.js';
import { redraw } from '../../lib/render.js';

const PAGE_SIZE = 50;
const ITEMS_MAX = 1000;
const TAIL_ITEMS_MAX = 200;
const TAIL_INTERVAL_MS = 1000;
const WARNINGS_MAX = 5;
const SHOWN_AS_STATUS = new Set(['open_transaction', 'quota']);

export function messageId({ partition, offset }) {
  return `${partition}:${offset}`;
}

export class Scan {
  #cursor;
  #tailCursor;
  #reading;
  #tailing;
  #resumesAt = 0;
  #fieldPresence = new Map();

  constructor(topic, query) {
    Object.assign(this, { path: topicPath(topic, '/messages'), query });
    this.restart();
  }

  get isRunning() {
    return this.#reading != null;
  }

  get isTailing() {
    return this.#tailing != null;
  }

  get isFull() {
    return this.items.length >= ITEMS_MAX;
  }

  get isComplete() {
    return this.remaining === 0 && this.laterPartitions === 0;
  }

  get canContinue() {
    return !this.isRunning && !this.isFull && this.#cursor !== null;
  }

  /** The filter's fields that no record of any call has had. */
  get absentFields() {
    return [...this.#fieldPresence].filter(([, isPresent]) => !isPresent).map(([name]) => name);
  }

  restart() {
    this.close();
    this.#fieldPresence.clear();
    Object.assign(this, {
      items: [],
      scanned: 0,
      remaining: 0,
      skipped: 0,
      unstable: 0,
      laterPartitions: null,
      isThrottled: false,
      warnings: new Set(),
    });
    this.#cursor = this.#tailCursor = undefined;
    this.more();
  }

  async more() {
    if (!this.canContinue) return;
    const { signal } = (this.#reading = new AbortController());
    Object.assign(this, { error: null, isCancelled: false });
    redraw();
    try {
      await this.#read(this.items.length + PAGE_SIZE, signal);
    } catch (error) {
      if (signal.aborted) return;
      this.error = error;
    }
    this.#reading = null;
    redraw();
  }

  cancel() {
    this.#reading.abort();
    [this.#reading, this.isCancelled] = [null, true];
    redraw();
  }

  setTail(isOn) {
    if (isOn === this.isTailing) return;
    this.#tailing?.abort();
    this.#tailing = isOn ? new AbortController() : null;
    if (isOn) this.#follow(this.#tailing.signal);
  }

  close() {
    this.#reading?.abort();
    this.#reading = null;
    this.setTail(false);
  }

  async #read(wanted, signal) {
    while (this.items.length < wanted && this.#cursor !== null) {
      const page = await this.#call({ cursor: this.#cursor, limit: wanted - this.items.length }, signal);
      const isStuck = this.#cursor === page.cursor;
      this.#cursor = page.cursor;
      this.#tailCursor ??= page.tail_cursor;
      Object.assign(this, { scanned: page.scanned_offsets, remaining: page.remaining_offsets });
      // The first call for each slice of partitions fixes where their scan ends.
      if (this.laterPartitions !== page.remaining_partitions) this.unstable += page.unstable_offsets;
      this.laterPartitions = page.remaining_partitions;
      this.items = [...this.items, ...page.items];
      redraw();
      // An offline partition cannot be read now. The warning names it, and the user can continue later.
      if (isStuck && !this.isThrottled) return;
    }
  }

  async #follow(signal) {
    for (await nextTurn(TAIL_INTERVAL_MS); !signal.aborted; await nextTurn(TAIL_INTERVAL_MS)) {
      if (!this.#tailCursor && this.isRunning) continue;
      try {
        await this.#readTail(signal);
        this.error = null;
      } catch (error) {
        if (signal.aborted) return;
        this.error = error;
      }
      redraw();
    }
  }

  async #readTail(signal) {
    const page = await this.#call({ from: 'end', cursor: this.#tailCursor, limit: PAGE_SIZE }, signal);
    this.#tailCursor = page.cursor;
    this.unstable = page.unstable_offsets;
    this.#prepend(page.items.toReversed());
    if (page.items.length < PAGE_SIZE || page.remaining_offsets <= TAIL_ITEMS_MAX) return;
    const newest = await this.#call({ from: 'newest', limit: PAGE_SIZE }, signal);
    this.#tailCursor = newest.tail_cursor;
    this.skipped += page.remaining_offsets - newest.items.length;
    this.#prepend(newest.items);
  }

  #prepend(messages) {
    const listed = new Set(this.items.map(messageId));
    this.items = [...messages.filter((message) => !listed.has(messageId(message))), ...this.items];
    if (this.items.length <= TAIL_ITEMS_MAX || this.isRunning) return;
    this.items.length = TAIL_ITEMS_MAX;
    // Once old messages are dropped, loading older ones would leave a gap.
    this.#cursor = null;
  }

  async #call(query, signal) {
    if (Date.now() < this.#resumesAt) await sleep(this.#resumesAt - Date.now());
    query = { ...this.query, ...query, partial: true };
    const page = await request('GET', this.path, { query, signal });
    signal.throwIfAborted();
    this.isThrottled = page.retry_after_ms != null;
    this.#resumesAt = Date.now() + page.retry_after_ms;
    for (const { reason, message } of page.omissions) {
      if (!SHOWN_AS_STATUS.has(reason) && this.warnings.size < WARNINGS_MAX) this.warnings.add(message);
    }
    for (const [name, isPresent] of Object.entries(page.filter_fields ?? {})) {
      if (!this.#fieldPresence.get(name)) this.#fieldPresence.set(name, isPresent);
    }
    return page;
  }
}

function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
