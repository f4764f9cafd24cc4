"""Produces or consumes records of 1,000 bytes with librdkafka; prints the seconds that it took.

    librdkafka.py produce|consume BOOTSTRAP TOPIC RECORDS
"""
import sys
import time

from confluent_kafka import Consumer, Producer


def produce(bootstrap: str, topic: str, records: int) -> float:
    producer = Producer({"bootstrap.servers": bootstrap})
    value = b"x" * 1000
    begun = time.monotonic()
    for _ in range(records):
        while True:
            try:
                producer.produce(topic, value)
                break
            except BufferError:
                producer.poll(0.01)
    assert producer.flush(60) == 0, "every record is acknowledged"
    return time.monotonic() - begun


def consume(bootstrap: str, topic: str, records: int) -> float:
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": f"bench-{time.time()}",
            "auto.offset.reset": "earliest",
            # With the default, the client pauses for a second whenever it has 100,000 unread records.
            "fetch.queue.backoff.ms": 1,
        }
    )
    consumer.subscribe([topic])
    begun, read = 0.0, 0
    while read < records:
        messages = consumer.consume(10_000, timeout=60)
        assert messages, "records arrive"
        # The time for joining the group does not count.
        begun = begun or time.monotonic()
        read += len(messages)
    elapsed = time.monotonic() - begun
    consumer.close()
    return elapsed


if __name__ == "__main__":
    action, bootstrap, topic, records = sys.argv[1:]
    print({"produce": produce, "consume": consume}[action](bootstrap, topic, int(records)))
