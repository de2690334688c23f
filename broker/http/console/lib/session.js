// Who the user is, and what this broker's console allows.

import { apiEvents, request } from './api.js';
import { redraw } from './render.js';

export const session = { data: null, error: null, hasExpired: false };

apiEvents.addEventListener('unauthenticated', () => {
  document.querySelector('dialog')?.close();
  update({ ...session.data, user: null, needs_sign_in: true }, true);
});

export async function loadSession() {
  try {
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
}
