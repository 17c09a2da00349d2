"""One shop: its cluster, bucket, database and applications, and the steps that procedures share."""

import itertools
import json
import random
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from applications import Clients, new_key
from cluster import LIMIT_SECONDS, Cluster, Host, eventually, expect, kill
from ledger import Gap, Ledger, Rollback

DAY = 86_400
SESSION_SECONDS = 20
# These only make the test quick and small.
BRISK: dict[str, object] = {
    "ottla.cores": 1,
    "broker.session.timeout.ms": SESSION_SECONDS * 1_000,
    "group.initial.rebalance.delay.ms": 0,
    "group.share.record.lock.duration.ms": 15_000,
    "log.initial.task.delay.ms": 100,
    "log.retention.check.interval.ms": 1_000,
    "remote.log.manager.task.interval.ms": 1_000,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
}
# Nodes do not authenticate here, and so an authorizer starts only if they are super users.
AUTHORIZER: dict[str, object] = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:operator",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "ottla.scram.bootstrap.users": "operator=secret",
}
# Each topic with the options that create it.
TOPICS = {
    "orders": "",
    "journal": "--partitions 2",
    "visits": "--partitions 2",
    "jobs": "--config ottla.delayed.delivery.enable=true",
    "payments": "",
    # Its records are a month old, and only the brokers' default retention keeps them.
    "archive": "",
    "history": "--config remote.storage.enable=true --config local.retention.ms=1000",
}
CONSUMED_TOPICS = ["orders", "visits", "jobs"]
# The ledger has each schema as a record of this topic, with its id as the offset.
SCHEMAS = "_schemas"
SINK = "/connectors/warehouse"


@dataclass(frozen=True)
class Database:
    psql: str
    port: int


