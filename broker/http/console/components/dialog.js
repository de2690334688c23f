// Modal forms. The browser's dialog element confines the focus, closes on Escape and restores the focus.

import { h, patch } from '../lib/dom.js';
import { trackDraft } from '../lib/draft.js';
import { refresh } from '../lib/poll.js';
import { inline, name, printable } from '../lib/text.js';
import { formValues, input } from './fields.js';
import { button } from './panels.js';
import { notice } from './states.js';
import { toast } from './toast.js';

/**
 * `body(values)` renders the fields. `submit(values)` returns the message that reports success, or nothing to
 * keep the dialog open. `action(values)` returns the submit button's `{ label, isDangerous, isDisabled }`.
 * With `draft` (see `trackDraft`), the fields survive a new sign-in.
 * Returns a function that draws the dialog again.
 */
export function openDialog({ title, body, action, submit, isWide, draft }) {
  const dialog = document.body.appendChild(document.createElement('dialog'));
  const state = { values: {}, error: null, isBusy: false };
  const close = () => dialog.close();
  const oninput = ({ currentTarget }) => draw({ values: formValues(currentTarget), error: null });

  async function onsubmit(event) {
    event.preventDefault();
    if (state.isBusy) return;
    draw({ values: formValues(event.currentTarget), error: null, isBusy: true });
    try {
      const message = await submit(state.values);
      if (!message) return draw({ isBusy: false });
      close();
      toast(message);
      refresh();
    } catch (error) {
      draw({ error, isBusy: false });
    }
  }

  function draw(changes) {
    const { values, error, isBusy } = Object.assign(state, changes);
    const { label, isDangerous, isDisabled } = action(values);
    const attributes = { class: isDangerous ? 'destructive' : 'primary', disabled: isDisabled };
    patch(
      dialog,
      h(
        'form',
        { oninput, onsubmit },
        h('h2', { id: 'dialog-title' }, title),
        h('div.dialog-body', body(values), error && notice('bad', inline(error.message))),
        h(
          'footer',
          button('Cancel', close),
          h('button.button', { ...attributes, 'aria-busy': isBusy }, label),
        ),
      ),
    );
  }

  dialog.classList.toggle('wide', Boolean(isWide));
  dialog.setAttribute('aria-labelledby', 'dialog-title');
  dialog.addEventListener('close', () => dialog.remove());
  trackDraft(dialog, draft);
  draw();
  draw({ values: formValues(dialog.firstChild) });
  dialog.showModal();
  return () => draw();
}

/** With `typed`, the user must type that name, as for what destroys records. */
export function confirmDeletion({ title, consequence, typed, label = 'Delete', submit }) {
  openDialog({
    title,
    body: () => [h('p', consequence), typed && confirmationField(typed)],
    action: ({ confirmation }) => ({
      label,
      isDangerous: true,
      isDisabled: typed != null && confirmation !== printable(typed),
    }),
    submit,
  });
}

export function confirmationField(typed) {
  return input(['Type ', h('strong', name(typed)), ' to confirm'], 'confirmation');
}

// A dialog belongs to the page that opened it.
window.addEventListener('hashchange', () => document.querySelector('dialog')?.close());
