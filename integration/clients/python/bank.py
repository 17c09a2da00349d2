"""A bank on confluent-kafka: `bank.py HOST:PORT run|audit`.

A teller turns each order into a debit and a credit, exactly once. A queue worker writes a receipt
for each order before it accepts it. `run` does so until it is killed, and prints the number of
committed transfers after each transaction. `audit` checks a restored cluster, prints its number
of transfers, and then shows that teller and queue go on.
"""

import faulthandler
import random
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing
from typing import TypeVar

from confluent_kafka import (
    Consumer,
    IsolationLevel,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec

CLIENT = {"bootstrap.servers": sys.argv[1], "log_level": 0, "reconnect.backoff.max.ms": 500}
ACCOUNTS = 3
TIMEOUT = 90
T = TypeVar("T")


def consumer() -> Consumer:
    settings = {"group.id": "tellers", "enable.auto.commit": False, "fetch.wait.max.ms": 100}
    return Consumer({**CLIENT, **settings, "enable.partition.eof": True})


def group_offset() -> int:
    with closing(consumer()) as client:
        (found,) = client.committed([TopicPartition("orders", 0)], TIMEOUT)
    if found.error:
        raise KafkaException(found.error)
    return max(int(found.offset), 0)


def send(producer: Producer, topic: str, values: list[int]) -> None:
    errors = []
    for value in values:
        producer.produce(topic, str(value), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if any(errors):
        raise KafkaException(next(filter(None, errors)))


def place_orders() -> None:
    producer = Producer({**CLIENT, "enable.idempotence": True})
    while True:
        send(producer, "orders", [random.randint(1, 1000) for _ in range(5)])
        time.sleep(0.1)


def transfer(is_last: Callable[[int], bool]) -> None:
    """Runs the teller, and calls `is_last` with each offset that it has committed."""
    # The timeout outlasts the test, so only the restore can have ended an open transaction.
    producer = Producer({**CLIENT, "transactional.id": "teller", "transaction.timeout.ms": 900_000})
    producer.init_transactions(TIMEOUT)
    with closing(consumer()) as source:
        source.assign([TopicPartition("orders", 0, group_offset())])
        while True:
            orders = [it for it in source.consume(500, 0.02) if not it.error()]
            if not orders:
                continue
            producer.begin_transaction()
            for sign, account in zip((-1, 1), random.sample(range(ACCOUNTS), 2), strict=True):
                for it in orders:
                    amount = str(sign * int(it.value()))
                    producer.produce("journal", amount, str(it.offset()), partition=account)
                producer.flush(TIMEOUT)
                # Lets restore points fall inside the transaction.
                time.sleep(0.03)
            position = TopicPartition("orders", 0, orders[-1].offset() + 1)
            group = source.consumer_group_metadata()
            producer.send_offsets_to_transaction([position], group, TIMEOUT)
            producer.commit_transaction(TIMEOUT)
            if is_last(position.offset):
                return


def write_receipts(is_last: Callable[[list[int]], bool]) -> None:
    """Runs the queue worker. Each poll accepts the orders of the one before."""
    producer = Producer({**CLIENT, "enable.idempotence": True})
    with ShareConsumer({**CLIENT, "group.id": "clerks"}) as worker:
        worker.subscribe(["orders"])
        while True:
            offsets = [it.offset() for it in worker.poll(0.5) if not it.error()]
            send(producer, "receipts", offsets)
            if is_last(offsets):
                return


def retrying(call: Callable[..., T], *arguments: object) -> T:
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            print(f"{call.__name__}: {error}", file=sys.stderr)
            time.sleep(0.2)


def read(topic: str, count: int = 1) -> list[Message]:
    """The committed records up to the high watermarks, so it waits for open transactions."""
    admin = AdminClient(CLIENT)
    latest = {TopicPartition(topic, index): OffsetSpec.latest() for index in range(count)}
    listed = admin.list_offsets(latest, isolation_level=IsolationLevel.READ_UNCOMMITTED)
    ends = {it.partition: end.result().offset for it, end in listed.items()}
    records = []
    with closing(consumer()) as client:
        client.assign([TopicPartition(topic, index, 0) for index in ends])
        while ends:
            message = client.poll()
            if not message.error():
                records.append(message)
            elif (message.offset() or 0) >= ends.get(message.partition(), 0):
                ends.pop(message.partition(), None)
    return records


def check_books() -> tuple[int, dict[int, int]]:
    """Returns the group's offset, and the amount of each order by its offset."""
    offset = retrying(group_offset)
    orders = {it.offset(): int(it.value()) for it in retrying(read, "orders")}
    journal = sorted((int(it.key()), int(it.value())) for it in retrying(read, "journal", ACCOUNTS))
    assert sum(amount for _, amount in journal) == 0, "the accounts do not add up"
    assert offset == 0 or offset - 1 in orders, f"the group's offset {offset} follows no order"
    expected = [(at, sign * orders[at]) for at in orders if at < offset for sign in (-1, 1)]
    assert journal == expected, f"at offset {offset}: {set(journal) ^ set(expected)}"
    return offset, orders


def audit() -> None:
    offset, orders = check_books()
    print(offset, flush=True)
    send(Producer({**CLIENT, "enable.idempotence": True}), "orders", [7])
    *old, new = (it.offset() for it in retrying(read, "orders"))
    assert old == list(orders), "the new order was acknowledged, but is not there once"
    retrying(transfer, lambda committed: committed > new)
    assert check_books()[0] == new + 1

    # An order that the queue counts as accepted without a receipt would never get one.
    missing = {*old, new} - {int(it.value()) for it in retrying(read, "receipts")}
    print(f"waiting for {len(missing)} receipts", flush=True)

    def has_all(offsets: list[int]) -> bool:
        missing.difference_update(offsets)
        return not missing

    retrying(write_receipts, has_all)


def run() -> None:
    def report(committed: int) -> bool:
        sys.stdout.write(f"{committed}\n")
        sys.stdout.flush()
        # If no further transfer follows, this shows the call in which the teller waits.
        faulthandler.dump_traceback_later(10)
        return False

    threading.Thread(target=retrying, args=[place_orders], daemon=True).start()
    threading.Thread(target=retrying, args=[write_receipts, lambda _: False], daemon=True).start()
    retrying(transfer, report)


{"run": run, "audit": audit}[sys.argv[2]]()
