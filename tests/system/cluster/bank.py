"""Transfers between accounts as transactions of librdkafka, as in Bank.java. bank/mod.rs describes the arguments, the records and the
commands; history.rs the output."""
import faulthandler
import json
import os
import random
import signal
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

import librdkafka
from librdkafka import RECOVERY, STOPPING

# Of 100 transactions, this many are left open and this many are aborted.
LEFT_OPEN, ABORTED = 2, 12
ACCOUNTS = 1000
# An outcome that takes longer than this is an error.
ENDS_WITHIN = 150
# The longest time that one call waits, in seconds.
CALL = 20
# `send_offsets_to_transaction` may ignore its timeout and never return if the group's coordinator has left the metadata:
# https://github.com/confluentinc/librdkafka/issues/5456 and 5511. After this time, a new copier takes over.
HANGS_AFTER = 2 * CALL

# Held while a thread writes a line.
output = threading.Lock()


def note(client, op, **fields):
    with output:
        librdkafka.note(client, op, **fields)
        sys.stdout.flush()


def note_client(client):
    with output:
        librdkafka.note_client(client)


def done(what):
    with output:
        librdkafka.done(what)
# Errors of the consumer's calls that librdkafka does not repeat itself.
AGAIN = (
    KafkaError._TIMED_OUT, KafkaError._TRANSPORT, KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
)


def repeat(call, *arguments):
    """Repeats a call after errors that allow it, as the documentation of the producer demands."""
    deadline = time.monotonic() + ENDS_WITHIN
    while True:
        try:
            return call(*arguments)
        except KafkaException as failure:
            error = failure.args[0]
            # Messages that timed out have the same code as a call that did, but the transaction has to be aborted.
            may_repeat = not error.fatal() and (error.retriable() or error.code() in AGAIN)
            if error.txn_requires_abort() or not may_repeat:
                raise
            if time.monotonic() > deadline:
                raise TimeoutError(f"no outcome within {ENDS_WITHIN} s: {error}") from failure


class Replaced(Exception):
    """Another thread uses the transactional id."""


class Bank:
    def __init__(self, bootstrap, topic, partitions, first, senders, per_second, timeout_ms, receipts):
        self.topic, self.partitions, self.first = topic, int(partitions), int(first)
        self.senders, self.per_second, self.receipts = int(senders), float(per_second), int(receipts)
        self.stopped = threading.Event()
        # To look into a failure: KETCD_TEST_LIBRDKAFKA_DEBUG=eos,msg.
        debug = os.environ.get("KETCD_TEST_LIBRDKAFKA_DEBUG")
        logging = {"debug": debug, "log_level": 7} if debug else {"log_level": 2}
        self.producing = {
            **RECOVERY, "bootstrap.servers": bootstrap, "transaction.timeout.ms": int(timeout_ms), "linger.ms": 5,
            "socket.timeout.ms": 10_000, **logging,
        }
        # Without the event for the end of a partition, nothing shows that only aborted records and markers are left.
        self.consuming = {
            **RECOVERY, "bootstrap.servers": bootstrap, "isolation.level": "read_committed", "enable.auto.commit": False,
            "auto.offset.reset": "error", "enable.partition.eof": True, "socket.timeout.ms": 10_000, "log_level": 2,
        }


class Positions:
    """Consumes, and knows the position in each partition."""

    def __init__(self, client, config, topic):
        self.client, self.topic = client, topic
        self.consumer = Consumer(config)
        self.next = {}

    def start(self, offsets):
        self.next = dict(offsets)
        self.consumer.assign([TopicPartition(self.topic, partition, offset) for partition, offset in offsets.items()])

    def poll(self):
        """The new records by partition."""
        found = {}
        for message in self.consumer.consume(5000, 0.2):
            error = message.error()
            if error is None:
                found.setdefault(message.partition(), []).append(message)
            elif error.code() == KafkaError._PARTITION_EOF:
                self.next[message.partition()] = message.offset()
            elif error.fatal() or error.code() in STOPPING:
                note(self.client, "error", why=f"consume: {error}")
        for partition, messages in found.items():
            self.next[partition] = max(self.next[partition], messages[-1].offset() + 1)
        return found

    def are_at(self, ends):
        return ends is not None and all(self.next[partition] >= end for partition, end in ends.items())


