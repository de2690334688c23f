// A button that copies text.

import { button } from './panels.js';
import { toast } from './toast.js';

// Browsers offer the clipboard only to pages from HTTPS or the loopback address.
export function copyButton(label, symbol, text) {
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => toast('Copied.'),
      (error) => toast(error.message, 'warning'),
    );
  return navigator.clipboard && button(label, copy, { symbol });
}
