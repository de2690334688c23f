// Who the user is, and what this broker's console allows.

import { apiEvents, request } from './api.js';
import { saveDraft } from './draft.js';
import { redraw } from './render.js';

// Where the tab keeps its view while it is at the provider of single sign-on.
const RETURN_KEY = 'millstream.return';

export const session = { data: null, error: null, hasExpired: false, signInError: null };

/** Dispatches `signedin` when the page has learned who its user is. */
export const sessionEvents = new EventTarget();

apiEvents.addEventListener('unauthenticated', () => {
  saveDraft(session.data.user);
  document.querySelector('dialog')?.close();
  update({ ...session.data, user: null, needs_sign_in: true }, true);
});

export async function loadSession() {
  try {
    await finishSingleSignOn();
    update(await request('GET', '/session'));
  } catch (error) {
    session.error = error;
    redraw();
  }
}

/** `credentials` is `{ user, password }` or `{ token }`. */
export async function signIn(credentials) {
  update(await request('POST', '/session', { body: credentials }));
}

/** Leaves for the provider, which sends the browser back to this page with its response in the query. */
export async function startSingleSignOn() {
  const { url } = await request('POST', '/single-sign-on');
  sessionStorage.setItem(RETURN_KEY, location.hash);
  location.assign(url);
}

// The navigation from the provider is cross-site, and so has no cookies. This page's own request has them.
async function finishSingleSignOn() {
  const query = new URLSearchParams(location.search);
  if (!query.has('code') && !query.has('error')) return;
  const body = { authorization_response: location.search.slice(1) };
  const view = Object.assign(new URL(location), {
    search: '',
    hash: sessionStorage.getItem(RETURN_KEY) ?? '',
  });
  history.replaceState(null, '', view);
  await request('POST', '/session', { body }).catch((error) => (session.signInError = error));
}

export async function signOut() {
  update(await request('DELETE', '/session'));
}

export function needsSignIn() {
  return session.data.needs_sign_in;
}

export function isAnonymous() {
  return session.data.sign_in_methods.length === 0;
}

/** Whether the broker accepts writes from the console. The user's ACLs still apply to each. */
export function canWrite() {
  return session.data.allows_writes;
}

function update(data, hasExpired = false) {
  Object.assign(session, { data, error: null, hasExpired });
  redraw();
  if (data.needs_sign_in) return;
  session.signInError = null;
  sessionEvents.dispatchEvent(new Event('signedin'));
}
