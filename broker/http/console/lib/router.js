// The address: `#/path?query`. It holds every view and filter, so that each can be bookmarked and shared.

import { redraw } from './render.js';

window.addEventListener('hashchange', redraw);

export function currentPath() {
  return location.hash.slice(1).split('?')[0] || '/';
}

export function currentQuery() {
  const start = location.hash.indexOf('?');
  return Object.fromEntries(new URLSearchParams(start < 0 ? '' : location.hash.slice(start)));
}

/** `?a=1&b=2` without the null values, or nothing. */
export function queryString(query) {
  const text = new URLSearchParams(Object.entries(query).filter(([, value]) => value != null)).toString();
  return text && `?${text}`;
}

export function href(path, query = {}) {
  return `#${path}${queryString(query)}`;
}

/** The current address with some parameters changed. Null or the empty string removes one. */
export function hrefWith(changes) {
  const cleared = Object.entries(changes).map(([name, value]) => [name, value === '' ? null : value]);
  return href(currentPath(), { ...currentQuery(), ...Object.fromEntries(cleared) });
}

/** Changes parameters without a new entry in the browser's history. */
export function setQuery(changes) {
  history.replaceState(null, '', hrefWith(changes));
  redraw();
}

export function navigate(address) {
  location.hash = address;
}

export function topicHref(topic, tab, query) {
  return href(`/topics/${encodeURIComponent(topic)}${tab ? `/${tab}` : ''}`, query);
}

export function groupHref(id) {
  return href('/group', { id });
}

export function subjectHref(name, version) {
  return href('/subject', { name, version });
}

/** `subject` selects the context of the ID. */
export function schemaHref(id, subject) {
  return href('/schema', { id, subject });
}
