// The choice of how keys and values are read. It is in the address, and the browser remembers it per topic.

import { select } from '../../components/fields.js';
import { currentQuery, setQuery } from '../../lib/router.js';
import { withStorage } from '../../lib/theme.js';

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

/** The API's parameters for the current choice. */
export function readingQuery() {
  const { key_as, value_as } = currentQuery();
  return { readable: true, key_deserializer: key_as, value_deserializer: value_as };
}

/** Puts the remembered choice into an address that has none. */
export function recallDeserializers(topic) {
  if (Object.keys(PARAMETERS).some((name) => name in currentQuery())) return;
  const stored = new URLSearchParams(withStorage((storage) => storage.getItem(storageKey(topic))) ?? '');
  const chosen = [...stored].filter(([name, value]) => name in PARAMETERS && new Map(CHOICES).has(value));
  if (chosen.length > 0) setQuery(Object.fromEntries(chosen));
}

export function deserializerFields(topic) {
  const onchange = ({ target }) => {
    const chosen = Object.keys(PARAMETERS).map((name) => [name, target.form.elements[name].value]);
    const text = new URLSearchParams(chosen.filter(([, value]) => value !== 'auto')).toString();
    const key = storageKey(topic);
    withStorage((storage) => (text ? storage.setItem(key, text) : storage.removeItem(key)));
    setQuery(Object.fromEntries(chosen.map(([name, value]) => [name, value === 'auto' ? null : value])));
  };
  return Object.entries(PARAMETERS).map(([name, label]) =>
    select(label, name, CHOICES, { value: currentQuery()[name] ?? 'auto', onchange }),
  );
}

function storageKey(topic) {
  return `millstream.deserializers.${topic.name}`;
}
