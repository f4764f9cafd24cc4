"""Moves clients from one cluster to another while MirrorMaker copies the topic between them.

mirroring.py PROTOCOL fill FROM          creates the topic and an access rule, writes records, and lets both groups read them
mirroring.py PROTOCOL move FROM TO       moves the groups and the producer; prints how many records each group read twice
mirroring.py PROTOCOL finish TO          sets both groups to the end, after MirrorMaker has stopped
mirroring.py PROTOCOL forget BOOTSTRAP   deletes the topic, for the way back

PROTOCOL is the group protocol of the second group: `consumer`, or `classic` for a Kafka that has no other.

The value of a record is its number in its partition, so that a gap, a change of the order and a repetition are seen.
"""

import json
import sys
import threading
import time

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ConfigResource,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

TOPIC = "orders"
PARTITIONS = range(3)
CONFIG = {"cleanup.policy": "compact", "retention.ms": "987654321"}
RULE = AclBinding(ResourceType.TOPIC, TOPIC, ResourcePatternType.LITERAL, "User:alice", "*", AclOperation.READ,
                  AclPermissionType.ALLOW)
# This group moves while the producer writes to the old cluster.
BUSY = ("busy", "classic")
# This group moves when the producer has stopped. Its name is that of a sink connector.
CALM = ("connect-calm", sys.argv[1])
TIMEOUT = 120
STARTING = (KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_LOAD_IN_PROGRESS)


def quiet(settings):
    return {**settings, "log_level": 0}


def wait_for(what, expected, ask):
    """Asks a cluster until it has the expected state."""
    deadline = time.monotonic() + TIMEOUT
    while (found := ask()) != expected:
        if time.monotonic() > deadline:
            raise SystemExit(f"{what} after {TIMEOUT} s: {found} instead of {expected}")
        time.sleep(0.2)


def write(bootstrap, start, stop):
    """Writes records with the next numbers to all partitions until `stop(number)`. Returns the first number that is not used."""
    producer = Producer(quiet({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 0}))
    number = start
    while not stop(number):
        for partition in PARTITIONS:
            producer.produce(TOPIC, str(number), key=str(number), partition=partition)
        producer.flush()
        number += 1
    return number


def committed(bootstrap, group):
    """The value of the last record before each committed offset, and whether the offset is the end of the partition; or why it is unknown."""
    consumer = Consumer(quiet({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False}))
    found = []
    try:
        offsets = consumer.committed([TopicPartition(TOPIC, partition) for partition in PARTITIONS], timeout=TIMEOUT)
    except KafkaException as error:
        # librdkafka does not repeat this request while a new coordinator starts, as the Java client does.
        if error.args[0].code() not in STARTING:
            raise
        return str(error)
    for at in offsets:
        if at.offset <= 0:
            found.append((-1, False))
            continue
        end = consumer.get_watermark_offsets(at, timeout=TIMEOUT)[1]
        consumer.assign([TopicPartition(TOPIC, at.partition, at.offset - 1)])
        message = consumer.poll(TIMEOUT)
        if message is None or message.error():
            raise SystemExit(f"{group}: no record before its offset {at.offset} of {end} in {at.partition}: {message}")
        found.append((int(message.value()), at.offset == end))
    consumer.close()
    return found


def wait_for_offsets(bootstrap, group, last):
    """Waits until a group has read up to the record `last`, the end of every partition."""
    wait_for(f"offsets of {group}", [(last, True)] * len(PARTITIONS), lambda: committed(bootstrap, group))


