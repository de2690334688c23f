// Plausible records for the shop's topics.

import { randomBytes } from 'node:crypto';

const PRODUCTS = [
  ['KETTLE-17', 39.9],
  ['LAMP-204', 64.5],
  ['MUG-031', 12.95],
  ['RUG-880', 149],
  ['VASE-52', 27.5],
];
const PAGES = ['/', '/search', '/cart', '/checkout', '/products/kettle-17', '/products/lamp-204'];
let orders = 4_810_000;

const between = (low, high) => low + Math.floor(Math.random() * (high - low + 1));
const pick = (items) => items[between(0, items.length - 1)];
const id = (bytes) => randomBytes(bytes).toString('hex');

export function order(timeMs) {
  const [sku, price] = pick(PRODUCTS),
    quantity = between(1, 3),
    customer = `customer-${between(10_000, 99_999)}`;
  const value = {
    order_id: ++orders,
    status: pick(['placed', 'placed', 'paid', 'shipped']),
    items: [{ sku, quantity, price }],
    total: Number((price * quantity).toFixed(2)),
    currency: 'EUR',
    express: Math.random() < 0.2,
  };
  const headers = {
    'content-type': 'application/json',
    'trace-id': id(8),
    source: pick(['web', 'ios', 'android']),
  };
  return { key: customer, value: JSON.stringify(value), headers, timestamp: String(timeMs) };
}

export function payment() {
  const value = {
    order_id: orders - between(0, 50),
    method: pick(['card', 'transfer']),
    cents: between(900, 30_000),
  };
  return { key: `payment-${id(4)}`, value: JSON.stringify(value) };
}

export function click() {
  const value = {
    page: pick(PAGES),
    referrer: pick(PAGES),
    duration_ms: between(80, 9000),
    context: id(200),
  };
  return { key: `session-${id(4)}`, value: JSON.stringify(value) };
}
