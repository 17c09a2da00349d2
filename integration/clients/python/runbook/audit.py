"""Compares the cluster and the database with the ledger, while the applications go on."""

import re
import time
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Any

from applications import Clients, value_of
from cluster import LIMIT_SECONDS, NotYetError, eventually, expect
from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from ledger import Event
from shop import CONSUMED_TOPICS, SCHEMAS, SINK, TOPICS, Shop

PRODUCED_TOPICS = [topic for topic in TOPICS if topic != "journal"]
DEAD_LETTERS = "dlq.workers"


@dataclass(frozen=True)
class Record:
    key: str
    partition: int
    offset: int


def read(clients: Clients, topics: list[str]) -> dict[str, list[Record]]:
    """All committed records of each topic."""
    records: dict[str, list[Record]] = {topic: [] for topic in topics}
    settings = {"enable.partition.eof": True, "fetch.wait.max.ms": 50, "check.crcs": True}
    with closing(clients.consumer("audit", settings)) as consumer:
        known = consumer.list_topics(timeout=LIMIT_SECONDS).topics
        expect(known.keys() >= set(topics), f"topics are missing: {set(topics) - known.keys()}")
        unread = {(topic, index) for topic in topics for index in known[topic].partitions}
        consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in unread])
        deadline = time.monotonic() + LIMIT_SECONDS
        while unread:
            assert time.monotonic() < deadline, f"cannot read {unread}"
            message: Any = consumer.poll(1)
            if message is None:
                continue
            if not message.error():
                key = message.key().decode()
                assert message.value() == value_of(key), f"{key} has another value"
                records[message.topic()].append(Record(key, message.partition(), message.offset()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unread.discard((message.topic(), message.partition()))
    return records


def read_rules(clients: Clients) -> set[str]:
    """The effective settings of the topics and the queue, and the replicas of each partition."""
    admin = AdminClient(clients.settings)
    resources = [ConfigResource(ResourceType.TOPIC, topic) for topic in TOPICS]
    resources.append(ConfigResource(ResourceType.GROUP, "workers"))
    rules: set[str] = set()
    try:
        for resource, settings in admin.describe_configs(resources).items():
            rules.update(f"{resource.name}: {it}" for it in settings.result().values())
        known = admin.list_topics(timeout=LIMIT_SECONDS).topics
    except KafkaException as error:
        raise NotYetError(error) from error
    for topic in TOPICS.keys() & known.keys():
        partitions = known[topic].partitions.values()
        rules.update(f"{topic}-{it.id}: {len(it.replicas)} replicas" for it in partitions)
    return rules


class Audit:
    def __init__(self, shop: Shop) -> None:
        self.shop = shop
        self.ledger = shop.ledger
        self.rules = eventually(lambda: read_rules(shop.clients()))
        # An earlier audit has found these keys, so no earlier rollback excuses their loss.
        self.found: set[str] = set()
        self.lost: set[str] = set()
        # The rows whose payments the log has lost.
        self.orphans: set[str] = set()

    def run(self) -> None:
        start = time.time()
        topics = PRODUCED_TOPICS + self.shop.added_topics
        records = eventually(lambda: read(self.shop.clients(), topics))
        keys = {topic: {it.key for it in records[topic]} for topic in records}
        for topic in topics:
            self.check_records(topic, records[topic], start)
        self.check_schemas()
        postponed = {key for key, due in self.shop.due.items() if due > start + LIMIT_SECONDS}
        for topic in CONSUMED_TOPICS:
            eventually(partial(self.check_processing, topic, keys[topic] - postponed))
        eventually(lambda: self.check_journal(keys["orders"]))
        eventually(lambda: self.check_dead_letters(keys["jobs"]))
        eventually(lambda: self.check_rows(records["payments"]))
        eventually(self.check_sink_warning)
        changed = self.rules ^ eventually(lambda: read_rules(self.shop.clients()))
        assert not changed, f"rules have changed: {sorted(changed)}"
        self.shop.save()
        self.shop.host.run(f"backup verify {self.shop.url}")
        eventually(self.check_doctor)

    def check_records(self, topic: str, records: list[Record], read_at: float) -> None:
        repeated = [key for key, count in Counter(it.key for it in records).items() if count > 1]
        assert not repeated, f"stored twice: {repeated}"
        by_key = {it.key: it for it in records}
        foreign = by_key.keys() - self.ledger.keys(topic, "sent")
        assert not foreign, f"never sent to {topic}: {foreign}"
        for event in self.ledger.events(topic, "acknowledged"):
            if event.time < read_at:
                self.account_for(event, by_key.get(event.key))

    def account_for(self, event: Event, record: Record | None) -> None:
        if record:
            assert record == Record(event.key, event.partition, event.offset), (record, event)
            assert event.key not in self.lost, f"back after it was lost: {event}"
            self.found.add(event.key)
        else:
            is_undone = self.ledger.is_rolled_back(event) and event.key not in self.found
            is_undone |= any(it.loses(event) for it in self.ledger.failovers)
            assert is_undone or self.ledger.is_in_gap(event), f"lost without notice: {event}"
            self.lost.add(event.key)

    def check_schemas(self) -> None:
        events = self.ledger.events(SCHEMAS, "acknowledged")
        ids = [it.offset for it in events]
        assert len(ids) == len(set(ids)), f"a schema id was assigned twice: {ids}"
        listed = self.shop.cluster.http("GET", "/schemas")
        schemas = {it["subject"]: Record(it["subject"], 0, it["id"]) for it in listed}
        for event in events:
            self.account_for(event, schemas.get(event.key))

    def check_processing(self, topic: str, keys: set[str]) -> None:
        """Each record is processed, none early, and none again once that was confirmed."""
        finished: set[str] = set()
        for event in self.ledger.events(topic, "processed", "confirmed"):
            if event.kind == "processed":
                assert event.key not in finished, f"repeated without notice: {event}"
                assert event.time >= self.shop.due.get(event.key, 0), f"before its time: {event}"
            elif not self.ledger.is_rolled_back(event) and not self.ledger.may_be_repeated(event):
                finished.add(event.key)
        skipped = keys - self.ledger.keys(topic, "processed")
        expect(not skipped, f"never processed: {skipped}")

    def check_journal(self, orders: set[str]) -> None:
        journal = read(self.shop.clients(), ["journal"])["journal"]
        processed = self.ledger.events("orders", "processed")
        announced = {it.key for it in processed if self.ledger.may_be_repeated(it)}
        for partition in (0, 1):
            entries = Counter(it.key for it in journal if it.partition == partition)
            wrong = [key for key, count in entries.items() if count > 1 or key in self.lost]
            assert set(wrong) <= announced, f"booked twice, or without an order: {wrong}"
            expect(orders <= entries.keys(), f"not booked: {orders - entries.keys()}")

    def check_dead_letters(self, jobs: set[str]) -> None:
        # A crash between a letter and the end of its job repeats the letter, so none is counted.
        letters = {it.key for it in read(self.shop.clients(), [DEAD_LETTERS])[DEAD_LETTERS]}
        failing = {key for key in jobs | letters if key.startswith("failing")}
        assert letters <= failing, f"good jobs are dead letters: {letters - failing}"
        expect(failing <= letters, f"failing jobs have no dead letter: {failing - letters}")

    def check_rows(self, payments: list[Record]) -> None:
        rows = Counter(self.shop.sql("SELECT id FROM payments"))
        foreign = rows.keys() - self.ledger.keys("payments", "sent")
        assert not foreign, f"rows without a payment: {foreign}"
        expect(payments[-1].key in rows, "the sink is behind")
        wrong = {key: count for key, count in rows.items() if count > 1}
        wrong |= {it.key: 0 for it in payments if it.key not in rows}
        assert not wrong, f"payments with their number of rows: {wrong}"

    def check_sink_warning(self) -> None:
        """The sink warns exactly if it has new rows without a payment. The operator accepts it."""
        cluster = self.shop.cluster
        rows = set(self.shop.sql("SELECT id FROM payments"))
        orphans = rows - {it.key for it in read(self.shop.clients(), ["payments"])["payments"]}
        sent = self.ledger.events("payments", "acknowledged")
        orphans -= {it.key for it in sent if self.ledger.is_in_gap(it)}
        warning = cluster.http("GET", f"{SINK}/status")["tasks"][0].get("warning", "")
        if orphans == self.orphans:
            expect(not warning, warning)
            return
        expect("may hold records" in warning and "may lack" not in warning, (warning, orphans))
        expect(any(warning in it for it in cluster.complaints()), "doctor misses the warning")
        cluster.http("PATCH", f"{SINK}/config", dict(re.findall(r"(\S+)=(\d+)`", warning)))
        self.orphans = orphans

    def check_doctor(self) -> None:
        complaints = self.shop.cluster.complaints()
        expect(not complaints, complaints)
