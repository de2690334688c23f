// The choice of how keys and values are read. It is in the address, and the browser remembers it per topic.

import { select } from '../../components/fields.js';
import { button } from '../../components/panels.js';
import { h } from '../../lib/dom.js';
import { currentQuery, setQuery } from '../../lib/router.js';
import { withStorage } from '../../lib/theme.js';
import { decodedPayload, isBinary } from './payload.js';

const PARAMETERS = { key_as: 'Key as', value_as: 'Value as' };
const CHOICES = Object.entries({
  auto: 'Auto',
  text: 'Text',
  json: 'JSON',
  short: 'Short',
  integer: 'Integer',
  long: 'Long',
  float: 'Float',
  double: 'Double',
  uuid: 'UUID',
  hex: 'Hex',
  registry: 'Registry',
  consumer_offsets: 'Consumer offsets',
  transaction_state: 'Transaction state',
  share_group_state: 'Share group state',
});
const LIKELY_BY_SIZE = { 2: 'short', 4: 'integer', 8: 'long', 16: 'uuid' };

/** The API's parameters for the current choice. */
export function readingQuery() {
  const { key_as, value_as } = currentQuery();
  return { readable: true, union_labels: true, key_deserializer: key_as, value_deserializer: value_as };
}

/** Puts the remembered choice into an address that has none. */
export function recallDeserializers(topic) {
  if (Object.keys(PARAMETERS).some((name) => name in currentQuery())) return;
  const stored = new URLSearchParams(withStorage((storage) => storage.getItem(storageKey(topic))) ?? '');
  const chosen = [...stored].filter(([name, value]) => name in PARAMETERS && new Map(CHOICES).has(value));
  if (chosen.length > 0) setQuery(Object.fromEntries(chosen));
}

export function deserializerFields(topic) {
  const onchange = ({ target }) => choose(topic, target.name, target.value);
  return Object.entries(PARAMETERS).map(([name, label]) =>
    select(label, name, CHOICES, { value: currentQuery()[name] ?? 'auto', onchange }),
  );
}

/** Offers the likely deserializer for binary keys or values of one size. Eight bytes may also be a Double. */
export function deserializerOffer(topic, messages, part) {
  const present = messages.filter((it) => it[part]);
  const size = present[0]?.[part].size;
  const fits = (it) => it[part].size === size && isBinary(it[part]) && !decodedPayload(it[`decoded_${part}`]);
  const likely = LIKELY_BY_SIZE[size];
  if (currentQuery()[`${part}_as`] || !likely || !present.every(fits)) return null;
  const label = `Read ${part}s as ${new Map(CHOICES).get(likely)}`;
  return h(
    'div.scan-status',
    `These ${part}s are binary, with ${size} bytes each.`,
    button(label, () => choose(topic, `${part}_as`, likely), { kind: 'small' }),
  );
}

function choose(topic, name, choice) {
  const { key_as, value_as } = currentQuery();
  const chosen = { key_as, value_as, [name]: choice === 'auto' ? null : choice };
  const text = new URLSearchParams(Object.entries(chosen).filter(([, value]) => value)).toString();
  const key = storageKey(topic);
  withStorage((storage) => (text ? storage.setItem(key, text) : storage.removeItem(key)));
  setQuery(chosen);
}

function storageKey(topic) {
  return `millstream.deserializers.${topic.name}`;
}
