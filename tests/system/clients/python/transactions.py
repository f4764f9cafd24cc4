"""The commands about transactions, which `transactions/mod.rs` describes. The Python clients have almost the same methods."""
import time

TIMEOUT = 120


class Transactions:
    """A client class inherits this and fills in what differs:

    - `call(method, *arguments)` calls a method of a producer and raises `agent.KafkaCode` for Kafka's errors,
    - `transactional(id)` returns a new producer, before its first transaction. It takes `timeout_ms` if a test uses that,
    - `write(producer, topic, records)` writes `(partition, value)` and waits until all are acknowledged,
    - `isolated(committed, group)` returns a consumer, and `begin(consumer, topic, partitions)` lets it read a topic from
      the beginning: in its group, or the given partitions,
    - `poll(consumer)` returns `(partition, offset, value)` for what came,
    - `send_offsets(producer, consumer, group, topic, offsets)` adds offsets to the transaction.
    """

    def __init__(self):
        self.transactions = {}
        self.begun = set()

    def transaction_open(self, c):
        options = {name: c[name] for name in ["timeout_ms"] if name in c}
        self.transactions[c["producer"]] = self.transactional(c["id"], **options)

    def transaction_send(self, c):
        producer = self.transactions[c["producer"]]
        if c["producer"] not in self.begun:
            self.call(producer.begin_transaction)
            self.begun.add(c["producer"])
        self.write_numbers(producer, c["topic"], c["partitions"], range(c["first"], c["first"] + c["count"]))

    def transaction_end(self, c):
        self.begun.discard(c["producer"])
        self.end(self.transactions[c["producer"]], c["outcome"])

    def transaction_copy(self, c):
        producer = self.transactional(c["id"])
        consumer = self.isolated(True, c["group"])
        try:
            self.begin(consumer, c["topic"], None)
            records = self.at_least(c["count"], consumer)
            self.call(producer.begin_transaction)
            self.write_numbers(producer, c["to"], c["partitions"], [int(value) for _, _, value in records])
            offsets = {partition: offset + 1 for partition, offset, _ in records}
            self.send_offsets(producer, consumer, c["group"], c["topic"], offsets)
            self.end(producer, c["outcome"])
        finally:
            self.close(consumer)
            self.close(producer)

    def read_numbers(self, c):
        numbers = [[] for _ in range(c["partitions"])]
        consumer = self.isolated(c["committed"], None)
        try:
            self.begin(consumer, c["topic"], range(c["partitions"]))
            for partition, _, value in self.at_least(c["count"], consumer):
                numbers[partition].append(int(value))
        finally:
            self.close(consumer)
        return {"numbers": numbers}

    def write_numbers(self, producer, topic, partitions, numbers):
        self.write(producer, topic, [(number % partitions, b"%d" % number) for number in numbers])

    def end(self, producer, outcome):
        self.call(producer.commit_transaction if outcome == "commit" else producer.abort_transaction)

    def at_least(self, count, consumer):
        records = []
        deadline = time.monotonic() + TIMEOUT
        while len(records) < count:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{len(records)} of {count} records after {TIMEOUT} s")
            records.extend(self.poll(consumer))
        return records

    def close(self, client):
        client.close()
