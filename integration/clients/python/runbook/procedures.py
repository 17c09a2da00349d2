"""The manual's procedures, and the ordinary slips of an operator.

To add one, write a function with `@procedure()`. It starts with a running shop whose last audit
has saved a point, and leaves one that needs no further step. It passes each loss that a command
announces to `shop.accept_rollback`, and makes its choices with `shop.random`. The applications
run throughout, and an audit follows.
"""

import json
import re
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from applications import new_key
from audit import PRODUCED_TOPICS, read
from cluster import Cluster, Node, eventually, expect, kill
from confluent_kafka import KafkaException
from shop import BRISK, Shop

Steps = Callable[[Shop], None]


@dataclass(frozen=True)
class Procedure:
    run: Steps
    # The numbers of nodes to which it applies.
    sizes: tuple[int, ...]
    # Whether a seed may choose it. Otherwise it runs only by name, and last.
    is_seeded: bool


PROCEDURES: dict[str, Procedure] = {}


def procedure(sizes: tuple[int, ...] = (1, 3), is_seeded: bool = True) -> Callable[[Steps], Steps]:
    def register(steps: Steps) -> Steps:
        PROCEDURES[steps.__name__] = Procedure(steps, sizes, is_seeded)
        return steps

    return register


@procedure()
def crash_of_a_node(shop: Shop) -> None:
    node = shop.random.choice(shop.cluster.nodes)
    kill(node.process)
    eventually(lambda: expect(shop.cluster.complaints(), "doctor misses a dead node"))
    node.launch()
    eventually(node.expect_started)


@procedure()
def drill(shop: Shop) -> None:
    """One node that has none of production's settings gets all records."""
    before = read(shop.clients(), PRODUCED_TOPICS)
    copy = Cluster(shop.host, f"drill{next(shop.numbers)}", 1, BRISK)
    copy.restore(shop.url, shop.save())
    copy.start()
    shop.work()
    for topic, records in read(shop.clients(copy), PRODUCED_TOPICS).items():
        assert set(records) >= set(before[topic]), f"the drill lacks records of {topic}"
    copy.nodes[0].stop()


@procedure()
def rehearsal_with_the_production_file(shop: Shop) -> None:
    rehearsal = shop.new_cluster("rehearsal")
    rehearsal.restore(shop.url)
    start_beside_production(shop, rehearsal)
    rehearsal.kill()


@procedure(sizes=(1,))
def copy_of_the_disk_starts(shop: Shop) -> None:
    copy = shop.new_cluster("copy")
    shop.cluster.nodes[0].stop()
    shutil.copytree(shop.cluster.nodes[0].data, copy.nodes[0].data)
    shop.cluster.start()
    shop.work()
    shop.save()
    start_beside_production(shop, copy)
    copy.nodes[0].stop()


@procedure()
def take_over_is_undone(shop: Shop) -> None:
    rehearsal = shop.new_cluster("rehearsal")
    rehearsal.restore(shop.url)
    start_beside_production(shop, rehearsal)
    rehearsal.run("backup take-over")
    wait_until_fenced(shop, shop.cluster)
    shop.cluster.run("backup take-over")
    wait_until_fenced(shop, rehearsal)
    rehearsal.kill()


@procedure()
def total_loss(shop: Shop) -> None:
    point = shop.random.choice(["", max(shop.saved)])
    shop.work()
    resume_on(shop, lose_cluster(shop), point)


@procedure()
def restore_before_every_start(shop: Shop) -> None:
    """The Helm chart's procedure, after which the confirmation stays in the values."""

    def command(node: Node, options: str) -> str:
        return f"restore {shop.url} {node.file} --if-needed {options} --output json"

    def prepare(node: Node, options: str) -> Any:
        return json.loads(shop.host.run(command(node, options)))

    def requested_confirmation(node: Node, options: str) -> str:
        result = shop.host.attempt(command(node, options))
        request = re.search(r"--confirm \d+", result.stderr)
        assert result.returncode != 0 and request and not any(node.data.glob("*")), result
        return request[0]

    def expect_healthy() -> None:
        status = shop.cluster.attempt("cluster status").stdout
        expect("Status: healthy" in status, status)

    shop.work()
    replacement = lose_cluster(shop)
    confirmation = requested_confirmation(replacement.nodes[0], "")
    shop.sql("ALTER ROLE sink CONNECTION LIMIT 0")
    points = set()
    # The third node comes when the others already run.
    for nodes in replacement.nodes[:2], replacement.nodes[2:]:
        for node in nodes:
            report = prepare(node, confirmation)
            shop.accept_rollback(report)
            points.add(report["point"]["time"])
            node.launch()
        for node in nodes:
            eventually(node.expect_started)
    assert len(points) == 1, points
    shop.move_after_loss(replacement, lambda: shop.sql("ALTER ROLE sink CONNECTION LIMIT -1"))
    shop.save()
    eventually(expect_healthy)

    assert requested_confirmation(shop.new_cluster("empty").nodes[0], confirmation) != confirmation
    node = shop.random.choice(replacement.nodes)
    node.stop()
    assert prepare(node, confirmation)["skipped"] == "it has its data"
    if len(replacement.nodes) > 1:
        shutil.rmtree(node.data)
        assert prepare(node, confirmation)["skipped"] == "its cluster is running"
    node.launch()
    eventually(node.expect_started)


@procedure()
def old_machines_boot_after_a_restore(shop: Shop) -> None:
    old = shop.cluster
    total_loss(shop)
    shop.save()
    start_beside_production(shop, old)
    old.kill()