class Reader:
    """A member of a group that checks the order of what it reads."""

    def __init__(self, bootstrap, group, last):
        self.name, self.last, self.twice = group[0], list(last), 0
        self.first = {}
        self.consumer = Consumer(quiet({
            "bootstrap.servers": bootstrap, "group.id": group[0], "group.protocol": group[1],
            "auto.offset.reset": "earliest", "enable.auto.commit": False}))
        self.consumer.subscribe([TOPIC])

    def read(self, number):
        """Reads until the record `number` came from each partition."""
        while min(self.last) < number:
            message = self.consumer.poll(TIMEOUT)
            if message is None:
                raise SystemExit(f"{self.name}: no record {number}: {self.last}")
            if message.error():
                if message.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART:
                    continue
                raise KafkaException(message.error())
            partition, value = message.partition(), int(message.value())
            if value > self.last[partition] + 1:
                raise SystemExit(f"{self.name} skipped from {self.last[partition]} to {value} in {partition}")
            self.twice += value <= self.last[partition]
            self.last[partition] = max(self.last[partition], value)

    def close(self):
        self.consumer.commit(asynchronous=False)
        self.consumer.close()
        return self.last


def fill(bootstrap):
    admin = AdminClient(quiet({"bootstrap.servers": bootstrap}))
    admin.create_topics([NewTopic(TOPIC, len(PARTITIONS), 1, config=CONFIG)])[TOPIC].result()
    admin.create_acls([RULE])[RULE].result()
    write(bootstrap, 0, lambda number: number == 100)
    for group in (BUSY, CALM):
        reader = Reader(bootstrap, group, [-1] * len(PARTITIONS))
        reader.read(99)
        reader.close()


def move(old, new):
    start = committed(old, BUSY[0])[0][0] + 1
    for group, _ in (BUSY, CALM):
        wait_for_offsets(new, group, start - 1)
    check_settings(new)

    stopped = threading.Event()
    result = []
    writer = threading.Thread(target=lambda: result.append(write(old, start, lambda _: stopped.wait(0.01))))
    writer.start()
    try:
        reader = Reader(old, BUSY, [start - 1] * 3)
        reader.read(start + 100)
        busy = Reader(new, BUSY, reader.close())
        busy.read(max(busy.last) + 100)
    finally:
        stopped.set()
        writer.join()
    end = result[0]
    reader = Reader(old, CALM, [start - 1] * 3)
    reader.read(end - 1)
    last = reader.close()
    wait_for_offsets(new, CALM[0], end - 1)

    end = write(new, end, lambda number: number == end + 100)
    calm = Reader(new, CALM, last)
    for reader in (busy, calm):
        reader.read(end - 1)
        reader.close()
    if calm.twice:
        raise SystemExit(f"the calm group read {calm.twice} records twice")
    print(json.dumps({"records": end, "read twice": busy.twice}))


def finish(bootstrap: str) -> None:
    """MirrorMaker learns a group's offsets only while it is empty. So it can write an old copy over the last commit of a moved group."""
    for group, _ in (BUSY, CALM):
        consumer = Consumer(quiet({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False}))
        ends = [consumer.get_watermark_offsets(TopicPartition(TOPIC, index), timeout=TIMEOUT)[1] for index in PARTITIONS]
        consumer.commit(offsets=[TopicPartition(TOPIC, index, ends[index]) for index in PARTITIONS], asynchronous=False)
        consumer.close()


def check_settings(bootstrap):
    admin = AdminClient(quiet({"bootstrap.servers": bootstrap}))
    topic = ConfigResource(ConfigResource.Type.TOPIC, TOPIC)

    def own_settings() -> dict[str, str]:
        entries = admin.describe_configs([topic])[topic].result()
        return {name: entry.value for name, entry in entries.items() if entry.source == 1 and name in CONFIG}

    wait_for("configuration", CONFIG, own_settings)
    rules = AclBindingFilter(ResourceType.TOPIC, TOPIC, ResourcePatternType.LITERAL, None, None, AclOperation.ANY,
                             AclPermissionType.ANY)
    wait_for("access rules", [RULE], lambda: admin.describe_acls(rules).result())


def forget(bootstrap):
    admin = AdminClient(quiet({"bootstrap.servers": bootstrap}))
    admin.delete_topics([TOPIC])[TOPIC].result()
    wait_for("the topic exists", False, lambda: TOPIC in admin.list_topics(timeout=TIMEOUT).topics)


if __name__ == "__main__":
    {"fill": fill, "move": move, "finish": finish, "forget": forget}[sys.argv[2]](*sys.argv[3:])
