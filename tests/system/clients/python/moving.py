"""Fills a cluster with data of all kinds, and prints everything that clients can see of it.

moving.py fill BOOTSTRAP REPLICAS    writes topics, records, transactions, groups, users and access rules
moving.py state BOOTSTRAP            prints the state as JSON: the same before and after a move to another cluster
moving.py continue BOOTSTRAP         goes on with the groups and producers of `fill`, and prints what they read
"""

import hashlib
import json
import sys
import time

from confluent_kafka import (
    Consumer, ElectionType, KafkaError, KafkaException, Producer, ShareConsumer, TopicCollection, TopicPartition,
)
from confluent_kafka.admin import (
    AclBinding, AclBindingFilter, AclOperation, AclPermissionType, AdminClient, ConfigResource, NewTopic,
    ResourcePatternType, ResourceType, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion,
)
from kafka import KafkaConsumer, KafkaProducer

TIMEOUT = 120
RECORDS = 30_000
EVENTS = 3_000
TIME = 1_700_000_000_000
GROUPS = {"classic-group": "classic", "new-group": "consumer"}
# The group of the second client library, kafka-python, reads `events`.
EVENTS_GROUP = "kafka-python-group"


def each(futures):
    return {key: future.result() for key, future in futures.items()}


def fill(bootstrap, replicas):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topics = [
        ("orders", 3, {"retention.ms": "-1", "segment.bytes": "1048576"}),
        ("state", 2, {"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000"}),
        ("payments", 2, {}),
        ("events", 2, {}),
        ("large", 1, {"max.message.bytes": "8000000"}),
        ("jobs", 1, {}),
        ("empty", 1, {}),
        ("deleted", 1, {}),
    ]
    each(admin.create_topics([NewTopic(name, n, replicas, config=config) for name, n, config in topics]))
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "compression.type": codec})
        for i in range(RECORDS // 5):
            headers = [("codec", codec.encode())] if i % 7 == 0 else None
            producer.produce("orders", b"%d" % i * 5, str(i), partition=i % 3, timestamp=TIME + i, headers=headers)
            producer.produce("state", b"%d" % i, str(i % 100))
            producer.poll(0)
        producer.flush()
    producer = Producer({"bootstrap.servers": bootstrap, "message.max.bytes": 8_000_000})
    producer.produce("large", b"x" * 5_000_000)
    producer.produce("deleted", b"x")
    producer.flush()
    for name in ["committed", "aborted", "open"]:
        producer = Producer(
            {"bootstrap.servers": bootstrap, "transactional.id": name, "transaction.timeout.ms": 900_000})
        producer.init_transactions()
        producer.begin_transaction()
        for i in range(20):
            producer.produce("payments", name.encode(), partition=i % 2)
        producer.flush()
        if name == "committed":
            producer.commit_transaction()
        elif name == "aborted":
            producer.abort_transaction()
    producer = KafkaProducer(bootstrap_servers=bootstrap, acks="all", compression_type="gzip")
    for i in range(EVENTS):
        producer.send("events", b"%d" % i, b"%d" % (i % 10), headers=[("number", b"%d" % i)], partition=i % 2)
    producer.flush()
    producer.close()
    for group, protocol in GROUPS.items():
        read(bootstrap, group, protocol, RECORDS // 3)
    read_events(bootstrap, EVENTS // 3)
    each(admin.delete_topics(["deleted"]))
    rule = AclBinding(ResourceType.TOPIC, "orders", ResourcePatternType.PREFIXED, "User:alice", "*",
                      AclOperation.READ, AclPermissionType.ALLOW)
    each(admin.create_acls([rule]))
    password = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 8192)
    each(admin.alter_user_scram_credentials([UserScramCredentialUpsertion("alice", password, b"secret")]))


def read(bootstrap, group, protocol, count):
    """Reads and commits `count` records of orders. Returns their partitions and offsets."""
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "group.protocol": protocol,
                "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(settings)
    consumer.subscribe(["orders"])
    found = []
    while len(found) < count:
        message = consumer.poll(TIMEOUT)
        if message is None:
            raise SystemExit(f"{group}: only {len(found)} of {count} records came")
        if message.error():
            raise KafkaException(message.error())
        found.append((message.partition(), message.offset()))
    consumer.commit(asynchronous=False)
    consumer.close()
    return found


def read_events(bootstrap, count):
    """Same as `read`, of events, with kafka-python."""
    consumer = KafkaConsumer("events", bootstrap_servers=bootstrap, group_id=EVENTS_GROUP, auto_offset_reset="earliest",
                             enable_auto_commit=False, consumer_timeout_ms=TIMEOUT * 1000)
    found = []
    for message in consumer:
        found.append((message.partition, message.offset))
        if len(found) == count:
            break
    else:
        raise SystemExit(f"{EVENTS_GROUP}: only {len(found)} of {count} records came")
    consumer.commit()
    consumer.close()
    return found


def watermarks(bootstrap, consumer, at):
    """On a busy machine, Kafka 4.3.1 sometimes elects no leader when the broker with the only replica returns. Then it must be asked to."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return consumer.get_watermark_offsets(at, timeout=TIMEOUT)
        except KafkaException as error:
            if error.args[0].code() != KafkaError._UNKNOWN_PARTITION or time.monotonic() > deadline:
                raise
        time.sleep(1)
        # This also tells the consumer of a leader that was elected since: it would not ask for minutes.
        if consumer.list_topics(at.topic, timeout=TIMEOUT).topics[at.topic].partitions[at.partition].leader < 0:
            admin = AdminClient({"bootstrap.servers": bootstrap})
            print(f"{at.topic}-{at.partition} has no leader", admin.elect_leaders(ElectionType.PREFERRED, [at]).result(),
                  file=sys.stderr)


def records(bootstrap, isolation, topics):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.auto.commit": False,
                         "isolation.level": isolation, "enable.partition.eof": True, "auto.offset.reset": "error",
                         "fetch.wait.max.ms": 10})
    found = {}
    for topic, partitions in topics.items():
        for partition in partitions:
            at = TopicPartition(topic, partition)
            start, end = watermarks(bootstrap, consumer, at)
            consumer.assign([TopicPartition(topic, partition, start)])
            digest, count = hashlib.sha256(), 0
            while (message := consumer.poll(TIMEOUT)) is not None and not message.error():
                fields = (message.offset(), message.timestamp(), message.key(), message.value(), message.headers())
                digest.update(repr(fields).encode())
                count += 1
            if message is None:
                raise SystemExit(f"{topic}-{partition}: no end after {count} records")
            found[f"{topic}-{partition}"] = [start, end, count, digest.hexdigest()]
    times = [TopicPartition("orders", partition, TIME + 3_000) for partition in range(3)]
    found["by time"] = [at.offset for at in consumer.offsets_for_times(times, timeout=TIMEOUT)]
    consumer.close()
    return found


def do_jobs(bootstrap: str, count: int) -> list[int]:
    """Adds `count` jobs, and returns the offsets that their share group gets until it has as many."""
    producer = Producer({"bootstrap.servers": bootstrap})
    for _ in range(count):
        producer.produce("jobs", b"job")
    producer.flush()
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": "workers", "max.poll.records": 10})
    consumer.subscribe(["jobs"])
    offsets: list[int] = []
    deadline = time.monotonic() + TIMEOUT
    while len(offsets) < count and time.monotonic() < deadline:
        offsets += [message.offset() for message in consumer.poll(0.2)]
        consumer.commit_sync()
    consumer.close()
    return offsets


def state(bootstrap):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    metadata = admin.list_topics(timeout=TIMEOUT)
    topics = {name: sorted(topic.partitions) for name, topic in sorted(metadata.topics.items())}
    own = {name: partitions for name, partitions in topics.items() if not name.startswith("__")}
    resources = [ConfigResource(ConfigResource.Type.TOPIC, name) for name in own]
    configs = {
        resource.name: {name: entry.value for name, entry in sorted(entries.items()) if entry.source == 1}
        for resource, entries in each(admin.describe_configs(resources)).items()
    }
    committed = {}
    for group, topic in [*((group, "orders") for group in GROUPS), (EVENTS_GROUP, "events")]:
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group})
        wanted = [TopicPartition(topic, partition) for partition in topics[topic]]
        committed[group] = [at.offset for at in consumer.committed(wanted, timeout=TIMEOUT)]
        consumer.close()
    every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY,
                             AclPermissionType.ANY)
    users = {name: [str(info.mechanism) for info in user.scram_credential_infos]
             for name, user in each(admin.describe_user_scram_credentials(["alice"])).items()}
    return {
        "cluster": admin.describe_cluster().result().cluster_id,
        "topics": topics,
        "ids": {name: str(description.topic_id) for name, description in
                each(admin.describe_topics(TopicCollection(list(own)))).items()},
        "configs": configs,
        "all records": records(bootstrap, "read_uncommitted", own),
        "committed records": records(bootstrap, "read_committed", own),
        "committed offsets": committed,
        "access rules": [str(rule) for rule in admin.describe_acls(every).result()],
        "users": users,
    }


def go_on(bootstrap):
    result = {group: sorted(read(bootstrap, group, protocol, RECORDS - RECORDS // 3))
              for group, protocol in GROUPS.items()}
    result[EVENTS_GROUP] = sorted(read_events(bootstrap, EVENTS - EVENTS // 3))
    result["workers"] = do_jobs(bootstrap, 5)
    # The producer of the open transaction starts again: its transaction is aborted, and the records after it become visible.
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "open"})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce("payments", b"later", partition=0)
    producer.commit_transaction(TIMEOUT)
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "isolation.level": "read_committed"})
    consumer.assign([TopicPartition("payments", 0, 0)])
    values = []
    while not values or values[-1] != "later":
        message = consumer.poll(TIMEOUT)
        if message is None:
            raise SystemExit(f"payments: only {values} came")
        values.append(message.value().decode())
    consumer.close()
    result["payments"] = values
    return result


if __name__ == "__main__":
    task, bootstrap = sys.argv[1:3]
    if task == "fill":
        fill(bootstrap, int(sys.argv[3]))
        assert do_jobs(bootstrap, 30) == list(range(30))
    else:
        print(json.dumps({"state": state, "continue": go_on}[task](bootstrap), sort_keys=True))
