// A link that saves a file of the API. A plain link would hide why the broker refused it.

import { requestFile } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { inline } from '../lib/text.js';
import { icon } from './icons.js';
import { toast } from './toast.js';

const SAVING_MS = 60_000;

export function download(href, label) {
  const onclick = (event) => {
    event.preventDefault();
    requestFile(href).then(save, (error) => toast(inline(error.message), 'warning'));
  };
  return h('a.button', { href, onclick }, icon('download'), label);
}

function save(file) {
  const href = URL.createObjectURL(file);
  Object.assign(document.createElement('a'), { href, download: file.name }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVING_MS);
}