class Transactional(threading.Thread):
    """A producer with its transactional id. After an error that it cannot go on from, a new one takes its place."""

    def __init__(self, bank, number):
        super().__init__(daemon=True)
        self.bank, self.number = bank, number
        self.client = f"librdkafka-{number}"
        self.random = random.Random(number)
        self.producer = None

    def run(self):
        try:
            note_client(self.client)
            self.open()
            self.work()
        except Replaced:
            pass
        except Exception as failure:
            note(self.client, "error", why=f"stopped: {failure!r}")

    def open(self):
        # The old producer does not abort its transaction: as after a crash.
        self.producer = Producer({**self.bank.producing, "transactional.id": f"bank-{self.number}"})
        repeat(self.producer.init_transactions, CALL)

    def transaction(self, sending, chance):
        """Runs `sending` in a transaction and ends it. Returns its state and, after an error, why."""
        committing = False
        try:
            self.producer.begin_transaction()
            sending()
            if chance < LEFT_OPEN:
                self.producer.flush(CALL)
                self.open()
                return "fail", "left open"
            if chance < LEFT_OPEN + ABORTED:
                self.producer.flush(CALL)
                repeat(self.producer.abort_transaction, CALL)
                return "fail", "aborted"
            committing = True
            repeat(self.producer.commit_transaction, CALL)
            return "ok", None
        except KafkaException as failure:
            aborted = self.recover(failure.args[0])
            return "fail" if aborted or not committing else "unknown", str(failure)

    def recover(self, error):
        """Aborts after an error. False if that needed a new producer, so that the outcome is not known."""
        if not error.fatal():
            try:
                repeat(self.producer.abort_transaction, CALL)
                return True
            except KafkaException:
                pass
        self.open()
        return False

    def produce(self, partition, value, key=None):
        while True:
            try:
                return self.producer.produce(self.bank.topic, partition=partition, value=value, key=key)
            except BufferError:
                self.producer.poll(0.1)


class Sender(Transactional):
    """Transfers money."""

    def work(self):
        begun, sent, number = time.monotonic(), 0, 0
        while not self.bank.stopped.is_set():
            # Half of the transactions are short, so that faults meet more commits.
            transfers, parts = self.random.choice((self.random.randint(1, 20), self.random.randint(50, 250))), {}
            state, why = self.transaction(lambda: self.transfer(number, transfers, parts), self.random.randrange(100))
            self.tell(number, parts, state, why)
            number += 1
            sent += 2 * transfers
            ahead = sent / self.bank.per_second - (time.monotonic() - begun)
            if ahead > 0:
                time.sleep(ahead)
            else:
                # What could not be sent in time is not caught up with.
                begun -= ahead
        # The last transaction stays open: the coordinator has to abort it.
        parts = {}
        try:
            self.producer.begin_transaction()
            self.transfer(number, 20, parts)
            self.producer.flush(CALL)
        except KafkaException as failure:
            note(self.client, "error", why=f"last transaction: {failure}")
        self.tell(number, parts, "fail", "left open at the end")

    def transfer(self, number, transfers, parts):
        partitions = self.bank.partitions
        for _ in range(transfers):
            source = self.random.randrange(ACCOUNTS)
            target = source + 1 + self.random.randrange(partitions - 1)
            amount = self.random.randint(1, 100)
            for account, change in (source, -amount), (target, amount):
                part = parts.setdefault(account % partitions, {"partition": account % partitions, "count": 0, "sum": 0})
                value = b"%d/%d/%d/%d" % (self.number, number, part["count"], change)
                part["count"] += 1
                part["sum"] += change
                self.produce(account % partitions, value, b"%d" % account)
        self.producer.poll(0)

    def tell(self, number, parts, state, why):
        more = {} if why is None else {"why": why}
        note(self.client, "transaction", state=state, producer=self.number, number=number, parts=list(parts.values()), **more)


