"""Lets a Kafka with ZooKeeper write the message formats 0 and 1.

old_formats.py BOOTSTRAP fill [REPLICAS]    creates the topics
old_formats.py BOOTSTRAP read               prints all their records
"""

import sys
import time

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
)

CLIENT = {"bootstrap.servers": sys.argv[1], "log_level": 0}
KEY = "message.format.version"
VERSIONS = ["0.9.0", "0.10.2", "2.7"]
COMPACTED = {"cleanup.policy": "compact", "segment.bytes": "20000", "min.cleanable.dirty.ratio": "0"}
# The formats in which each topic is written, one after another, and its settings.
TOPICS = {
    "zero": ([0], {}),
    "one": ([1], {"segment.bytes": "20000"}),
    "appended": ([1], {"message.timestamp.type": "LogAppendTime"}),
    "mixed": ([0, 1, 2], {}),
    "lowered": ([2, 1, 2], {}),
    "compacted": ([0, 1, 2, 2], COMPACTED),
}


def configure(admin, topic, key, value):
    entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", topic, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result()


def write(topic, label):
    for codec in ["none", "gzip", "snappy", "lz4"]:
        producer = Producer({**CLIENT, "compression.type": codec, "linger.ms": 100, "batch.num.messages": 50})
        producer.list_topics(topic)
        for n in range(150):
            # Compaction leaves gaps inside of the batches.
            key = "repeated" if n % 3 else f"{label}-{codec}-{n}"
            producer.produce(topic, None if n % 50 == 7 else f"value {n} " * 8, key, timestamp=1_700_000_000_000 + n)
        producer.flush()


def fill(replicas="2"):
    admin = AdminClient(CLIENT)
    for topic, (formats, settings) in TOPICS.items():
        settings = {**settings, KEY: VERSIONS[formats[0]], "retention.ms": "-1"}
        admin.create_topics([NewTopic(topic, 1, int(replicas), config=settings)])[topic].result()
        for label, number in enumerate(formats):
            configure(admin, topic, KEY, VERSIONS[number])
            write(topic, label)
    while sum(1 for offset, *_ in records("compacted") if offset < 1200) > 400:
        time.sleep(0.1)


def records(topic):
    consumer = Consumer({**CLIENT, "group.id": "none", "enable.auto.commit": False, "enable.partition.eof": True,
                         "check.crcs": True, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, 0)])
    while not (message := consumer.poll(120)).error():
        kind, timestamp = message.timestamp()
        yield message.offset(), message.key(), message.value(), timestamp > 0 and (kind, timestamp)
    if message.error().code() != KafkaError._PARTITION_EOF:
        raise KafkaException(message.error())


def read():
    for topic in TOPICS:
        for record in records(topic):
            # The cleaner may still remove these.
            if topic != "compacted" or record[1] != b"repeated":
                print(topic, *record)


if __name__ == "__main__":
    {"fill": fill, "read": read}[sys.argv[2]](*sys.argv[3:])
