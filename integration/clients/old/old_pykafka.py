"""Writes to the topic old-CODEC with PyKafka, and reads it with each kind of consumer.

Usage: old_pykafka.py HOST:PORT BROKER_VERSION ZOOKEEPER
"""

import sys
from itertools import islice
from typing import Any

from pykafka import KafkaClient
from pykafka.common import OffsetType

RECORDS = 200


def record(offset: int) -> tuple[int, bytes, bytes]:
    return offset, b"key %d" % offset, b"value %d " % offset * 10


def read(consumer: Any, first: int, end: int) -> None:
    found = [(it.offset, it.partition_key, it.value) for it in islice(consumer, end - first)]
    assert found == [record(offset) for offset in range(first, end)], found
    consumer.commit_offsets()
    consumer.stop()


def main() -> None:
    client = KafkaClient(zookeeper_hosts=sys.argv[3], broker_version=sys.argv[2])
    assert [f"{it.host.decode()}:{it.port}" for it in client.brokers.values()] == [sys.argv[1]]
    options = {
        "consumer_group": b"old",
        "auto_offset_reset": OffsetType.EARLIEST,
        "consumer_timeout_ms": 30_000,
    }
    for number, codec in enumerate(["none", "gzip", "snappy", "lz4"]):
        topic = client.topics[f"old-{codec}".encode()]
        with topic.get_producer(compression=number, linger_ms=50) as producer:
            for _, key, value in map(record, range(RECORDS)):
                producer.produce(value, partition_key=key)
        assert topic.latest_available_offsets()[0].offset == [RECORDS]
        read(topic.get_simple_consumer(**options), 0, 75)
        # The second consumer resumes where the first has committed.
        if codec == "gzip" and sys.argv[2] != "0.8.2":
            read(topic.get_balanced_consumer(managed=True, **options), 75, RECORDS)
        elif codec == "snappy":
            read(topic.get_balanced_consumer(zookeeper_connect=sys.argv[3], **options), 75, RECORDS)
        else:
            read(topic.get_simple_consumer(**options), 75, RECORDS)


main()
