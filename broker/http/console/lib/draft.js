// Keeps what was typed into a dialog while its user signs in again, which may leave this page.

const KEY = `millstream.draft ${location.pathname}`;
const origins = new WeakMap();

/** `origin` is the `{ kind, subject }` with which `resumeDraft` opens the dialog again. */
export function trackDraft(dialog, origin) {
  origins.set(dialog, origin);
}

export function saveDraft(user) {
  const origin = origins.get(currentDialog());
  if (!origin || !user) return;
  const controls = currentDialog().querySelectorAll('[name]:not([type=password])');
  const fields = Array.from(controls, ({ name, value, checked }) => ({ name, value, checked }));
  try {
    sessionStorage.setItem(KEY, JSON.stringify({ ...origin, user, hash: location.hash, fields }));
  } catch {
    // A draft that exceeds the browser's quota must not prevent signing in.
  }
}

/** `openers` has a function for each kind. Another user's draft is discarded. */
export function resumeDraft(user, openers) {
  const draft = takeDraft();
  if (!draft || draft.user !== user) return;
  history.replaceState(null, '', Object.assign(new URL(location), { hash: draft.hash }));
  openers[draft.kind](draft.subject);
  const { elements } = currentDialog().querySelector('form');
  // Order: a field's value may add later fields.
  for (const { name, ...state } of draft.fields) {
    const control = elements.namedItem(name);
    if (control) Object.assign(control, state).dispatchEvent(new Event('input', { bubbles: true }));
  }
}

// A browser that blocks storage throws on any access.
function takeDraft() {
  try {
    const text = sessionStorage.getItem(KEY);
    sessionStorage.removeItem(KEY);
    return JSON.parse(text);
  } catch {
    return null;
  }
}

function currentDialog() {
  return document.querySelector('dialog[open]');
}
