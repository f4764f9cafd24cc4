"""confluent-kafka: the C client librdkafka under Python."""
import sys
import threading
import time

import confluent_kafka
from confluent_kafka import (
    OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, OffsetSpec, ResourceType,
)

import agent
import members
import security
import transactions

TIMEOUT = 120


def result(futures):
    try:
        return next(iter(futures.values())).result(TIMEOUT)
    except KafkaException as error:
        raise agent.KafkaCode(error.args[0].code(), error.args[0].str())


def seen(message):
    kind, timestamp = message.timestamp()
    return agent.seen(message.offset(), timestamp, kind - 1, message.key(), message.value(), message.headers())


class Member(members.Member):
    def __init__(self, base, c):
        super().__init__(c)
        self.config = {**base, "group.id": c["group"], "auto.offset.reset": c["reset"]}
        self.config["enable.auto.commit"] = c["commit"] == "auto"
        new = c["protocol"] == "consumer"
        if new:
            self.config["group.protocol"] = "consumer"
        if c.get("strategy") is not None:
            self.config["group.remote.assignor" if new else "partition.assignment.strategy"] = c["strategy"]
        if c.get("instance") is not None:
            self.config["group.instance.id"] = c["instance"]
        if c.get("session_ms") is not None and not new:
            self.config["session.timeout.ms"] = c["session_ms"]
            self.config["heartbeat.interval.ms"] = members.HEARTBEAT_MS
            # If a broker dies before it answers the first Metadata request of a subscription, librdkafka
            # sends no JoinGroup until its next periodic refresh, which is five minutes later by default.
            self.config["topic.metadata.refresh.interval.ms"] = 10_000
        self.incremental = new or c.get("strategy") == "cooperative-sticky"

    def open(self):
        self.consumer = Consumer(self.config)
        pairs = lambda partitions: [(p.topic, p.partition) for p in partitions]
        self.consumer.subscribe(
            self.command.get("topics") or [self.command["pattern"]],
            on_assign=lambda _, partitions: self.on_assigned(pairs(partitions), self.incremental),
            on_revoke=lambda _, partitions: self.on_revoked(pairs(partitions)),
            on_lost=lambda _, partitions: self.on_revoked(pairs(partitions), "lost"),
        )

    def poll(self):
        batch = []
        for message in self.consumer.consume(500, 0.1):
            if message.error() is None:
                batch.append((message.topic(), message.partition(), message.offset()))
            elif not message.error().retriable():
                self.events.append(["error", message.error().str()])
        return batch

    def commit_now(self, offsets):
        told = self.consumer.commit(
            offsets=[TopicPartition(topic, partition, offset) for (topic, partition), offset in offsets.items()],
            asynchronous=False,
        )
        for partition in told:
            if partition.error is not None:
                raise KafkaException(partition.error)

    def close(self):
        self.consumer.close()


