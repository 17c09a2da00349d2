"""Writes to the topic old-CODEC with kafka-python pinned to an old broker, and reads it back.

Usage: old_kafka_python.py HOST:PORT BROKER_VERSION
"""

import sys
from itertools import islice

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

RECORDS = 200


def record(offset: int) -> tuple[int, bytes, bytes]:
    return offset, b"key %d" % offset, b"value %d " % offset * 10


def main() -> None:
    version = tuple(map(int, sys.argv[2].split(".")))
    consumer = KafkaConsumer(
        bootstrap_servers=sys.argv[1],
        api_version=version,
        group_id="old",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        consumer_timeout_ms=30_000,
        fetch_max_wait_ms=20,
    )
    expected = [record(offset) for offset in range(RECORDS)]
    for codec in [None, "gzip", "snappy", "lz4"]:
        partition = TopicPartition(f"old-{codec or 'none'}", 0)
        producer = KafkaProducer(
            bootstrap_servers=sys.argv[1],
            # Kafka 0.8.1 had no LZ4.
            api_version=max(version, (0, 8, 2)) if codec == "lz4" else version,
            compression_type=codec,
            linger_ms=20,
        )
        sent = [producer.send(partition.topic, key=key, value=value) for _, key, value in expected]
        assert [future.get(30).offset for future in sent] == list(range(RECORDS))
        producer.close()
        consumer.assign([partition])
        found = [(it.offset, it.key, it.value) for it in islice(consumer, RECORDS)]
        assert found == expected, found
        consumer.commit()
        assert consumer.committed(partition) == RECORDS
    consumer.close()


main()
