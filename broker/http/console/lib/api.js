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
  const content = method === 'GET' ? undefined : JSON.stringify(body ?? {});
  const { blob } = await send(apiUrl(path, query), { method, body: content, signal });
  return blob.size > 0 ? JSON.parse(await blob.text()) : null;
}

/** The file has the name that the broker suggests, and a type that no browser renders. */
export async function requestFile(url) {
  const { blob, headers } = await send(url, {});
  const name = headers.get('Content-Disposition')?.match(/filename="([^"]+)"/)?.[1] ?? 'download';
  // Without a byte order mark, Excel reads CSV in the system's legacy encoding.
  const parts = headers.get('Content-Type')?.startsWith('text/csv') ? ['\ufeff', blob] : [blob];
  return new File(parts, name, { type: 'application/octet-stream' });
}

async function send(url, { method, body, signal }) {
  const signals = [AbortSignal.timeout(TIMEOUT_MS), signal].filter(Boolean);
  const headers = { 'X-Millstream-Request': '1', ...(body && { 'Content-Type': 'application/json' }) };
  let response, blob;
  try {
    response = await fetch(url, { method, headers, body, signal: AbortSignal.any(signals) });
    blob = await response.blob();
  } catch (error) {
    const isTimeout = error.name === 'TimeoutError';
    throw new ApiError(0, isTimeout ? 'The broker did not respond in time.' : 'The broker is unreachable.');
  }
  const { ok, status } = response;
  if (ok) return { blob, headers: response.headers };
  if (status === 401 && url !== apiUrl('/session')) apiEvents.dispatchEvent(new Event('unauthenticated'));
  throw new ApiError(status, errorMessage(await blob.text()) ?? `The broker returned HTTP ${status}.`);
}

// A proxy in front of the broker may respond with anything.
function errorMessage(text) {
  try {
    return capitalized(JSON.parse(text).error.message);
  } catch {
    return null;
  }
}
