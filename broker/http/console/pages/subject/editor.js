// Registers a schema. Saving is offered only for a text whose changes and verdict have been shown.

import { openDialog } from '../../components/dialog.js';
import { checkbox, input, select, textArea } from '../../components/fields.js';
import { notice } from '../../components/states.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { words } from '../../lib/format.js';
import { navigate, subjectHref } from '../../lib/router.js';
import { inline, name, printable } from '../../lib/text.js';
import { SCHEMA_TYPES, changeListing, compare, linesOf } from './source.js';

/** `edited` is the version whose text and references the editor starts with. */
export function openSchemaEditor(edited) {
  const initial = { schema: edited && linesOf(edited).join('\n'), references: referenceLines(edited) };
  let reviewed = {};
  const textOf = ({ confirmed, ...values }) => JSON.stringify(values);
  const reviewOf = (values) => (reviewed.values === textOf(values) ? reviewed : null);
  const canSave = (values) => reviewOf(values)?.incompatibilities.length === 0 && !reviewed.existing_version;
  const redraw = openDialog({
    title: edited ? ['Edit ', name(edited.subject)] : 'Register schema',
    isWide: true,
    draft: { kind: 'schema', subject: edited },
    body: (values) => [
      fields(edited, initial, reviewOf(values)),
      reviewOf(values) && review(reviewed, edited),
      // Without this, pressing Enter twice would review and then save.
      canSave(values) && checkbox('Register this schema', 'confirmed', { required: true }),
    ],
    action: (values) => ({ label: canSave(values) ? `Save as version ${reviewed.version}` : 'Review' }),
    submit: async (values) => {
      const body = {
        name: edited?.subject ?? values.name,
        schema_type: edited?.schema_type ?? values.schema_type,
        schema: values.schema,
        references:
          edited && values.references === initial.references
            ? edited.references
            : parseReferences(values.references),
      };
      const step = canSave(values) ? { latest_id: reviewed.latest?.id } : { preview: true };
      // After a failure, the subject may have changed, so another attempt needs a new review.
      reviewed = {};
      const result = await request('POST', '/subject/version', { body: { ...body, ...step } });
      if (step.preview) {
        reviewed = { ...result, values: textOf(values), changes: compare(result.latest, body, redraw) };
        return null;
      }
      navigate(subjectHref(body.name, result.version));
      return `Registered version ${result.version} of ${printable(body.name)}, with ID ${result.id}.`;
    },
  });
}

function fields(edited, initial, isReviewed) {
  return [
    !edited &&
      h(
        'div.field-row',
        input('Subject', 'name', { required: true, placeholder: 'TOPIC-value' }),
        select('Type', 'schema_type', Object.entries(SCHEMA_TYPES)),
      ),
    textArea('Schema', 'schema', { value: initial.schema, rows: isReviewed ? 6 : 16, required: true }),
    textArea('References', 'references', {
      value: initial.references,
      rows: 2,
      hint: 'One name=subject@version a line',
    }),
  ];
}

function review({ latest, changes, ...result }, edited) {
  const isOtherVersion = latest && latest.version !== edited?.version;
  return [
    verdict(latest, result),
    isOtherVersion &&
      notice(
        'warning',
        edited ? `You edited version ${edited.version}, but` : 'The subject exists, and',
        ` the latest version is ${latest.version}.`,
      ),
    changeListing(latest ? `Changes since version ${latest.version}` : 'The first version', changes),
  ];
}

function verdict(latest, { compatibility, incompatibilities, existing_version }) {
  if (existing_version) return notice('info', `Version ${existing_version} already has this schema.`);
  const level = compatibility && ` at the level ${words(compatibility)}`;
  if (incompatibilities.length > 0) {
    const reasons = incompatibilities.map((it) => h('li', inline(it)));
    return notice('bad', 'The schema is not compatible', level, '.', h('ul', reasons));
  }
  if (!latest) return notice('good', 'The schema is valid.');
  if (compatibility === 'NONE') return notice('info', 'The schema is valid. The level None checks no more.');
  return notice('good', 'The schema is compatible', level, '.');
}

function referenceLines(schema) {
  return (schema?.references ?? []).map((it) => `${it.name}=${it.subject}@${it.version}`).join('\n');
}

function parseReferences(text) {
  const lines = text.split('\n').map((line) => line.trim());
  return lines.filter(Boolean).map((line) => {
    const [, name, subject, version] = line.match(/^(.+)=(.+)@(\d+)$/) ?? [];
    if (!name) throw new Error(`Expected name=subject@version, but found "${line}".`);
    return { name, subject, version: Number(version) };
  });
}