class Client(members.Members, transactions.Transactions):
    member_class = Member

    def __init__(self, bootstrap):
        transactions.Transactions.__init__(self)
        self.base = {"bootstrap.servers": bootstrap, **security.of_librdkafka()}
        self.admin = AdminClient(self.base)
        self.producers = {}
        self.reader = None
        self.stream = None

    def hello(self, _):
        return {"client": f"confluent-kafka {confluent_kafka.__version__}, librdkafka {confluent_kafka.libversion()[0]}"}

    # Administration

    def create_topic(self, c):
        result(self.admin.create_topics([NewTopic(c["topic"], c["partitions"], config=c["configs"])]))

    def list_topics(self, _):
        return {"topics": list(self.admin.list_topics(timeout=TIMEOUT).topics)}

    def describe_topic(self, c):
        topic = self.admin.list_topics(c["topic"], timeout=TIMEOUT).topics[c["topic"]]
        if topic.error is not None:
            raise agent.KafkaCode(topic.error.code(), topic.error.str())
        return {"partitions": len(topic.partitions), "leaders": [p.leader for p in topic.partitions.values()]}

    def describe_configs(self, c):
        entries = result(self.admin.describe_configs([ConfigResource(ResourceType.TOPIC, c["topic"])]))
        return {"configs": {name: entry.value for name, entry in entries.items()}}

    def alter_configs(self, c):
        entries = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in c["configs"].items()
        ]
        resource = ConfigResource(ResourceType.TOPIC, c["topic"], incremental_configs=entries)
        result(self.admin.incremental_alter_configs([resource]))

    def create_partitions(self, c):
        result(self.admin.create_partitions([NewPartitions(c["topic"], c["total"])]))

    def delete_records(self, c):
        deleted = result(self.admin.delete_records([TopicPartition(c["topic"], c["partition"], c["before"])]))
        return {"low_watermark": deleted.low_watermark}

    def delete_topic(self, c):
        result(self.admin.delete_topics([c["topic"]]))

    # Records

    def producer(self, c):
        config = dict(self.base)
        if c.get("codec") is not None:
            config["compression.type"] = c["codec"]
            config["linger.ms"] = 20  # whole batches, so that there is something to compress
        if c.get("acks") is not None:
            config["acks"] = c["acks"]
        if c.get("idempotence") is not None:
            config["enable.idempotence"] = c["idempotence"]
        name = repr(config)
        if name not in self.producers:
            self.producers[name] = Producer(config)
        return self.producers[name]

    def send(self, c, records):
        producer = self.producer(c)
        reports = []

        def delivered(error, message):
            # acks=0 has no offset to tell. (A message without a value is false: no `and` here.)
            offset = None if message is None else message.offset()
            reports.append((error, -1 if offset is None else offset))

        for partition, key, value, headers, timestamp in records:
            kind = {} if timestamp is None else {"timestamp": timestamp}
            while True:
                try:
                    producer.produce(
                        c["topic"], partition=partition, key=key, value=value, headers=headers, on_delivery=delivered, **kind
                    )
                    break
                except BufferError:
                    producer.poll(0.1)
        left = producer.flush(TIMEOUT)
        for error, _ in reports:
            if error is not None:
                raise agent.KafkaCode(error.code(), error.str())
        if left:
            raise TimeoutError(f"{left} records not acknowledged after {TIMEOUT} s")
        return [offset for _, offset in reports]

    def produce(self, c):
        return {"offsets": self.send(c, [(c["partition"], *r) for r in agent.records_of(c)])}

    def produce_numbers(self, c):
        offsets = self.send(c, [(p, None, v, None, None) for p, v in agent.numbered(c)])
        return {"acknowledged": len(offsets)}

    def consumer(self):
        if self.reader is None:
            # librdkafka wants a group id even where no group is ever joined.
            self.reader = Consumer({**self.base, "group.id": "unused", "enable.auto.commit": False})
        return self.reader

    def consume(self, c):
        consumer = self.consumer()
        consumer.assign([TopicPartition(c["topic"], c["partition"], c["from"])])
        records = []
        deadline = time.monotonic() + TIMEOUT
        while len(records) < c["count"]:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{len(records)} of {c['count']} records after {TIMEOUT} s")
            for message in consumer.consume(c["count"] - len(records), 0.2):
                if message.error() is not None:
                    raise agent.KafkaCode(message.error().code(), message.error().str())
                records.append(seen(message))
        consumer.unassign()
        return {"records": records}

    def consume_to_end(self, c):
        """All records of each partition of a topic, with `read_committed` if `committed` is true."""
        level = "read_committed" if c["committed"] else "read_uncommitted"
        settings = {"isolation.level": level, "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10}
        consumer = Consumer({**self.base, "group.id": "unused", "enable.auto.commit": False, **settings})
        partitions = [[] for _ in range(self.describe_topic(c)["partitions"])]
        unfinished = set(range(len(partitions)))
        consumer.assign([TopicPartition(c["topic"], partition, OFFSET_BEGINNING) for partition in unfinished])
        while unfinished:
            message = consumer.poll(TIMEOUT)
            if message is None:
                raise TimeoutError(f"the partitions {unfinished} have no end after {TIMEOUT} s")
            if message.error() is None:
                partitions[message.partition()].append(seen(message))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                raise agent.KafkaCode(message.error().code(), message.error().str())
        consumer.close()
        return {"partitions": partitions}

    def offsets(self, c):
        low, high = self.consumer().get_watermark_offsets(TopicPartition(c["topic"], c["partition"]), TIMEOUT)
        return {"begin": low, "end": high}

    def offset_for_time(self, c):
        asked = TopicPartition(c["topic"], c["partition"], c["timestamp"])
        found = self.consumer().offsets_for_times([asked], TIMEOUT)[0]
        if found.error is not None:
            raise agent.KafkaCode(found.error.code(), found.error.str())
        return {"offset": None if found.offset < 0 else found.offset}

    # Groups

    def committed(self, c):
        told = result(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(c["group"])]))
        return {
            "offsets": {str(p.partition): p.offset for p in told.topic_partitions if p.topic == c["topic"] and p.offset >= 0}
        }

    def commit_standalone(self, c):
        consumer = Consumer({**self.base, "group.id": c["group"], "enable.auto.commit": False})
        partition = TopicPartition(c["topic"], c["partition"], c["offset"])
        try:
            consumer.assign([partition])
            told = consumer.commit(offsets=[partition], asynchronous=False)
            if told[0].error is not None:
                raise agent.KafkaCode(told[0].error.code(), told[0].error.str())
        except KafkaException as error:
            raise agent.KafkaCode(error.args[0].code(), error.args[0].str())
        finally:
            consumer.close()

    def list_groups(self, _):
        return {"groups": [group.group_id for group in self.admin.list_consumer_groups().result(TIMEOUT).valid]}

    def describe_group(self, c):
        told = result(self.admin.describe_consumer_groups([c["group"]]))
        return {"state": told.state.name.title().replace("_", ""), "members": len(told.members)}

    def delete_group(self, c):
        result(self.admin.delete_consumer_groups([c["group"]]))

    # Transactions

    def call(self, method, *arguments):
        try:
            return method(*arguments)
        except KafkaException as error:
            raise agent.KafkaCode(error.args[0].code(), error.args[0].str())

    def transactional(self, name):
        producer = Producer({**self.base, "transactional.id": name, "transaction.timeout.ms": 600_000})
        self.call(producer.init_transactions, TIMEOUT)
        return producer

    def write(self, producer, topic, records):
        # No `on_delivery`: the library calls it with the exception of a fatal error already set, which Python reports as
        # another error. `flush` raises that exception.
        for partition, value in records:
            self.call(lambda: producer.produce(topic, value, partition=partition))
        left = self.call(producer.flush, TIMEOUT)
        if left:
            raise TimeoutError(f"{left} records not acknowledged after {TIMEOUT} s")

    def isolated(self, committed, group):
        level = "read_committed" if committed else "read_uncommitted"
        return Consumer(
            {
                **self.base, "group.id": group or "unused", "isolation.level": level, "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
            }
        )

    def begin(self, consumer, topic, partitions):
        if partitions is None:
            consumer.subscribe([topic])
        else:
            consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])

    def poll(self, consumer):
        return [(m.partition(), m.offset(), m.value()) for m in consumer.consume(500, 0.2) if m.error() is None]

    def send_offsets(self, producer, consumer, group, topic, offsets):
        positions = [TopicPartition(topic, partition, offset) for partition, offset in offsets.items()]
        self.call(producer.send_offsets_to_transaction, positions, consumer.consumer_group_metadata())

    # A stream that goes on while the broker dies and comes back

    def stream_start(self, c):
        config = {**self.base, "enable.idempotence": True, "linger.ms": 5}
        self.stream = Stream(config, c["topic"], c["partitions"], c.get("pause_ms", 1.5) / 1000)

    def stream_status(self, _):
        return self.stream.status()

    def stream_stop(self, _):
        return self.stream.stop()


class Stream:
    def __init__(self, config, topic, partitions, pause):
        self.producer = Producer({**config, "message.timeout.ms": 120_000, "reconnect.backoff.max.ms": 500})
        self.topic = topic
        self.pause = pause
        self.sent = [0] * partitions
        self.acknowledged = [0] * partitions
        self.failed = []
        self.stopping = False
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def delivered(self, error, message):
        if error is not None:
            self.failed.append(error.str())
        else:
            self.acknowledged[message.partition()] += 1

    def run(self):
        while not self.stopping:
            for partition, number in enumerate(self.sent):
                self.producer.produce(
                    self.topic, partition=partition, value=b"%d" % number, on_delivery=self.delivered
                )
                self.sent[partition] += 1
            # The pace leaves room for the records that wait for the broker.
            time.sleep(self.pause if len(self.producer) < 20_000 else 0.1)
            self.producer.poll(0)
        self.producer.flush(120)

    def status(self):
        return {"sent": self.sent, "acknowledged": self.acknowledged, "failed": self.failed[:5]}

    def stop(self):
        self.stopping = True
        self.thread.join(120)
        return self.status()


if __name__ == "__main__":
    agent.serve(Client(sys.argv[1]))
