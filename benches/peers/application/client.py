"""An application with librdkafka: it writes keyed JSON events at a steady rate, and its groups read them.

    client.py BOOTSTRAP TOPIC PARTITIONS GROUPS [CA_FILE]

It prints "ready" when each group has read a record of each partition. Then it answers each line "RATE SECONDS" with the
median and the 99th percentile of the time from producer to consumer, in milliseconds.
"""

import json
import random
import sys
import time

from confluent_kafka import Consumer, Producer

TIME_LIMIT_S = 120
POLL_S = 0.002
EVENTS = [
    json.dumps({f"field_{i}": f"value {random.getrandbits(24)}" for i in range(16)}).encode() for _ in range(1000)
]


class Application:
    def __init__(self, settings: dict[str, str], topic: str, groups: int) -> None:
        self.topic = topic
        self.producer = Producer({**settings, "enable.idempotence": True, "compression.type": "lz4"})
        self.consumers = [
            Consumer({**settings, "group.id": f"{topic}-{group}", "auto.offset.reset": "earliest"})
            for group in range(groups)
        ]

    def use_each_partition(self, partitions: int) -> None:
        for partition in range(partitions):
            self.producer.produce(self.topic, b"0 ", partition=partition)
        if self.producer.flush(TIME_LIMIT_S) > 0:
            sys.exit("the first records are not acknowledged")

        for consumer in self.consumers:
            consumer.subscribe([self.topic])
        for consumer in self.consumers:
            if len(consumer.consume(partitions, TIME_LIMIT_S)) < partitions:
                sys.exit("the first records do not arrive")

    def latencies(self, rate: int, seconds: int) -> list[float]:
        """A record's time counts from when it was due, so a producer that falls behind does not hide the delay."""
        start = time.monotonic()
        sent = 0
        latencies: list[float] = []
        while len(latencies) < rate * seconds * len(self.consumers):
            elapsed = time.monotonic() - start
            if elapsed > seconds + TIME_LIMIT_S:
                sys.exit("the records do not arrive")

            while sent < min(elapsed, seconds) * rate and self.produce(sent, start + sent / rate):
                sent += 1
            self.producer.poll(0)
            latencies += self.consume()
        return sorted(latencies)

    def produce(self, number: int, due: float) -> bool:
        try:
            self.producer.produce(self.topic, b"%f " % due + EVENTS[number % len(EVENTS)], key=str(number))
        except BufferError:
            return False
        return True

    def consume(self) -> list[float]:
        latencies = []
        for consumer in self.consumers:
            messages = consumer.consume(1000, POLL_S if consumer is self.consumers[0] else 0)
            now = time.monotonic()
            latencies += [now - float((message.value() or b"").split(b" ", 1)[0]) for message in messages]
        return latencies


def main(bootstrap: str, topic: str, partitions: str, groups: str, ca_file: str = "") -> None:
    settings = {"bootstrap.servers": bootstrap, "log_level": "0", "socket.nagle.disable": "true"}
    if ca_file:
        settings |= {"security.protocol": "SSL", "ssl.ca.location": ca_file}

    application = Application(settings, topic, int(groups))
    application.use_each_partition(int(partitions))
    print("ready", flush=True)

    for line in sys.stdin:
        rate, seconds = map(int, line.split())
        latencies = application.latencies(rate, seconds)
        print(*(latencies[len(latencies) * percent // 100] * 1000 for percent in (50, 99)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
