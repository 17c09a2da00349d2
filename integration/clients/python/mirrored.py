"""Writes to a mirror's source, and compares it with the copy: `mirrored.py SOURCE`.

Commands and events are JSON lines, as for the other clients.
"""

import json
import sys
import threading
import time
from typing import Any, NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

SOURCE = sys.argv[1]
# Without the second setting, a transaction can hang after all brokers were down.
BASE = {"bootstrap.servers": SOURCE, "metadata.recovery.strategy": "none"}
PARTITIONS = 3
TIMEOUT = 100
TOPICS = {
    "plain": {},
    "ledger": {},
    "latest": {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"},
}


class Record(NamedTuple):
    """What a consumer sees at an offset."""

    key: bytes | None
    value: bytes | None
    timestamp: object
    headers: object


# By partition and offset.
Records = dict[tuple[int | None, int | None], Record]


class Load(threading.Thread):
    """Writes transactions, of which every third is aborted, and compressed idempotent batches."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.rounds = 0
        self.awaited_rounds = 0
        self.stopping = threading.Event()

    def advance(self, rounds: int) -> None:
        """Waits for that many more transactions."""
        self.awaited_rounds = self.rounds + rounds
        while self.rounds < self.awaited_rounds:
            time.sleep(0.05)

    def pause(self) -> float:
        """The seconds between rounds. They are long while brokers restart and need the CPU."""
        return 0.1 if self.rounds < self.awaited_rounds else 3

    def run(self) -> None:
        plain = Producer({**BASE, "enable.idempotence": True, "compression.type": "lz4"})
        producer = None
        # A failed transaction is ended by the next producer, so the load does not stop after one.
        while not self.stopping.wait(self.pause()) or producer is None:
            for number in range(20):
                plain.produce("plain", f"round {self.rounds} " * 9, str(number), headers={"h": "1"})
            try:
                if producer is None:
                    producer = Producer({**BASE, "transactional.id": "load"})
                    producer.init_transactions(TIMEOUT)
                self.transact(producer)
            except KafkaException as error:
                print(error, file=sys.stderr)
                producer = None
        plain.flush(TIMEOUT)

    def transact(self, producer: Producer) -> None:
        """Runs one transaction, with a tombstone among its records."""
        producer.begin_transaction()
        for number in range(6):
            key = str((self.rounds + number) % 11)
            producer.produce("ledger", f"round {self.rounds}", key)
            producer.produce("latest", f"round {self.rounds}" if number else None, key)
        producer.flush(TIMEOUT)
        if self.rounds % 3 == 1:
            producer.abort_transaction(TIMEOUT)
        else:
            producer.commit_transaction(TIMEOUT)
        self.rounds += 1


def read(address: str, topic: str, isolation: str) -> Records:
    """Reads a whole topic."""
    settings = {"bootstrap.servers": address, "group.id": "nobody", "isolation.level": isolation}
    consumer = Consumer(
        {
            **settings,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "check.crcs": True,
            "fetch.wait.max.ms": 20,
        }
    )
    consumer.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in range(PARTITIONS)])
    records: Records = {}
    ended: set[int | None] = set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(TIMEOUT)
        assert message is not None, f"{address} does not serve {topic}"
        if error := message.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            ended.add(message.partition())
        else:
            record = Record(message.key(), message.value(), message.timestamp(), message.headers())
            records[message.partition(), message.offset()] = record
    consumer.close()
    return records


def table(records: Records) -> Records:
    """The records that compaction must keep."""
    last = {record.key: at for at, record in records.items()}
    return {at: records[at] for at in last.values() if records[at].value is not None}


def compare(copy: str) -> None:
    """Asserts that both isolation levels read the same records at the same offsets."""
    for topic in TOPICS:
        counts = []
        for isolation in ("read_committed", "read_uncommitted"):
            original = read(SOURCE, topic, isolation)
            copied = read(copy, topic, isolation)
            offsets = original.keys() | copied.keys()
            if topic == "latest":
                # Each side compacts at its own pace.
                offsets = original.keys() & copied.keys()
                assert isolation == "read_uncommitted" or table(original) == table(copied)
            different = [at for at in offsets if original.get(at) != copied.get(at)]
            assert not different, f"{isolation} of {topic} differs at {different[:9]}"
            counts.append(len(offsets))
        assert counts[0] > 0, f"{topic} is empty"
        assert topic != "ledger" or counts[0] < counts[1], "no record was aborted"


def start(load: Load, replicas: int) -> None:
    """Creates the topics, and writes until compaction has left gaps in the offsets."""
    admin = AdminClient(dict(BASE))
    topics = [NewTopic(name, PARTITIONS, replicas, config=it) for name, it in TOPICS.items()]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT)
    load.start()
    load.advance(12)
    while (0, 0) in read(SOURCE, "latest", "read_uncommitted"):
        load.advance(2)


def execute(load: Load, command: dict[str, Any]) -> None:
    """Runs one command."""
    match command["do"]:
        case "start":
            start(load, command["replicas"])
        case "progress":
            load.advance(3)
        case "stop":
            load.stopping.set()
            load.join()
        case "compare":
            compare(command["copy"])
        case unknown:
            raise ValueError(unknown)


def main() -> None:
    """Serves commands until the input ends."""
    load = Load()
    for line in sys.stdin:
        execute(load, json.loads(line))
        print(json.dumps({"event": "done"}), flush=True)


main()