class Copier(Transactional):
    """Reads all accounts and writes receipts for what it read, together with its offsets in one transaction."""

    def __init__(self, bank):
        super().__init__(bank, bank.first + 99)
        self.ends = None
        # When the running call of `send_offsets_to_transaction` began.
        self.sending_since = None
        self.is_replaced = False
        config = {**bank.consuming, "group.id": f"bank-{bank.first}"}
        self.positions = Positions(self.client, config, bank.topic)

    def work(self):
        copied = self.rewind()
        while not self.positions.are_at(self.ends):
            found = self.positions.poll()
            if not found:
                continue
            after = {partition: messages[-1].offset() + 1 for partition, messages in found.items()}
            state, _ = self.transaction(lambda: self.copy(copied, found, after), self.random.randrange(100))
            if state == "ok":
                copied.update(after)
            else:
                copied = self.rewind()

    def rewind(self):
        """Goes back to the committed offsets."""
        every = [TopicPartition(self.bank.topic, partition) for partition in range(self.bank.partitions)]
        committed = repeat(self.positions.consumer.committed, every, CALL)
        offsets = {one.partition: max(one.offset, 0) for one in committed}
        self.positions.start(offsets)
        return offsets

    def copy(self, copied, found, after):
        for partition, messages in found.items():
            value = b"%d/%d/%d/%d" % (partition, copied[partition], after[partition], len(messages))
            self.produce(self.bank.receipts, value)
        offsets = [TopicPartition(self.bank.topic, partition, offset) for partition, offset in after.items()]
        group = self.positions.consumer.consumer_group_metadata()
        repeat(self.send_offsets, offsets, group)

    def send_offsets(self, offsets, group):
        self.sending_since = time.monotonic()
        try:
            self.producer.send_offsets_to_transaction(offsets, group, CALL)
        finally:
            self.sending_since = None
            if self.is_replaced:
                raise Replaced

    def settle(self, ends):
        """Waits until everything below `ends` is copied, by this thread or by its replacement."""
        self.ends = ends
        while self.is_alive():
            self.join(1)
            since = self.sending_since
            if since is not None and time.monotonic() - since > HANGS_AFTER:
                print("the copier hangs in librdkafka: a new one takes over", file=sys.stderr)
                self.is_replaced = True
                successor = Copier(self.bank)
                successor.start()
                return successor.settle(ends)


class Reader(threading.Thread):
    """Reads all partitions."""

    def __init__(self, bank, name="reader", ends=None):
        super().__init__(daemon=True)
        self.bank, self.ends = bank, ends
        self.client = f"librdkafka-{name}-{bank.first}"
        self.positions = Positions(self.client, {**bank.consuming, "group.id": "unused"}, bank.topic)

    def run(self):
        note_client(self.client)
        # The partitions after the accounts have receipts: one for each program.
        self.positions.start({partition: 0 for partition in range(self.bank.partitions + 2)})
        while not self.positions.are_at(self.ends):
            for partition, messages in self.positions.poll().items():
                records = [(message.offset(), *map(int, message.value().split(b"/"))) for message in messages]
                if partition < self.bank.partitions:
                    note(self.client, "transfers", partition=partition, runs=fold(records))
                else:
                    names = "offset", "partition", "from", "to", "count"
                    receipts = [dict(zip(names, record)) for record in records]
                    note(self.client, "receipts", partition=partition, receipts=receipts)


def fold(records):
    """(offset, producer, transaction, number, amount) as runs."""
    runs = []
    for offset, producer, transaction, number, amount in records:
        last = runs[-1] if runs else None
        if (
            last is not None
            and (last["producer"], last["number"]) == (producer, transaction)
            and last["offset"] + last["count"] == offset
            and last["first"] + last["count"] == number
        ):
            last["count"] += 1
            last["sum"] += amount
        else:
            runs.append(
                {"offset": offset, "producer": producer, "number": transaction, "first": number, "count": 1, "sum": amount}
            )
    return runs


def run(commands, *arguments):
    # To look into a client that hangs: `kill -USR1` writes the stacks of all threads to standard error.
    faulthandler.register(signal.SIGUSR1, all_threads=True)
    bank = Bank(*arguments)
    senders = [Sender(bank, bank.first + number) for number in range(bank.senders)]
    copier, reader = Copier(bank), Reader(bank)
    for thread in [*senders, copier, reader]:
        thread.start()
    while True:
        command = commands.get()
        ends = {int(partition): end for partition, end in json.loads(command[1]).items()} if len(command) > 1 else None
        if command[0] == "stop":
            bank.stopped.set()
            for sender in senders:
                sender.join()
        elif command[0] == "settle":
            copier.settle(ends)
        elif command[0] == "drain":
            reader.ends = ends
            reader.join()
        elif command[0] == "reread":
            Reader(bank, "late-reader", ends).run()
        else:
            return
        done(command[0])
