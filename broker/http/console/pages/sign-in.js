// The form for a Kafka user's credentials.

import { formValues, input } from '../components/fields.js';
import { segments } from '../components/panels.js';
import { brand } from '../components/shell.js';
import { notice } from '../components/states.js';
import { h } from '../lib/dom.js';
import { words } from '../lib/format.js';
import { redraw, retain } from '../lib/render.js';
import { session, signIn, startSingleSignOn } from '../lib/session.js';
import { inline } from '../lib/text.js';

const SINGLE_SIGN_ON = 'Single sign-on';

export function signInPage() {
  const { sign_in_methods, single_sign_on_url } = session.data;
  const methods = single_sign_on_url ? [SINGLE_SIGN_ON, ...sign_in_methods] : sign_in_methods;
  const state = retain('sign in', () => ({ method: methods[0], error: session.signInError, isBusy: false }));
  const change = (changes) => {
    Object.assign(state, changes);
    redraw();
  };
  const onsubmit = (event) => {
    event.preventDefault();
    if (state.isBusy) return;
    change({ error: null, isBusy: true });
    const attempt = state.method === SINGLE_SIGN_ON ? startSingleSignOn() : signIn(formValues(event.target));
    // The browser's Back button can restore this page as it was left.
    attempt.catch((error) => change({ error })).then(() => change({ isBusy: false }));
  };
  const choices = methods.map((method) => [method, method === SINGLE_SIGN_ON ? method : words(method)]);
  const elsewhere = state.method === SINGLE_SIGN_ON && otherAddress(single_sign_on_url);
  return h(
    'main.sign-in',
    h(
      'form.card',
      { onsubmit },
      brand(),
      h('div', h('h1', 'Sign in'), h('p.muted', 'You see what your Kafka user’s ACLs allow.')),
      session.hasExpired && !state.error && notice('info', 'Your session has ended.'),
      methods.length > 1 && segments('Method', choices, state.method, (method) => change({ method })),
      fields(state.method),
      state.error && notice('bad', inline(state.error.message)),
      elsewhere || h('button.button.primary', { 'aria-busy': state.isBusy }, 'Sign in'),
    ),
  );
}

// The provider returns to one address only, and a cookie that is set here would not be sent there.
function otherAddress(url) {
  const target = Object.assign(new URL(url), { hash: location.hash });
  if (target.origin === location.origin) return null;
  return notice('info', 'Single sign-on works at ', h('a', { href: target.href }, url), '.');
}

function fields(method) {
  if (method === SINGLE_SIGN_ON) return null;
  if (method === 'token') return input('OAuth token', 'token', { type: 'password', required: true });
  return [
    input('User', 'user', { autocomplete: 'username', autocapitalize: 'none', required: true }),
    input('Password', 'password', { type: 'password', autocomplete: 'current-password', required: true }),
  ];
}
