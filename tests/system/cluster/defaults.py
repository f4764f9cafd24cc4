"""librdkafka with its default settings. `tests/harness/src/links/clients.rs` says what it does and prints."""

import itertools
import json
import os
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer

PARTITIONS = range(3)
PACE_SECONDS = 0.3
PADDING = "z" * 2000


def note(op, **fields):
    client = f"librdkafka {threading.current_thread().name}"
    line = {"at": int(time.time() * 1000), "client": client, "op": op, **fields}
    os.write(1, (json.dumps(line) + "\n").encode())


def value(first, partition, number):
    return f"{first + partition}/{number}/{PADDING}"


def note_ack(first, partition, number):
    note("send", state="ok", partition=partition, producer=first + partition, first=number, count=1)


def note_commit(records, partitions):
    ends = {record.partition(): record.offset() + 1 for record in records}
    for partition in ends.keys() & partitions:
        note("commit", state="ok", partition=partition, offset=ends[partition])


def produce(settings, topic, first):
    def delivered(error, record):
        if error:
            note("error", why=str(error))
        else:
            note_ack(first, record.partition(), int(record.value().split(b"/")[1]))

    producer = Producer(settings)
    for number in itertools.count():
        for partition in PARTITIONS:
            producer.produce(topic, value(first, partition, number), partition=partition, on_delivery=delivered)

        due = time.monotonic() + PACE_SECONDS
        while (left := due - time.monotonic()) > 0:
            producer.poll(left + 0.001)


def retry(call):
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact(settings, first):
    """After an error a new producer takes over, which aborts the open transaction."""
    producer = None
    for number in itertools.count():
        time.sleep(PACE_SECONDS)
        try:
            if producer is None:
                producer = Producer(settings)
                retry(producer.init_transactions)
            producer.begin_transaction()
            for partition in PARTITIONS:
                producer.produce("transactions", value(first, partition, number), partition=partition)
            retry(producer.commit_transaction)
        except KafkaException as error:
            note("error", why=str(error))
            producer = None
        else:
            for partition in PARTITIONS:
                note_ack(first, partition, number)


def without_errors(records):
    for record in records:
        if record.error():
            note("error", why=str(record.error()))
    return [record for record in records if not record.error()]


def read_in_group(consumer):
    if records := without_errors(consumer.consume(10_000, 0)):
        results = consumer.commit(asynchronous=False)
        note_commit(records, {result.partition for result in results if result.error is None})


def read_in_share_group(consumer):
    if records := without_errors(consumer.poll(1)):
        results = consumer.commit_sync()
        note_commit(records, {result.partition for result, error in results.items() if error is None})


def consume(consumer, read, pace_seconds):
    consumer.subscribe(["acks-all"])
    while True:
        time.sleep(pace_seconds)
        try:
            read(consumer)
        except KafkaException as error:
            note("error", why=str(error))


def run(commands, bootstrap, first, transactional_id, group, share_group, request_timeout_ms=None):
    base = {"bootstrap.servers": bootstrap, "log_level": 0}
    producing = dict(base)
    if request_timeout_ms:
        producing |= {"request.timeout.ms": request_timeout_ms, "socket.timeout.ms": request_timeout_ms}

    flows = {
        "acks-all": lambda: produce(producing, "acks-all", int(first)),
        "acks-1": lambda: produce({**producing, "acks": 1}, "acks-1", int(first)),
        "transactions": lambda: transact({**base, "transactional.id": transactional_id}, int(first)),
        "group": lambda: consume(Consumer({**base, "group.id": group}), read_in_group, PACE_SECONDS),
        # Each poll fetches from only one broker.
        "share": lambda: consume(ShareConsumer({**base, "group.id": share_group}), read_in_share_group, PACE_SECONDS / 3),
    }
    for name, flow in flows.items():
        threading.Thread(name=name, target=flow, daemon=True).start()

    commands.get()
    # The threads may be in calls of the library that never return.
    os._exit(0)
