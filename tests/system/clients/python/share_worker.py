"""A member of a share group. `tests/harness/src/share_workers.rs` says what it does and prints.

Arguments: BOOTSTRAP GROUP TOPIC POLL_RECORDS.
"""

import sys
import threading

from confluent_kafka import AcknowledgeType, ShareConsumer


def work(consumer: ShareConsumer) -> None:
    finished = []
    for record in consumer.poll(0.1):
        if record.error():
            raise SystemExit(record.error())
        print("got", record.partition(), record.offset(), record.delivery_count(), flush=True)
        if record.offset() % 10 == 3 and record.delivery_count() == 1:
            consumer.acknowledge(record, AcknowledgeType.RELEASE)
        else:
            consumer.acknowledge(record, AcknowledgeType.REJECT if record.offset() % 10 == 7 else AcknowledgeType.ACCEPT)
            finished.append(record)
    stored = {partition.partition for partition, error in consumer.commit_sync(30).items() if error is None}
    for record in finished:
        if record.partition() in stored:
            print("done", record.partition(), record.offset(), record.delivery_count(), flush=True)


def main(bootstrap: str, group: str, topic: str, poll_records: str) -> None:
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit",
                              "max.poll.records": int(poll_records), "fetch.wait.max.ms": 100, "log_level": 0})
    consumer.subscribe([topic])
    reader = threading.Thread(target=sys.stdin.read, daemon=True)
    reader.start()
    while reader.is_alive():
        work(consumer)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