class Shop:
    def __init__(self, host: Host, database: Database, size: int, seed: int) -> None:
        self.host = host
        self.database = database
        self.random = random.Random(seed)
        self.ledger = Ledger(host.home / "ledger")
        self.bucket = host.home / "bucket"
        self.url = f"file://{self.bucket}"
        self.settings = {
            **BRISK,
            **(AUTHORIZER if host.is_strict else {}),
            "ottla.remote.url": self.url,
            "ottla.backup.enable": "true",
            "ottla.backup.interval.ms": 2_000,
            "log.retention.ms": -1,
            "auto.create.topics.enable": "false",
        }
        self.numbers = itertools.count(1)
        self.cluster = Cluster(host, "original", size, self.settings)
        self.applications: subprocess.Popen[bytes] | None = None
        # For each point of `backup now`, the time before which it has everything.
        self.saved: dict[str, float] = {}
        # The topics that procedures have created, and that the audit checks too.
        self.added_topics: list[str] = []
        # When each delayed job is due.
        self.due: dict[str, float] = {}
        # Whether the sink starts before the producers after the next loss.
        self.is_sink_first = seed % 4 >= 2

    def open(self) -> None:
        self.bucket.mkdir()
        self.cluster.start()
        replicas = f"--replication-factor {len(self.cluster.nodes)}"
        for topic, options in TOPICS.items():
            self.cluster.run(f"topics --create --topic {topic} {replicas} {options}")
        self.cluster.run("queues create jobs --group workers")
        self.cluster.run("configs --alter --group workers --add-config ottla.share.backoff.ms=20")
        self.sql("CREATE TABLE payments (id text, padding text)")
        self.sql("CREATE ROLE sink LOGIN IN ROLE postgres")
        sink = {
            "connector.class": "JdbcSinkConnector",
            "connection.url": f"jdbc:postgresql://127.0.0.1:{self.database.port}/postgres",
            "connection.user": "sink",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "topics": "payments",
        }
        self.cluster.http("PUT", f"{SINK}/config", sink)
        self.write_archive(100)
        self.add_delayed_job(DAY)
        self.move_to(self.cluster)

    def new_cluster(self, name: str) -> Cluster:
        """Other machines with the production file. Only addresses and directories differ."""
        size = len(self.cluster.nodes)
        return Cluster(self.host, f"{name}{next(self.numbers)}", size, self.settings)

    def move_to(self, cluster: Cluster) -> None:
        """Makes `cluster` the production cluster, and restarts the applications on it."""
        kill(self.applications)
        self.cluster = cluster
        script = str(Path(__file__).with_name("applications.py"))
        command = [sys.executable, "-B", script, cluster.bootstrap, "ledger"]
        self.applications = self.host.spawn(command, self.host.home / "applications.log")

    def move_after_loss(self, cluster: Cluster, start_sink: Callable[[], object]) -> None:
        """Like `move_to`. By turns, the sink finds the log shorter and longer than its offset."""
        self.cluster = cluster
        if self.is_sink_first:
            query = "SELECT owner FROM ottla_sink_offsets"
            owners = set(self.sql(query))
            start_sink()
            eventually(lambda: expect(set(self.sql(query)) - owners, "the sink has not started"))
        else:
            recent = self.ledger.keys("payments", "sent", max(self.saved.values()))
            self.write("payments", [new_key("payments") for _ in range(len(recent) + 5)])
            start_sink()
        self.is_sink_first = not self.is_sink_first
        self.move_to(cluster)

    def stop_applications(self) -> None:
        """They finish their work, and leave their groups."""
        assert self.applications
        self.applications.communicate(timeout=LIMIT_SECONDS)

    def clients(self, cluster: Cluster | None = None) -> Clients:
        return Clients((cluster or self.cluster).bootstrap, self.ledger)

    def sql(self, statement: str) -> list[str]:
        url = f"postgres://postgres@127.0.0.1:{self.database.port}/postgres"
        result = self.host.execute([self.database.psql, "-XqAt", url, "-c", statement])
        assert result.returncode == 0, result
        return result.stdout.split()

    def write(self, topic: str, keys: list[str], **fields: Any) -> None:
        clients = self.clients()
        clients.send(clients.producer(LIMIT_SECONDS), topic, keys, **fields)

    def write_archive(self, count: int) -> list[str]:
        keys = [new_key("archive") for _ in range(count)]
        self.write("archive", keys, timestamp=int(time.time() - 30 * DAY) * 1_000)
        return keys

    def add_delayed_job(self, seconds: int) -> None:
        key = new_key("delayed")
        self.due[key] = int(time.time()) + seconds
        self.write("jobs", [key], headers={"ottla.deliver.at": str(self.due[key] * 1_000)})

    def register_schema(self) -> None:
        subject = new_key("schema")
        schema = json.dumps({"type": "fixed", "name": subject.replace("-", "_"), "size": 1})
        response = self.cluster.http("POST", f"/subjects/{subject}/versions", {"schema": schema})
        self.ledger.note("acknowledged", SCHEMAS, subject, offset=response["id"])

    def work(self) -> None:
        """Adds the rarer kinds of work, and waits until each application has finished new work."""
        start = time.time()
        self.write_archive(2)
        self.write("history", [new_key("history") for _ in range(5)])
        self.write("jobs", [new_key("failing")])
        self.add_delayed_job(2)
        self.register_schema()

        def expect_progress() -> None:
            for topic in CONSUMED_TOPICS:
                new = self.ledger.keys(topic, "sent", start)
                expect(new & self.ledger.keys(topic, "confirmed"), f"no progress in {topic}")
            rows = set(self.sql("SELECT id FROM payments"))
            expect(rows & self.ledger.keys("payments", "sent", start), "no progress in the sink")

        eventually(expect_progress)

    def save(self) -> str:
        """Takes a restore point, and returns its time."""
        start = time.time()
        point: str = json.loads(self.cluster.run("backup now --output json"))["time"]
        self.saved[point] = start
        return point

    def accept_rollback(self, report: Any, topic: str | None = None) -> None:
        """Enters the point and the gaps that a command has announced into the ledger."""
        point = report["point"]["time"]
        assert point >= max(self.saved), f"{point} is older than the last saved point"
        # A point is dated after its cut, so only `backup now` says for sure what it has.
        self.ledger.rollbacks.append(Rollback(topic, max(self.saved.values()), time.time()))
        for gap in report.get("gaps", []):
            offsets = range(gap["first_offset"], gap["last_offset"] + 1)
            self.ledger.gaps.append(Gap(gap["topic"], gap["partition"], offsets))
