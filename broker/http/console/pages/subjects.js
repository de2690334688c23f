// The list of the schema registry's subjects.

import { numberColumn } from '../components/cells.js';
import { checkbox } from '../components/fields.js';
import { list } from '../components/list.js';
import { badge, button, pageHeader } from '../components/panels.js';
import { h } from '../lib/dom.js';
import { UNKNOWN } from '../lib/format.js';
import { currentQuery, setQuery, subjectHref } from '../lib/router.js';
import { canWrite } from '../lib/session.js';
import { name } from '../lib/text.js';
import { openSchemaEditor } from './subject/editor.js';
import { SCHEMA_TYPES } from './subject/source.js';

export const REGISTRY_POLL_MS = 15_000;

const plain = (number) => number ?? UNKNOWN;
const COLUMNS = [
  { label: 'Subject', sort: 'name', kind: 'wide', cell: nameCell },
  { label: 'Type', cell: (subject) => SCHEMA_TYPES[subject.schema_type] ?? UNKNOWN },
  numberColumn('Version', 'version', plain, { hint: 'The latest' }),
  numberColumn('Schema ID', 'id', plain, { kind: 'optional' }),
];

export function subjectsPage() {
  const deleted = Boolean(currentQuery().deleted);
  const onchange = ({ target }) => setQuery({ deleted: target.checked ? 1 : null, page: null });
  return [
    pageHeader({ title: 'Schemas' }),
    list({
      label: 'Subjects',
      path: '/subjects',
      query: { deleted },
      defaultSort: 'name',
      everyMs: REGISTRY_POLL_MS,
      actions:
        canWrite() &&
        button('Register schema', () => openSchemaEditor(), { kind: 'primary', symbol: 'plus' }),
      controls: checkbox('Deleted subjects', 'deleted', { checked: deleted, onchange }),
      columns: COLUMNS,
      key: (subject) => subject.name,
      whenEmpty: ['No subjects', 'The schema registry has no subject that you may see.'],
    }),
  ];
}

function nameCell(subject) {
  return h(
    'div.labelled',
    h('a', { href: subjectHref(subject.name) }, name(subject.name)),
    subject.is_deleted && badge('deleted', 'warning'),
  );
}
