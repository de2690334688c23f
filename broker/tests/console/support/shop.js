// An online shop's cluster of three brokers, with live traffic and some data whose true values are known.
// Broker 1 allows writes through its console, and broker 2 does not.

import { setTimeout as sleep } from 'node:timers/promises';
import { kafkaClient, millstream, startCluster } from './brokers.js';
import { IS_FOR_DOCS, once } from './check.js';
import { click, order, payment } from './shop-records.js';

export const HOT = { topic: 'clickstream', partition: 3, client: 'web-tracker' };
/** `invoices` has 40 records in each of 3 partitions. They are a second apart, and end at `endMs`. */
export const INVOICES = { endMs: Math.floor(Date.now() / 1000) * 1000 - 7_200_000 };
export const BIG_NUMBERS = '{"id":9007199254740993,"2":1.10,"1":[],"note":"a, b: {c}"}';
export const LARGE_VALUE = `${'0123456789'.repeat(2000)}needle`;
export const PAGES = {
  overview: '/',
  broker: '/brokers/1',
  cores: '/cores',
  topics: '/topics',
  messages: '/topics/orders',
  message: '/topics/invoices?open=2:39',
  partitions: '/topics/clickstream/partitions',
  settings: '/topics/invoices/settings',
  groups: '/groups',
  group: '/group?id=fraud-detection',
  transactions: '/transactions',
  users: '/users',
  quotas: '/quotas',
};

const TOPICS = {
  orders: 6,
  payments: 6,
  clickstream: 6,
  inventory: 3,
  shipments: 3,
  invoices: 3,
  attachments: 1,
  settlements: 1,
};
const RETENTION = ['-c', 'retention.ms=2592000000'];
const ORDER_INTERVAL_MS = 25;
const BACKLOG_ORDERS = IS_FOR_DOCS ? 48_000 : 18_000;

export const shop = once(async () => {
  const brokers = await startCluster('shop', [{ console_writes: true }, {}, {}]);
  const client = (id) => kafkaClient(brokers[0], id);
  const run = (...args) => millstream([...args, '--bootstrap', brokers[0].address]);
  for (const [topic, partitions] of Object.entries(TOPICS)) {
    await run('topic', 'create', topic, '-p', String(partitions), ...(topic === 'invoices' ? RETENTION : []));
  }
  const admin = await connected(client('operator').admin());
  await writeKnownData(await connected(client('importer').producer()), run);
  const transaction = await openTransaction(client('settlement-job'));
  const stopTraffic = await startTraffic(client);
  return { brokers, admin, client, run, transaction, stopTraffic, startedMs: Date.now() };
});

export async function connected(client) {
  await client.connect();
  return client;
}

async function writeKnownData(producer, run) {
  const invoice = (_, n) => ({
    partition: n % 3,
    key: `invoice-${n}`,
    value: JSON.stringify({ number: n, status: n % 50 === 7 ? 'Overdue' : 'paid' }),
    headers: { region: n === 100 ? 'antarctica' : 'europe' },
    timestamp: String(INVOICES.endMs - (119 - n) * 1000),
  });
  await producer.send({ topic: 'invoices', messages: Array.from({ length: 120 }, invoice) });
  const values = [BIG_NUMBERS, Buffer.from([0xff, 0x00, 0x41, 0x42]), LARGE_VALUE, null];
  await producer.send({ topic: 'attachments', messages: values.map((value) => ({ value })) });
  for (const [partition, offset] of ['10', '35', '40'].entries()) {
    const target = ['-t', `invoices:${partition}`, '--to', offset];
    await run('group', 'reset-offsets', 'month-end-report', ...target, '--execute');
  }
  for (let first = 0; first < BACKLOG_ORDERS; first += 300) {
    const age = (n) => (BACKLOG_ORDERS - n) * ORDER_INTERVAL_MS;
    const messages = Array.from({ length: 300 }, (_, n) => order(Date.now() - age(first + n)));
    await producer.send({ topic: 'orders', messages });
  }
}

async function openTransaction(client) {
  const settings = { transactionalId: 'settlement-eu-1', transactionTimeout: 900_000 };
  const transaction = await (await connected(client.producer(settings))).transaction();
  await transaction.send({ topic: 'settlements', messages: [{ value: 'not committed' }] });
  return transaction;
}

async function startTraffic(client) {
  let isRunning = true;
  const produce = async (clientId, topic, everyMs, size, record) => {
    const producer = await connected(client(clientId).producer());
    while (isRunning) {
      // A slow swell, so that the charts are not flat.
      const length = Math.ceil(
        size * (1 + 0.25 * Math.sin(Date.now() / 23_000) + 0.2 * (Math.random() - 0.5)),
      );
      const messages = Array.from({ length }, () => record());
      await Promise.all([producer.send({ topic, messages }).catch(() => {}), sleep(everyMs)]);
    }
  };
  const hotClick = () => ({ ...click(), partition: HOT.partition });
  produce(HOT.client, HOT.topic, IS_FOR_DOCS ? 4 : 50, 50, hotClick);
  produce('mobile-gateway', 'clickstream', 300, 30, click);
  produce('checkout-service', 'orders', 10 * ORDER_INTERVAL_MS, 10, () => order(Date.now()));
  produce('payment-gateway', 'payments', 400, 12, payment);
  const consumers = await Promise.all([
    ...[1, 2, 3].map((n) => consume(client(`fraud-scorer-${n}`), 'fraud-detection', 'orders', 25)),
    consume(client('ledger-writer'), 'billing', 'payments', 0),
  ]);
  return async () => {
    isRunning = false;
    await Promise.race([Promise.allSettled(consumers.map((it) => it.disconnect())), sleep(5000)]);
  };
}

async function consume(client, groupId, topic, recordMs) {
  const settings = { groupId, maxBytesPerPartition: 16_384, heartbeatInterval: 1000, maxWaitTimeInMs: 500 };
  const consumer = await connected(client.consumer({ ...settings, minBytes: 8192 }));
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachBatch: ({ batch }) => sleep(batch.messages.length * recordMs) });
  return consumer;
}
