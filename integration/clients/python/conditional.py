"""Conditional append through confluent-kafka: `conditional.py HOST:PORT`. Fails on a wrong result."""

import sys

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

BOOTSTRAP = sys.argv[1]
HEADER = "ottla.expected.offset"


def send(producer: Producer, topic: str, expected: list[str | None]) -> list[int | KafkaError]:
    """Sends one record for each entry, and returns its offset or its error."""
    results: dict[int, int | KafkaError] = {}
    for index, offset in enumerate(expected):

        def report(error: KafkaError | None, message: Message, index: int = index) -> None:
            results[index] = error or message.offset() or 0

        headers = {} if offset is None else {HEADER: offset}
        producer.produce(topic, b"x" * 200, partition=0, headers=headers, on_delivery=report)
    assert producer.flush(30) == 0
    return [results[index] for index in range(len(expected))]


def assert_rejected(result: int | KafkaError) -> None:
    """The delivery report of confluent-kafka has the error code, but not the broker's message."""
    assert isinstance(result, KafkaError), result
    assert result.code() == KafkaError.INVALID_RECORD, result


def batched(codec: str) -> None:
    """The producer goes on after each rejection, also after one of its very first batch."""
    settings = {"enable.idempotence": True, "compression.type": codec, "linger.ms": 1000}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **settings})
    topic = f"batched-{codec}"
    producer.list_topics(topic, timeout=30)
    assert_rejected(send(producer, topic, ["1"])[0])
    assert send(producer, topic, ["0", "1"]) == [0, 1]
    assert_rejected(send(producer, topic, ["1"])[0])
    assert_rejected(send(producer, topic, ["two"])[0])
    assert send(producer, topic, [None, "3"]) == [2, 3]
    assert_rejected(send(producer, topic, [None, "4"])[1])


def pipelined() -> None:
    """Batches in flight behind a rejected one are written once each, in order."""
    settings = {"enable.idempotence": True, "batch.num.messages": 1, "linger.ms": 0}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **settings})
    expected = ["9999" if index % 10 == 0 else None for index in range(30)]
    results = send(producer, "pipelined", expected)
    for result in results[::10]:
        assert_rejected(result)
    assert [it for it in results if isinstance(it, int)] == list(range(27)), results
    assert send(producer, "pipelined", ["27"]) == [27]


def header_is_not_stored() -> None:
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "reader"})
    consumer.assign([TopicPartition("pipelined", 0, 27)])
    message = consumer.poll(30)
    assert message is not None and message.offset() == 27 and not message.headers()
    consumer.close()


batched("none")
batched("zstd")
pipelined()
header_is_not_stored()