@procedure()
def interrupted_restore(shop: Shop) -> None:
    shop.work()
    replacement = lose_cluster(shop)
    node = shop.random.choice(replacement.nodes)
    # A limit on the size of files ends the command in the middle of the archive's segment.
    limited = ["/bin/sh", "-c", 'ulimit -c 0; ulimit -f 128; exec "$@"', "sh"]
    result = shop.host.execute([*limited, shop.host.program, "restore", shop.url, node.file])
    assert result.returncode != 0 and any(node.data.iterdir()), result
    result = shop.host.attempt(f"start {node.file}")
    assert result.returncode != 0 and "ottla restore" in result.stderr, result
    resume_on(shop, replacement)


@procedure()
def restore_from_a_damaged_object(shop: Shop) -> None:
    (key,) = shop.write_archive(1)
    shop.save()
    replacement = lose_cluster(shop)
    for pack in packs_with(shop, key):
        pack.write_bytes(pack.read_bytes().replace(key.encode(), key.capitalize().encode()))
    result = shop.host.attempt(f"restore {shop.url} {replacement.nodes[0].file}")
    assert result.returncode != 0 and "--skip-damaged" in result.stderr, result
    resume_on(shop, replacement, options="--skip-damaged")
    assert {gap.topic for gap in shop.ledger.gaps} == {"archive"}, shop.ledger.gaps


@procedure()
def lost_object(shop: Shop) -> None:
    """The brokers still have its records, so the audit's next point must be intact."""

    def delete_a_new_pack() -> None:
        (key,) = shop.write_archive(1)
        shop.save()
        packs = packs_with(shop, key)
        expect(packs and not packs & packs_with(shop, "history-"), "it has tiered records")
        for pack in packs:
            pack.unlink()

    eventually(delete_a_new_pack)


@procedure()
def deleted_topic(shop: Shop) -> None:
    delete_and_recover(shop, shop.random.choice(["archive", "history"]))


@procedure()
def deleted_topic_of_a_group(shop: Shop) -> None:
    delete_and_recover(shop, "visits")


@procedure()
def deleted_topic_of_a_queue(shop: Shop) -> None:
    delete_and_recover(shop, "jobs")


@procedure()
def deleted_topic_of_a_sink(shop: Shop) -> None:
    delete_and_recover(shop, "payments")


@procedure()
def recovery_beside_the_topic(shop: Shop) -> None:
    topic = shop.random.choice(["archive", "history", "journal"])
    name = f"{topic}-copy{next(shop.numbers)}"
    before = read(shop.clients(), [topic])[topic]
    command = f"backup recover {topic} --time {shop.save()}"
    result = shop.cluster.attempt(command)
    assert result.returncode != 0 and "already exists" in result.stderr, result
    shop.cluster.run(f"{command} --as {name}")
    shop.work()
    copy = eventually(lambda: read(shop.clients(), [name]))[name]
    after = read(shop.clients(), [topic])[topic]
    assert set(before) <= set(copy) <= set(after), f"{name} differs from {topic}"
    shop.cluster.run(f"topics --delete --topic {name}")


def delete_and_recover(shop: Shop, topic: str) -> None:
    """The topic's producers and consumers stay connected."""
    shop.work()
    shop.cluster.run(f"topics --delete --topic {topic}")
    deleted_at = time.time()
    report = json.loads(shop.cluster.run(f"backup recover {topic} --output json"))
    shop.accept_rollback(report, topic)
    records = eventually(lambda: read(shop.clients(), [topic]))[topic]
    missing = shop.ledger.keys(topic, "sent", max(shop.saved.values())) - {it.key for it in records}
    for event in shop.ledger.events(topic, "acknowledged"):
        if event.key in missing and event.time < deleted_at:
            assert event.offset >= report["end_offsets"][event.partition], (event, report)


def lose_cluster(shop: Shop) -> Cluster:
    """Kills the nodes and the applications, and returns empty machines."""
    shop.cluster.kill()
    kill(shop.applications)
    return shop.new_cluster("restored")


def resume_on(shop: Shop, replacement: Cluster, point: str = "", options: str = "") -> None:
    for report in replacement.restore(shop.url, point, options):
        shop.accept_rollback(report)
    shop.sql("ALTER ROLE sink CONNECTION LIMIT 0")
    replacement.start()
    shop.move_after_loss(replacement, lambda: shop.sql("ALTER ROLE sink CONNECTION LIMIT -1"))


def start_beside_production(shop: Shop, other: Cluster) -> None:
    other.start()
    wait_until_fenced(shop, other)
    shop.work()


def wait_until_fenced(shop: Shop, cluster: Cluster) -> None:
    """A cluster that does not own the bucket says so, and takes neither points nor records."""

    def expect_advice() -> None:
        complaints = cluster.complaints()
        expect(any("ottla backup take-over" in it for it in complaints), complaints)

    eventually(expect_advice)
    for words in "backup now", "cluster status":
        result = cluster.attempt(words)
        assert result.returncode != 0, result
    clients = shop.clients(cluster)
    try:
        clients.send(clients.producer(seconds=2), "orders", [new_key("forgotten")])
    except KafkaException:
        return
    raise AssertionError("a cluster that does not own the bucket has acknowledged a record")


def packs_with(shop: Shop, text: str) -> set[Path]:
    packs = (shop.bucket / "packs").glob("[0-9]*")
    return {pack for pack in packs if text.encode() in pack.read_bytes()}
