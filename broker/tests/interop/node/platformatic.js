// @platformatic/kafka, which mixes both transaction protocols: AddPartitionsToTxn 5 with EndTxn 4.
// node platformatic.js HOST:PORT     (NODE_PATH names its modules)
'use strict'
const assert = require('node:assert')
const { Admin, Consumer, Producer, stringDeserializers, stringSerializers } = require('@platformatic/kafka')

const common = { clientId: 'platformatic', bootstrapBrokers: [process.argv[2]], retries: 50, retryDelay: 100 }
const prefix = `platformatic-${process.pid}-${Date.now() % 100000}-`
const admin = new Admin(common)
const READ_COMMITTED = 1
const DEADLINE_MS = 30000
let failed = 0

async function check(what, run) {
  const started = Date.now()
  const late = new Promise((_, reject) => setTimeout(() => reject(new Error('timed out')), DEADLINE_MS))
  try {
    await Promise.race([run(), late])
    console.log(`ok   platformatic: ${what} (${((Date.now() - started) / 1000).toFixed(1)} s)`)
  } catch (error) {
    failed += 1
    const causes = (error.errors ?? []).slice(-1).map(cause => `: ${cause.message}`)
    console.log(`FAIL platformatic: ${what}: ${`${error.message}${causes}`.slice(0, 500).replace(/\n/g, ' ')}`)
  }
}

async function topic(name) {
  await admin.createTopics({ topics: [prefix + name], partitions: 1, replicas: 1 })
  return prefix + name
}

// By default the client sends producer id 0, with which it could never fence another producer.
const producer = id => new Producer({ ...common, serializers: stringSerializers, ...(id && { idempotent: true, transactionalId: prefix + id, producerId: -1n, producerEpoch: -1 }) })
const consumer = group => new Consumer({ ...common, groupId: prefix + group, deserializers: stringDeserializers })
const stream = (from, topic) => from.consume({ topics: [topic], mode: 'earliest', autocommit: false, isolationLevel: READ_COMMITTED, maxWaitTime: 100 })
const send = (by, topic, value) => by.send({ messages: [{ topic, partition: 0, value }], acks: -1 })

async function begin(by, topic, value) {
  const transaction = await by.beginTransaction()
  await send(transaction, topic, value)
  return transaction
}

// Returns the committed values before a new plain record. An open transaction blocks that record.
async function committed(topic) {
  await send(producer(), topic, 'end')
  const values = []
  for await (const message of await stream(consumer(`reader-${topic}`), topic)) {
    if (message.value === 'end') return values
    values.push(message.value)
  }
}

async function main() {
  await check('plain records', async () => {
    const name = await topic('plain')
    await send(producer(), name, 'a')
    assert.deepEqual(await committed(name), ['a'])
  })
  await check('transactions are committed and aborted', async () => {
    const [name, one] = [await topic('ended'), producer('ended')]
    await (await begin(one, name, 'a')).commit()
    await (await begin(one, name, 'never')).abort()
    await (await begin(one, name, 'b')).commit()
    assert.deepEqual(await committed(name), ['a', 'b'])
  })
  await check('a new producer aborts what the last one left open', async () => {
    const name = await topic('replaced')
    await begin(producer('replaced'), name, 'never')
    await (await begin(producer('replaced'), name, 'a')).commit()
    assert.deepEqual(await committed(name), ['a'])
  })
  await check('offsets are committed with the records', async () => {
    const [source, sink, reader] = [await topic('source'), await topic('sink'), consumer('copier')]
    await send(producer(), source, 'a')
    const { value: message } = await (await stream(reader, source))[Symbol.asyncIterator]().next()
    const transaction = await producer('copier').beginTransaction()
    await transaction.addConsumer(reader)
    await transaction.addOffset(message)
    await send(transaction, sink, message.value)
    await transaction.commit()
    assert.deepEqual(await committed(sink), ['a'])
    const offsets = await reader.listCommittedOffsets({ topics: [{ topic: source, partitions: [0] }] })
    assert.deepEqual(offsets.get(source), [1n])
  })
  process.exit(failed ? 1 : 0)
}

main()
