"""The product refuses or warns, and the operator does what it advises."""

import re
import time

from applications import new_key
from audit import read
from cluster import eventually, expect, kill
from confluent_kafka import KafkaError, KafkaException
from ledger import Gap
from procedures import procedure
from shop import DAY, SINK, Shop


def await_complaint(shop: Shop, text: str) -> str:
    def find() -> str:
        complaints = shop.cluster.complaints()
        found = [it for it in complaints if text in it]
        expect(found, complaints)
        return found[0]

    return eventually(find)


@procedure()
def dry_run_before_an_upgrade(shop: Shop) -> None:
    """A file has a key that the running broker has ignored. Then the nodes restart in turn."""

    def expect_healthy() -> None:
        status = shop.cluster.attempt("cluster status")
        expect(status.returncode == 0 and "Status: healthy" in status.stdout, status)

    node = shop.random.choice(shop.cluster.nodes)
    file = shop.host.home / node.file
    correct = file.read_text()
    file.write_text(correct.replace("log.retention.ms=", "log.retension.ms="))
    result = shop.host.attempt(f"start --dry-run {node.file}")
    assert result.returncode != 0 and "did you mean log.retention.ms?" in result.stdout, result
    file.write_text(correct)
    for node in shop.cluster.all_nodes:
        shop.host.run(f"start --dry-run {node.file}")
    for node in shop.cluster.all_nodes:
        node.stop()
        node.launch()
        eventually(node.expect_started)
        eventually(expect_healthy)


@procedure(sizes=(3,), is_seeded=False)
def three_copies(shop: Shop) -> None:
    """A topic from the time of a single broker outlives that broker."""
    shop.cluster.run("topics --create --topic notes --replica-assignment 2")
    shop.added_topics.append("notes")
    shop.write("notes", [new_key("notes") for _ in range(20)])
    command = re.search(r"`ottla (.+)`", await_complaint(shop, "fewer than 3 replicas"))
    assert command
    shop.cluster.run(command[1])
    node = shop.cluster.nodes[1]
    kill(node.process)
    shop.write("notes", [new_key("notes")])
    found = {it.key for it in eventually(lambda: read(shop.clients(), ["notes"]))["notes"]}
    assert found == shop.ledger.keys("notes", "acknowledged"), found
    node.launch()
    eventually(node.expect_started)


@procedure(is_seeded=False)
def full_queue(shop: Shop) -> None:
    """Nobody has run these jobs for a month. The queue keeps them, and refuses new ones."""
    # The shop's brokers keep everything, so this pins the default retention.
    limits = "--config retention.ms=7d --config ottla.queue.max.expired.bytes=100"
    shop.cluster.run(f"topics --create --topic reminders {limits}")
    shop.cluster.run("queues create reminders")
    keys = [new_key("reminders") for _ in range(20)]
    shop.write("reminders", keys, timestamp=int(time.time() - 30 * DAY) * 1_000)
    await_complaint(shop, "refuses records for reminders-0")

    def is_accepted() -> bool:
        try:
            shop.write("reminders", [new_key("reminders")])
        except KafkaException as error:
            assert error.args[0].code() == KafkaError.POLICY_VIOLATION, error
            return False
        return True

    def work(count: int) -> None:
        worker = "console-share-consumer --topic reminders --group reminders"
        output = shop.cluster.run(f"{worker} --max-messages {count}")
        for key in re.findall(r"reminders-\w+", output):
            shop.ledger.note("processed", "reminders", key)

    assert not is_accepted()
    result = shop.cluster.attempt("trim reminders --before 7d")
    assert result.returncode != 0 and "20 waiting jobs" in result.stderr, result
    work(len(keys))
    eventually(lambda: expect(is_accepted(), "the queue is still full"))
    work(1)
    processed = sorted(it.key for it in shop.ledger.events("reminders", "processed"))
    assert processed == sorted(shop.ledger.keys("reminders", "acknowledged")), processed


@procedure(is_seeded=False)
def sink_at_a_gap(shop: Shop) -> None:
    """Payments are trimmed while the sink is paused. It names exactly the rows that are missing."""
    cluster = shop.cluster

    def await_task(state: str) -> dict[str, str]:
        def find() -> dict[str, str]:
            task: dict[str, str] = cluster.http("GET", f"{SINK}/status")["tasks"][0]
            expect(task["state"] == state, task)
            return task

        return eventually(find)

    cluster.http("PUT", f"{SINK}/pause")
    await_task("PAUSED")
    shop.write("payments", [new_key("payments") for _ in range(5)])
    payments = eventually(lambda: read(shop.clients(), ["payments"]))["payments"]
    end = payments[-1].offset + 1
    cluster.run(f"trim payments --offset {end}")
    shop.ledger.gaps.append(Gap("payments", 0, range(end)))
    cluster.http("PUT", f"{SINK}/resume")

    failure = await_task("FAILED")["trace"]
    await_complaint(shop, "may lack records")
    gap = re.search(r"from (\d+) to (\d+)", failure)
    command = re.search(r"ottla\.warnings\.acknowledged=(\d+)", failure)
    assert gap and command, failure
    rows = set(shop.sql("SELECT id FROM payments"))
    missing = [it.offset for it in payments if it.key not in rows]
    assert missing == list(range(int(gap[1]), int(gap[2]) + 1)), (missing, failure)
    cluster.http("PATCH", f"{SINK}/config", {"ottla.warnings.acknowledged": command[1]})
    await_task("RUNNING")
