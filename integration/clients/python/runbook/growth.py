"""A cluster grows and heals while its operator only starts nodes."""

import json
import shutil
import time
from collections import Counter
from contextlib import closing
from functools import partial
from typing import Any

from cluster import LIMIT_SECONDS, Node, eventually, expect, kill
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from procedures import procedure
from shop import DAY, Shop

BALANCER: dict[str, object] = {
    "ottla.balancer.mode": "balance",
    # The others only make the test quick.
    "ottla.balancer.dead.broker.ms": 20_000,
    "ottla.balancer.interval.ms": 1_000,
    "ottla.balancer.settle.ms": 3_000,
    "leader.imbalance.check.interval.seconds": 3,
}
RACKS = 3
# The ids of the new brokers, by what is wrong with them.
WITHOUT_RETENTION, LOST, SMALL = 4, 5, 6
DISK_BYTES = 24 << 20
# The topic that fills the small disk. Its records are a month old.
SCANS = "scans"
SCAN_PARTITIONS = 12
SCAN_BYTES = 128 << 10


class SmallNode(Node):
    """Its log directory is a small file system, which only its process can see."""

    def command(self) -> list[str]:
        self.data.mkdir()
        script = f'mount -t tmpfs -o size={DISK_BYTES} tmpfs "$0" && exec "$@"'
        wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, str(self.data)]
        return [*wrapper, *super().command()]

    def used_share(self) -> float:
        assert self.process
        usage = shutil.disk_usage(f"/proc/{self.process.pid}/root{self.data}")
        return usage.used / usage.total


class Growth:
    def __init__(self, shop: Shop) -> None:
        self.shop = shop
        self.admin = AdminClient(shop.clients().settings)
        self.producer = shop.clients().producer(LIMIT_SECONDS)
        self.scans_per_partition = 0

    def start(self, number: int, node: Node) -> None:
        voters = enumerate(self.shop.cluster.nodes, 1)
        settings = {
            **self.shop.settings,
            **BALANCER,
            "node.id": number,
            "broker.rack": f"rack{number % RACKS}",
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(
                f"{voter}@{it.controller_address}" for voter, it in voters
            ),
        }
        if node not in self.shop.cluster.nodes:
            settings["process.roles"] = "broker"
        if number == WITHOUT_RETENTION:
            del settings["log.retention.ms"]
        node.configure(settings)
        node.launch()
        eventually(node.expect_started)

    def partitions(self, topic: str | None = None) -> list[Any]:
        topics = self.admin.list_topics(topic, timeout=LIMIT_SECONDS).topics.values()
        return [partition for it in topics for partition in it.partitions.values()]

    def expect_replicated(self) -> None:
        """Each partition has one replica in each rack, and all are in sync."""
        for it in self.partitions():
            racks = sorted(broker % RACKS for broker in it.replicas)
            is_whole = racks == list(range(RACKS)) and set(it.isrs) == set(it.replicas)
            expect(is_whole, f"replicas {it.replicas}, in sync {it.isrs}")

    def expect_spread(self) -> None:
        self.expect_replicated()
        counts = Counter(broker for it in self.partitions() for broker in it.replicas)
        is_even = max(counts.values()) - min(counts.values()) <= 3
        expect(len(counts) == 2 * RACKS and is_even, f"replicas by broker: {counts}")
        leaders = {it.leader for it in self.partitions(SCANS)}
        expect(WITHOUT_RETENTION in leaders, f"only {leaders} lead old records")

    def expect_replaced(self) -> None:
        expect(all(LOST not in it.replicas for it in self.partitions()), "replicas are lost")
        self.expect_replicated()

    def expect_relieved(self, small: SmallNode) -> None:
        status = self.shop.cluster.attempt("cluster status --output json")
        balancer = json.loads(status.stdout)["balancer"]
        expect(small.used_share() <= 0.85 and not balancer["moves"], (small.used_share(), balancer))
        self.expect_replaced()

    def write_scans(self) -> None:
        """Adds one record to each partition."""
        results = []
        for partition in range(SCAN_PARTITIONS):
            self.producer.produce(
                SCANS,
                bytes(SCAN_BYTES),
                partition=partition,
                timestamp=int(time.time() - 30 * DAY) * 1_000,
                on_delivery=lambda error, _: results.append(error),
            )
        self.producer.flush()
        assert results == [None] * SCAN_PARTITIONS, results
        self.scans_per_partition += 1

    def fill_small_disk(self) -> None:
        """Writes until the replicas that the disk has now no longer fit on it."""
        hosted = sum(SMALL in it.replicas for it in self.partitions(SCANS))
        assert hosted, "the small disk has no replica that grows"
        slowest = 0.0
        while hosted * self.scans_per_partition * SCAN_BYTES <= DISK_BYTES:
            start = time.monotonic()
            self.write_scans()
            slowest = max(slowest, time.monotonic() - start)
        announce(f"the slowest write took {slowest:.1f} s")

    def check_scans(self) -> None:
        with closing(self.shop.clients().consumer("audit", {})) as consumer:
            for index in range(SCAN_PARTITIONS):
                found = consumer.get_watermark_offsets(TopicPartition(SCANS, index), LIMIT_SECONDS)
                assert found == (0, self.scans_per_partition), f"{SCANS}-{index} has {found}"


def announce(step: str) -> None:
    print(time.strftime("%T"), f"- {step}", flush=True)


@procedure(sizes=(3,), is_seeded=False)
def unattended_growth(shop: Shop) -> None:
    """Three nodes become six in three racks. One is lost for good, and one's disk fills."""
    growth = Growth(shop)
    layout = f"--partitions {SCAN_PARTITIONS} --replication-factor {RACKS}"
    shop.cluster.run(f"topics --create --topic {SCANS} {layout} --config ottla.backup.exclude=true")
    growth.write_scans()
    errors = shop.host.home / "applications.log"
    earlier_errors = errors.read_text()

    announce("the nodes restart with racks")
    for number, node in enumerate(shop.cluster.nodes, 1):
        node.stop()
        growth.start(number, node)
        eventually(growth.expect_replicated)

    announce("three brokers join")
    lost = Node(shop.host, "lost")
    small = SmallNode(shop.host, "small")
    growth.start(WITHOUT_RETENTION, Node(shop.host, "without-retention"))
    growth.start(LOST, lost)
    growth.start(SMALL, small)
    eventually(growth.expect_spread)
    shop.work()

    announce("a broker is lost")
    kill(lost.process)
    eventually(growth.expect_replaced)
    shop.work()

    announce("a disk fills")
    growth.fill_small_disk()
    eventually(partial(growth.expect_relieved, small))
    shop.work()
    growth.check_scans()
    assert errors.read_text() == earlier_errors, errors.read_text()

    # The cluster has healed. Only a person knows that the broker will not return, so `doctor`
    # reports it until then.
    assert any(f"broker {LOST}" in it for it in shop.cluster.complaints())
    shop.cluster.run(f"cluster decommission {LOST}")
