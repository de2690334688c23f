// The form for a Kafka user's credentials.

import { formValues, input } from '../components/fields.js';
import { segments } from '../components/panels.js';
import { brand } from '../components/shell.js';
import { notice } from '../components/states.js';
import { h } from '../lib/dom.js';
import { words } from '../lib/format.js';
import { redraw, retain } from '../lib/render.js';
import { session, signIn } from '../lib/session.js';
import { inline } from '../lib/text.js';

export function signInPage() {
  const methods = session.data.sign_in_methods;
  const state = retain('sign in', () => ({ method: methods[0], error: null, isBusy: false }));
  const change = (changes) => {
    Object.assign(state, changes);
    redraw();
  };
  const onsubmit = (event) => {
    event.preventDefault();
    if (state.isBusy) return;
    change({ error: null, isBusy: true });
    signIn(formValues(event.target)).catch((error) => change({ error, isBusy: false }));
  };
  const choices = methods.map((method) => [method, words(method)]);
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
      h('button.button.primary', { 'aria-busy': state.isBusy }, 'Sign in'),
    ),
  );
}

function fields(method) {
  if (method === 'token') return input('OAuth token', 'token', { type: 'password', required: true });
  return [
    input('User', 'user', { autocomplete: 'username', autocapitalize: 'none', required: true }),
    input('Password', 'password', { type: 'password', autocomplete: 'current-password', required: true }),
  ];
}
