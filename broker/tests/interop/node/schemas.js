// KafkaJS and its registry client, for schemas.py.
const readline = require('node:readline')
const { Kafka, logLevel } = require('kafkajs')
const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry')

const [address, host] = process.argv.slice(2)
const kafka = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING, retry: { retries: 10, initialRetryTime: 100 } })
const producer = kafka.producer()
const types = new Map()
// A client with an empty cache.
const registry = () => new SchemaRegistry({ host })

const methods = {
  async register({ subject, schema: { schemaType: type, schema, references } }) {
    const { id } = await registry().register({ type, schema, references }, { subject })
    types.set(id, type)
    return id
  },

  async produce({ topic, id, value, defect }) {
    let encoded = await registry().encode(id, value)
    // The client omits the message indexes, so its users insert them.
    if (types.get(id) === 'PROTOBUF' && defect !== 'unindexed') encoded = Buffer.concat([encoded.subarray(0, 5), Buffer.of(0), encoded.subarray(5)])
    await producer.send({ topic, messages: [{ value: defect === 'truncated' ? encoded.subarray(0, -1) : encoded }] })
  },

  async consume({ topic, count }) {
    const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 50 })
    const values = []
    await consumer.subscribe({ topic, fromBeginning: true })
    await new Promise((resolve, reject) => {
      setTimeout(resolve, 30000)
      consumer.run({ autoCommit: false, eachMessage: async ({ message }) => values.push(message.value) === count && resolve() }).catch(reject)
    })
    await consumer.disconnect()
    return Promise.all(values.slice(0, count).map(value => registry().decode(value).then(withMap)))
  },
}

// The text of a descriptor spells out its map entries, which protobuf.js takes for a list.
function withMap(order) {
  return Array.isArray(order.tags) ? { ...order, tags: Object.fromEntries(order.tags.map(({ key, value }) => [key, value])) } : order
}

function describe(error) {
  // The registry client keeps only the HTTP status of an error.
  return { error: String(error), code: error.status === 409 ? 40901 : (error.cause ?? error).code }
}

async function main() {
  await producer.connect()
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const request = JSON.parse(line)
    console.log(JSON.stringify(await methods[request.method](request).then(result => ({ result }), describe)))
  }
  process.exit()
}

main()
