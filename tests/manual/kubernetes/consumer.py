"""consumer.py BOOTSTRAP TOPIC KEY=VALUE...: prints the values of a topic with librdkafka. Unlike kcat, it continues after an error."""
import sys

from confluent_kafka import Consumer

bootstrap, topic, *settings = sys.argv[1:]
defaults = {"bootstrap.servers": bootstrap, "group.id": "librdkafka", "auto.offset.reset": "earliest"}
consumer = Consumer(defaults | dict(setting.split("=", 1) for setting in settings))
consumer.subscribe([topic])
while True:
    record = consumer.poll()
    if record.error():
        print(record.error(), file=sys.stderr)
    else:
        print(record.value().decode(), flush=True)
