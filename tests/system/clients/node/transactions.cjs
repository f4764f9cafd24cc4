// The commands about transactions, which `transactions/mod.rs` describes.
'use strict'
const TIMEOUT = 120_000

exports.commands = (kafka, { Partitioners }) => {
  const producers = new Map()
  const transactions = new Map()

  // Disconnecting waits for the current fetch, which by default takes up to 5 s.
  const consumerOf = (options) => kafka.consumer({ ...options, maxWaitTimeInMs: 500 })

  async function open(id) {
    const producer = kafka.producer({
      transactionalId: id, transactionTimeout: 600_000,
      idempotent: true, maxInFlightRequests: 1, createPartitioner: Partitioners.DefaultPartitioner,
    })
    await producer.connect()
    return producer
  }

  const send = (transaction, topic, partitions, numbers) =>
    transaction.send({ topic, messages: numbers.map((n) => ({ value: String(n), partition: n % partitions })) })

  // Consumes a topic in a group from its beginning until at least `count` records have come.
  async function atLeast(count, consumer, topic) {
    const records = []
    await consumer.connect()
    await consumer.subscribe({ topics: [topic], fromBeginning: true })
    let late
    await new Promise((resolve, reject) => {
      late = setTimeout(() => reject(new Error(`${records.length} of ${count} records after ${TIMEOUT} ms`)), TIMEOUT)
      consumer.run({
        autoCommit: false,
        eachMessage: async ({ partition, message }) => {
          records.push({ partition, offset: Number(message.offset), number: Number(message.value) })
          if (records.length >= count) resolve()
        },
      }).catch(reject)
    }).finally(() => clearTimeout(late))
    return records
  }

  return {
    async transaction_open({ producer, id }) {
      producers.set(producer, await open(id))
      // kafkajs requests the producer id when the first transaction begins.
      transactions.set(producer, await producers.get(producer).transaction())
    },
    async transaction_send({ producer, topic, partitions, first, count }) {
      if (!transactions.has(producer)) transactions.set(producer, await producers.get(producer).transaction())
      await send(transactions.get(producer), topic, partitions, Array.from({ length: count }, (_, i) => first + i))
    },
    async transaction_end({ producer, outcome }) {
      const transaction = transactions.get(producer)
      transactions.delete(producer)
      await transaction[outcome]()
    },
    async transaction_copy({ id, group, topic, to, partitions, count, outcome }) {
      const producer = await open(id)
      const consumer = consumerOf({ groupId: group })
      try {
        const records = await atLeast(count, consumer, topic)
        const transaction = await producer.transaction()
        await send(transaction, to, partitions, records.map(({ number }) => number))
        const next = new Map(records.map(({ partition, offset }) => [partition, offset + 1]))
        const offsets = [...next].map(([partition, offset]) => ({ partition, offset: String(offset) }))
        await transaction.sendOffsets({ consumerGroupId: group, topics: [{ topic, partitions: offsets }] })
        await transaction[outcome]()
      } finally {
        await consumer.disconnect()
        await producer.disconnect()
      }
    },
    async read_numbers({ topic, partitions, committed, count }) {
      const numbers = Array.from({ length: partitions }, () => [])
      const groupId = `${topic}-${committed}-${Date.now()}`
      const consumer = consumerOf({ groupId, readUncommitted: !committed })
      try {
        for (const { partition, number } of await atLeast(count, consumer, topic)) numbers[partition].push(number)
      } finally {
        await consumer.disconnect()
      }
      return { numbers }
    },
  }
}
