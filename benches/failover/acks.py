"""Sends a record to every partition each few milliseconds with the client's default settings; prints each acknowledgement.

    acks.py librdkafka|kafka-python BOOTSTRAP TOPIC PARTITIONS

A line is the partition and the Unix time in ms. The program ends with its standard input.
"""
import os
import sys
import threading
import time

PAUSE = 0.005


def acknowledged(partition):
    sys.stdout.write(f"{partition} {time.time() * 1000:.1f}\n")


def librdkafka(bootstrap, topic, partitions):
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0})

    def delivered(error, message):
        if error is None:
            acknowledged(message.partition())

    def step():
        for partition in range(partitions):
            producer.produce(topic, partition=partition, value=b"x" * 100, on_delivery=delivered)
        # Answers are taken as they come, not after the pause.
        until = time.monotonic() + PAUSE
        while (left := until - time.monotonic()) > 0:
            producer.poll(left)

    return step


def kafka_python(bootstrap, topic, partitions):
    from kafka import KafkaProducer

    producer = KafkaProducer(bootstrap_servers=bootstrap.split(","))

    def step():
        for partition in range(partitions):
            sent = producer.send(topic, b"x" * 100, partition=partition)
            sent.add_callback(lambda metadata: acknowledged(metadata.partition))
        time.sleep(PAUSE)

    return step


def listen():
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    client, bootstrap, topic, partitions = sys.argv[1:]
    threading.Thread(target=listen, daemon=True).start()
    step = {"librdkafka": librdkafka, "kafka-python": kafka_python}[client](bootstrap, topic, int(partitions))
    while True:
        step()
        sys.stdout.flush()
