// Light or dark: the system's preference, until the user chooses the other one.

const STORAGE_KEY = 'millstream.theme';
const systemIsDark = matchMedia('(prefers-color-scheme: dark)');

/** Dispatches `change`. */
export const themeEvents = new EventTarget();

let choice = withStorage((storage) => storage.getItem(STORAGE_KEY));
systemIsDark.addEventListener('change', apply);
apply();

export function isDark() {
  return choice ? choice === 'dark' : systemIsDark.matches;
}

export function toggleTheme() {
  const wantsDark = !isDark();
  choice = wantsDark === systemIsDark.matches ? null : wantsDark ? 'dark' : 'light';
  withStorage((storage) => (choice ? storage.setItem(STORAGE_KEY, choice) : storage.removeItem(STORAGE_KEY)));
  apply();
}

function apply() {
  document.documentElement.dataset.theme = isDark() ? 'dark' : 'light';
  themeEvents.dispatchEvent(new Event('change'));
}

// A browser that blocks storage throws on any access. The choice then lasts until the page is closed.
export function withStorage(use) {
  try {
    return use(localStorage);
  } catch {
    return null;
  }
}
