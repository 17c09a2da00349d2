"""The shop's applications, on confluent-kafka: `applications.py BOOTSTRAP LEDGER`.

They run until their standard input closes, and then stop cleanly. One that gets an error starts
again with new clients, as under a process supervisor.
"""

import json
import os
import random
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from ledger import Kind, Ledger

TIMEOUT = 20
# The topics that are written all the time.
BUSY_TOPICS = ["orders", "visits", "jobs", "payments"]
# librdkafka can hang while it destroys a producer whose `send_offsets_to_transaction` has timed
# out, so these are kept. Each is fenced by the next.
TELLERS: list[Producer] = []
STOPPING = threading.Event()


def new_key(prefix: str) -> str:
    return f"{prefix}-{os.urandom(6).hex()}"


def value_of(key: str) -> bytes:
    """A record's value follows from its key, so the audit can check it."""
    padding = "." * (2_000 if key.startswith("archive") else 1)
    return json.dumps({"id": key, "padding": padding}).encode()


class Clients:
    """Clients of one cluster that write what they do into the ledger."""

    def __init__(self, bootstrap: str, ledger: Ledger) -> None:
        self.ledger = ledger
        self.settings: dict[str, Any] = {
            "bootstrap.servers": bootstrap,
            "log_level": 0,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 5_000,
        }

    def producer(self, seconds: int = TIMEOUT) -> Producer:
        settings = {"enable.idempotence": True, "message.timeout.ms": seconds * 1_000}
        return Producer({**self.settings, **settings})

    def consumer(self, group: str, settings: dict[str, Any]) -> Consumer:
        defaults = {"enable.auto.commit": False, "auto.offset.reset": "earliest"}
        return Consumer({**self.settings, "group.id": group, **defaults, **settings})

    def note(self, kind: Kind, records: list[Any]) -> None:
        for it in records:
            self.ledger.note(kind, it.topic(), it.key().decode(), it.partition(), it.offset())

    def send(self, producer: Producer, topic: str, keys: list[str], **fields: Any) -> None:
        errors = []

        def delivered(error: object, record: object) -> None:
            if error:
                errors.append(error)
            else:
                self.note("acknowledged", [record])

        for key in keys:
            self.ledger.note("sent", topic, key)
            producer.produce(topic, value_of(key), key, on_delivery=delivered, **fields)
        producer.flush()
        if errors:
            raise KafkaException(errors[0])


def write(clients: Clients, topic: str) -> None:
    producer = clients.producer()
    while not STOPPING.is_set():
        clients.send(producer, topic, [new_key(topic) for _ in range(2)])
        time.sleep(random.uniform(0.3, 0.7))


def book_orders(clients: Clients) -> None:
    """Turns each order into an entry in both partitions of the journal, exactly once."""
    settings = {"transactional.id": "teller", "metadata.recovery.strategy": "none"}
    producer = Producer({**clients.settings, **settings})
    TELLERS.append(producer)
    producer.init_transactions(TIMEOUT)
    with closing(clients.consumer("tellers", {})) as source:
        source.assign([TopicPartition("orders", 0)])
        while not STOPPING.is_set():
            orders: list[Any] = [it for it in source.consume(500, 0.3) if not it.error()]
            if not orders:
                continue
            clients.note("processed", orders)
            producer.begin_transaction()
            for partition in (0, 1):
                for order in orders:
                    producer.produce("journal", order.value(), order.key(), partition=partition)
                producer.flush(TIMEOUT)
                # Lets restore points fall inside the transaction.
                time.sleep(0.1)
            position = TopicPartition("orders", 0, orders[-1].offset() + 1)
            group = source.consumer_group_metadata()
            producer.send_offsets_to_transaction([position], group, TIMEOUT)
            producer.commit_transaction(TIMEOUT)
            clients.note("confirmed", orders)


def count_visits(clients: Clients) -> None:
    """A plain group, which commits after it has processed."""
    session = {"session.timeout.ms": 6_000, "heartbeat.interval.ms": 1_000}
    with closing(clients.consumer("counters", session)) as consumer:
        consumer.subscribe(["visits"])
        while not STOPPING.is_set():
            if visits := [it for it in consumer.consume(500, 0.3) if not it.error()]:
                clients.note("processed", visits)
                results = consumer.commit(asynchronous=False)
                committed = {it.partition for it in results if not it.error and it.offset >= 0}
                clients.note("confirmed", [it for it in visits if it.partition() in committed])


def run_jobs(clients: Clients) -> None:
    """A queue worker. It releases the jobs whose key starts with `failing`."""
    settings = {"group.id": "workers", "share.acknowledgement.mode": "explicit"}
    with ShareConsumer({**clients.settings, **settings}) as worker:
        worker.subscribe(["jobs"])
        while not STOPPING.is_set():
            jobs: list[Any] = [it for it in worker.poll(0.5) if not it.error()]
            clients.note("processed", jobs)
            accepted = []
            for job in jobs:
                if job.key().startswith(b"failing"):
                    worker.acknowledge(job, AcknowledgeType.RELEASE)
                else:
                    worker.acknowledge(job, AcknowledgeType.ACCEPT)
                    accepted.append(job)
            if jobs and (errors := worker.commit_sync(TIMEOUT)) and not any(errors.values()):
                clients.note("confirmed", accepted)


def supervise(application: Callable[[Clients], None], clients: Clients) -> None:
    while not STOPPING.is_set():
        try:
            application(clients)
        # A fatal error that coincides with a delivery report is raised as a `SystemError`.
        except (KafkaException, SystemError):
            print(time.strftime("%T"), traceback.format_exc(), flush=True)
            time.sleep(0.5)


def main() -> None:
    clients = Clients(sys.argv[1], Ledger(Path(sys.argv[2])))
    writers = [partial(write, topic=topic) for topic in BUSY_TOPICS]
    for application in [*writers, book_orders, count_visits, run_jobs]:
        threading.Thread(target=supervise, args=[application, clients], daemon=True).start()
    sys.stdin.read()
    STOPPING.set()
    for thread in threading.enumerate():
        if thread is not threading.current_thread():
            thread.join(TIMEOUT)
    os._exit(0)


if __name__ == "__main__":
    main()
