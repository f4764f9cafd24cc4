"""Clients that stay while their cluster moves from Kafka with ZooKeeper to ketcd. They log in as alice.

staying.py BOOTSTRAP run             a producer, a group member and an open transaction, which SIGUSR1 commits
staying.py BOOTSTRAP read TOPIC      prints the committed records of three partitions
"""

import itertools
import signal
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

SETTINGS = {
    "bootstrap.servers": sys.argv[1], "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "alice", "sasl.password": "secret", "log_level": 0,
}


def describe(message):
    return f"{message.partition()} {message.offset()} {message.value().decode()}"


def transact(may_commit):
    producer = Producer({**SETTINGS, "transactional.id": "payer", "transaction.timeout.ms": 900_000})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("payments", "aborted", partition=0)
    producer.flush()
    producer.abort_transaction()
    producer.begin_transaction()
    producer.produce("payments", "before", partition=0)
    producer.flush()
    sys.stdout.write("transaction is open\n")

    may_commit.wait()
    producer.produce("payments", "after", partition=0)
    producer.commit_transaction()
    sys.stdout.write("transaction is committed\n")


def run():
    may_commit = threading.Event()
    signal.signal(signal.SIGUSR1, lambda *_: may_commit.set())
    threading.Thread(target=transact, args=[may_commit]).start()
    last = time.monotonic()

    def report(error, message):
        nonlocal last
        waited_ms = round((time.monotonic() - last) * 1000)
        last = time.monotonic()
        sys.stdout.write(f"failed {error}\n" if error else f"acknowledged {describe(message)} {waited_ms}\n")

    producer = Producer({**SETTINGS, "enable.idempotence": True, "message.timeout.ms": 900_000})
    consumer = Consumer({**SETTINGS, "group.id": "librdkafka", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    for number in itertools.count():
        producer.produce("orders", f"librdkafka-{number}", partition=number % 3, on_delivery=report)
        producer.poll(0)
        for message in consumer.consume(1000, 0.05):
            if not message.error():
                sys.stdout.write(f"consumed {describe(message)}\n")


def read(topic):
    # Only an empty response shows the end, and the producers go on.
    consumer = Consumer({**SETTINGS, "group.id": "none", "enable.auto.commit": False, "enable.partition.eof": True,
                         "fetch.wait.max.ms": 0})
    for partition in range(3):
        consumer.assign([TopicPartition(topic, partition, 0)])
        while not (message := consumer.poll(120)).error():
            print(describe(message))
        if message.error().code() != KafkaError._PARTITION_EOF:
            raise KafkaException(message.error())


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    {"run": run, "read": read}[sys.argv[2]](*sys.argv[3:])
