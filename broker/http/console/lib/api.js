// Requests to the JSON API.

import { capitalized } from './format.js';
import { queryString } from './router.js';

const TIMEOUT_MS = 45_000;

/** Dispatches `unauthenticated` when the broker no longer accepts the session. */
export const apiEvents = new EventTarget();

export class ApiError extends Error {
  /** `status` is 0 if there was no response. */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Relative to the page, so that the console also works below a reverse proxy's prefix. */
export function apiUrl(path, query = {}) {
  return `v1${path}${queryString(query)}`;
}

export function topicPath(topic, rest = '') {
  return `/topics/${encodeURIComponent(topic)}${rest}`;
}

export async function request(method, path, { query, body, signal } = {}) {
  const isRead = method === 'GET';
  const signals = [AbortSignal.timeout(TIMEOUT_MS), signal].filter(Boolean);
  let response, text;
  try {
    response = await fetch(apiUrl(path, query), {
      method,
      headers: { 'X-Millstream-Request': '1', ...(isRead ? {} : { 'Content-Type': 'application/json' }) },
      body: isRead ? undefined : JSON.stringify(body ?? {}),
      signal: AbortSignal.any(signals),
    });
    text = await response.text();
  } catch (error) {
    const isTimeout = error.name === 'TimeoutError';
    throw new ApiError(0, isTimeout ? 'The broker did not respond in time.' : 'The broker is unreachable.');
  }
  if (response.ok) return text ? JSON.parse(text) : null;
  if (response.status === 401 && path !== '/session') apiEvents.dispatchEvent(new Event('unauthenticated'));
  throw new ApiError(response.status, errorMessage(text) ?? `The broker returned HTTP ${response.status}.`);
}

// A proxy in front of the broker may respond with anything.
function errorMessage(text) {
  try {
    return capitalized(JSON.parse(text).error.message);
  } catch {
    return null;
  }
}
