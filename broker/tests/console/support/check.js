// Checks and their count.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

export const DEADLINE_MS = 30_000;
export const IS_FOR_DOCS = process.env.UPDATE_DOCS === '1';
let passed = 0,
  failed = 0;

export async function check(name, body) {
  try {
    await body();
    passed++;
    console.log(`ok ${name}`);
  } catch (error) {
    fail(name, error.stack);
  }
}

export function fail(name, why) {
  failed++;
  console.log(`FAIL ${name}: ${why.split('\n').slice(0, 40).join('\n    ')}`);
}

/** Prints the totals, and returns the exit status. */
export function report() {
  console.log(`${passed} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
}

/** Repeats `attempt` until it does not throw. */
export async function eventually(attempt, deadlineMs = DEADLINE_MS) {
  for (const deadline = Date.now() + deadlineMs; ; await sleep(100)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Waits until `read` returns `expected`, or text that matches it. */
export function becomes(read, expected) {
  const compare = expected instanceof RegExp ? assert.match : assert.deepEqual;
  return eventually(async () => compare(await read(), expected));
}

/** A function that runs `start` once, and then returns the same result. */
export function once(start) {
  let result;
  return () => (result ??= start());
}
