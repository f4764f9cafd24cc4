"""Reads a record of the topic t, and drains its coordinator between the assignment and the request for the committed offsets.

    moved_coordinator.py KETCD BOOTSTRAP ISOLATION_LEVEL
"""

import subprocess
import sys

from confluent_kafka import Consumer

OFFSETS = "__consumer_offsets"

ketcd, bootstrap, isolation = sys.argv[1:]
consumer = Consumer({
    "bootstrap.servers": bootstrap, "group.id": isolation, "isolation.level": isolation, "auto.offset.reset": "earliest",
    # An earlier heartbeat would find the new coordinator.
    "heartbeat.interval.ms": 15_000,
})


def drain_coordinator(*_):
    coordinator = consumer.list_topics(OFFSETS).topics[OFFSETS].partitions[0].leader
    subprocess.run([ketcd, "cluster", "drain", str(coordinator), "-b", bootstrap], check=True)


consumer.subscribe(["t"], on_assign=drain_coordinator)
while (message := consumer.poll(90)) is not None and message.error():
    print(message.error(), file=sys.stderr)
assert message is not None, "no record has arrived"
