// Schemas, and records that name them, on the secured broker.

import assert from 'node:assert/strict';
import { secured } from './secured.js';
import { connected } from './shop.js';

const record = (name, ...fields) => ({ type: 'record', name, namespace: 'shop', fields });
const field = (name, type, more) => ({ name, type, ...more });
const status = (...symbols) => field('status', { type: 'enum', name: 'Status', symbols });
const TOTAL = field('total', 'shop.Money');
const MONEY = [{ name: 'shop.Money', subject: 'money', version: 1 }];
const ORDERS = [
  [field('quantity', 'int'), status('PLACED', 'SHIPPED'), TOTAL],
  [
    field('quantity', 'long'),
    status('PLACED', 'SHIPPED', 'RETURNED'),
    TOTAL,
    field('coupon', ['null', 'string'], { default: null }),
  ],
];

/** A request of the registry's own API, as `admin`. */
export async function registry(method, path, body) {
  const headers = {
    Authorization: `Basic ${btoa('admin:admin-secret')}`,
    'Content-Type': 'application/json',
  };
  const { registryAddress } = await secured();
  const response = await fetch(`http://${registryAddress}${path}`, {
    method,
    headers,
    body: JSON.stringify(body),
  });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text);
}

export function register(subject, schemaType, content, references) {
  const schema = schemaType === 'PROTOBUF' ? content : JSON.stringify(content);
  return registry('POST', `/subjects/${encodeURIComponent(subject)}/versions`, {
    schemaType,
    schema,
    references,
  });
}

/** The characters of `payload` are its bytes. */
export function framed(id, payload) {
  const bytes = Buffer.from(`\0\0\0\0\0${payload}`, 'latin1');
  bytes.writeInt32BE(id, 1);
  return bytes;
}

/** Registers the schemas with the IDs 1 to 6, and fills the topic `orders`. */
export async function createOrders() {
  const { client, run } = await secured();
  await register('money', 'AVRO', record('Money', field('cents', 'long')));
  for (const fields of ORDERS) {
    await register('orders-value', 'AVRO', record('Order', field('customer', 'string'), ...fields), MONEY);
  }
  await register('orders-key', 'AVRO', 'string');
  await register('carts-value', 'PROTOBUF', 'syntax = "proto3"; message Cart { int32 items = 1; }');
  const { guid } = await register('clicks-value', 'JSON', { type: 'object' });
  const guidHeader = { __value_schema_id: Buffer.from(`01${guid.replaceAll('-', '')}`, 'hex') };
  await run(['topic', 'create', 'orders', '--partitions', '1']);
  const producer = await connected(client('shop').producer());
  const messages = [
    { key: framed(4, '\x06o-1'), value: framed(2, '\x06Ada\x04\x02\x54') },
    { value: framed(5, '\0\x08\x07') },
    { value: '{ "page": "<b>" }', headers: guidHeader },
    { value: framed(99, '\xff') },
    { value: framed(2, '\x06Ada\xff') },
    { value: 'plain' },
    { value: framed(6, JSON.stringify({ text: `${'x'.repeat(5000)} end` })) },
  ];
  await producer.send({ topic: 'orders', messages });
}
