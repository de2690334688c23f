// A topic's settings.

import { openDialog } from '../../components/dialog.js';
import { checkbox, input } from '../../components/fields.js';
import { list } from '../../components/list.js';
import { button } from '../../components/panels.js';
import { SETTING_COLUMNS } from '../../components/settings.js';
import { actionColumn } from '../../components/table.js';
import { request, topicPath } from '../../lib/api.js';
import { h } from '../../lib/dom.js';

export function settingsTab(topic) {
  const path = topicPath(topic.name, '/configs');
  const edit = (setting) =>
    button('Edit', () => openEdit(path, setting), { kind: 'small', 'aria-label': `Edit ${setting.name}` });
  return list({
    label: 'Settings',
    path,
    everyMs: 15_000,
    columns: [...SETTING_COLUMNS, topic.allows('alter_configs') && actionColumn(edit)],
    key: (setting) => setting.name,
    whenEmpty: ['No settings'],
  });
}

function openEdit(path, setting) {
  openDialog({
    title: 'Edit setting',
    body: ({ remove }) => [
      input(h('code', setting.name), 'value', {
        value: setting.value,
        disabled: Boolean(remove),
        hint: unitHint(setting.name),
      }),
      setting.source === 'topic' && checkbox('Remove the topic’s value, and use the default', 'remove'),
    ],
    action: () => ({ label: 'Save' }),
    submit: async ({ value, remove }) => {
      await request('PATCH', path, { body: { configs: { [setting.name]: remove ? null : value } } });
      return `Changed ${setting.name}.`;
    },
  });
}

function unitHint(name) {
  if (name.endsWith('.ms')) return 'Milliseconds, or a duration such as 7d or 1h30m';
  return name.endsWith('.bytes') && 'Bytes, or a size such as 512MiB';
}
