// One version of a subject: its schema or its changes since another version, and its references.

import { copyButton } from '../components/copy.js';
import { badge, button, card, figures, pageHeader, segments } from '../components/panels.js';
import { loaded, loading } from '../components/states.js';
import { table } from '../components/table.js';
import { h } from '../lib/dom.js';
import { UNKNOWN, count, words } from '../lib/format.js';
import { poll } from '../lib/poll.js';
import { currentQuery, href, schemaHref, setQuery, subjectHref } from '../lib/router.js';
import { canWrite } from '../lib/session.js';
import { name } from '../lib/text.js';
import { openSchemaEditor } from './subject/editor.js';
import { SCHEMA_TYPES, changes, source } from './subject/source.js';
import { REGISTRY_POLL_MS } from './subjects.js';

const PARENT = ['Schemas', href('/subjects')];
const VIEWS = [
  ['schema', 'Schema'],
  ['changes', 'Changes'],
];
const LEVELS = {
  BACKWARD: 'A new version must read',
  FORWARD: 'A new version must be readable by',
  FULL: 'Both ways, with',
};
const REFERRERS_MAX = 100;

export function subjectPage() {
  const { name: subjectName = '', version: requested } = currentQuery();
  const state = poll('/subject', { name: subjectName }, { everyMs: REGISTRY_POLL_MS, identity: subjectName });
  const subject = state.data;
  const version = Number(requested ?? subject?.versions.at(-1) ?? subject?.deleted_versions.at(-1));
  const mark = subject?.deleted_versions.includes(version) && badge('deleted version', 'warning');
  const shown = subject && pollVersion(subject, version, 'shown');
  const header = pageHeader({
    parent: PARENT,
    title: h('span.labelled', name(subjectName), mark),
    detail: shown?.data && `GUID ${shown.data.guid}`,
    actions:
      canWrite() &&
      shown?.data &&
      button('Edit', () => openSchemaEditor(shown.data), { disabled: shown.isStale }),
  });
  if (!subject) return [header, card({}, loaded(state))];
  return [
    header,
    loaded(state, () => [
      summary(subject, shown.data),
      schemaCard(subject, version, shown),
      shown.data && [references(shown.data), referrers(shown.data)],
    ]),
  ];
}

/** A record names only an ID. This page replaces itself with a version that has it. */
export function schemaPage() {
  const { id = '', subject } = currentQuery();
  const state = poll(`/schemas/${encodeURIComponent(id)}`, { subject }, { everyMs: null });
  if (state.data) location.replace(subjectHref(state.data.subject, state.data.version));
  return [pageHeader({ parent: PARENT, title: name(`Schema ${id}`) }), card({}, loaded(state, loading))];
}

function pollVersion({ name }, version, role) {
  return poll('/subject/version', { name, version }, { everyMs: null, identity: `${role} ${name}` });
}

function summary({ compatibility, versions, deleted_versions: deleted }, schema) {
  const [direction, transitive] = compatibility?.split('_') ?? [];
  return figures(
    { label: 'Type', value: SCHEMA_TYPES[schema?.schema_type] ?? UNKNOWN },
    { label: 'Schema ID', value: schema?.id ?? UNKNOWN, detail: schema && `Of version ${schema.version}` },
    {
      label: 'Versions',
      value: count(versions.length),
      detail: deleted.length > 0 && `And ${count(deleted.length)} deleted`,
    },
    {
      label: transitive ? 'Compatibility, transitive' : 'Compatibility',
      value: direction ? words(direction) : UNKNOWN,
      detail: LEVELS[direction] && `${LEVELS[direction]} ${transitive ? 'all others' : 'the latest'}`,
    },
  );
}

function schemaCard(subject, version, shown) {
  const all = [...subject.versions, ...subject.deleted_versions].sort((a, b) => b - a);
  const { view, since = all.find((it) => it < version) ?? version } = currentQuery();
  const earlier = view === 'changes' && pollVersion(subject, since, 'earlier');
  const deleted = new Set(subject.deleted_versions);
  const picker = (label, parameter, value, prefix) =>
    h(
      'div',
      h(
        'select',
        { 'aria-label': label, value, onchange: ({ target }) => setQuery({ [parameter]: target.value }) },
        all.map((it) =>
          h('option', { key: it, value: it }, `${prefix} ${it}`, deleted.has(it) && ' (deleted)'),
        ),
      ),
    );
  const isStale = shown.isStale || earlier.isStale;
  return card(
    {},
    h(
      'div.toolbar',
      picker('Version', 'version', version, 'Version'),
      (all.length > 1 || earlier) &&
        segments('View', VIEWS, earlier ? 'changes' : 'schema', (view) => setQuery({ view, since: null })),
      earlier && picker('Compare with', 'since', since, 'Since version'),
      h('div.actions', shown.data && copyButton('Copy', 'copy', shown.data.schema)),
    ),
    loaded(shown, (after) =>
      earlier ? loaded(earlier, (before) => changes(before, after, isStale)) : source(after, isStale),
    ),
  );
}

function references({ references: rows }) {
  const link = ({ subject, version }) => h('a', { href: subjectHref(subject, version) }, name(subject));
  const columns = [
    { label: 'Name', kind: 'wide', cell: (row) => name(row.name) },
    { label: 'Subject', kind: 'wide', cell: link },
    { label: 'Version', kind: 'number', cell: (row) => row.version },
  ];
  const label = 'References';
  return rows.length > 0 && card({ title: label }, table({ label, columns, rows, key: (row) => row.name }));
}

function referrers({ subject, referenced_by: ids }) {
  const links = ids
    .slice(0, REFERRERS_MAX)
    .map((id) => h('a', { href: schemaHref(id, subject) }, `Schema ${id}`));
  const rest = ids.length > REFERRERS_MAX && `and ${count(ids.length - REFERRERS_MAX)} more`;
  return ids.length > 0 && card({ title: 'Referenced by' }, h('div.toolbar', links, rest));
}
