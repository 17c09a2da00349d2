"""The shop moves to a second cluster with a mirror, and back with `--adopt`."""

import json
import time
from typing import Any

from audit import PRODUCED_TOPICS, read
from cluster import LIMIT_SECONDS, Cluster, eventually, expect, kill
from ledger import Failover
from procedures import procedure
from shop import BRISK, SINK, Shop

TIMEOUT = f"--timeout {LIMIT_SECONDS}s"


@procedure()
def planned_move_and_return(shop: Shop) -> None:
    """Nothing is announced, so the audit accepts no loss and no repetition."""
    home = shop.cluster
    standby = start_standby(shop)
    shop.work()
    cut_over(shop, standby, "home")
    shop.work()
    adopted = adopt(home, standby)
    assert not any(it["only_here"] for topic in adopted for it in topic["partitions"]), adopted
    return_home(shop, home, standby)


@procedure()
def failover_and_return(shop: Shop) -> None:
    home = shop.cluster
    sink = home.http("GET", f"{SINK}/config")
    copied_before = time.time()
    standby = start_standby(shop)
    # The link fails before the site does.
    standby.run("mirror pause home")
    shop.work()
    home.kill()
    kill(shop.applications)
    report = json.loads(standby.run("mirror failover home --output json"))
    failover = announced(report, copied_before)
    shop.ledger.failovers.append(failover)
    standby.run("mirror delete home")
    shop.move_after_loss(standby, lambda: standby.http("PUT", f"{SINK}/config", sink))
    shop.work()

    # The old site's sink starts with its brokers, and must not write beside the new one.
    home.start()

    def expect_refusal() -> None:
        tasks = home.http("GET", f"{SINK}/status")["tasks"]
        expect("promoted copy" in tasks[0].get("trace", ""), tasks)

    eventually(expect_refusal)
    stop_sink(home)
    for topic in adopt(home, standby):
        if topic["name"] in PRODUCED_TOPICS:
            check_saved(shop, home, topic, failover)
    return_home(shop, home, standby)


def start_standby(shop: Shop) -> Cluster:
    """Returns a cluster without production's defaults, once it has all earlier work."""
    standby = Cluster(shop.host, f"standby{next(shop.numbers)}", len(shop.cluster.nodes), BRISK)
    standby.start()
    standby.run(f"mirror create home --from {shop.cluster.bootstrap}")
    created = time.time()

    def expect_offsets() -> None:
        asked = time.time()
        status = json.loads(standby.attempt("mirror status home --output json").stdout)
        age = status["group_offsets_age_seconds"]
        expect(age is not None and asked - age > created, status)

    eventually(expect_offsets)
    return standby


def cut_over(shop: Shop, target: Cluster, mirror: str) -> None:
    shop.stop_applications()
    stop_sink(shop.cluster)
    target.run(f"mirror promote {mirror} {TIMEOUT}")
    target.run(f"mirror verify {mirror}")
    target.run(f"mirror delete {mirror}")
    target.http("PUT", f"{SINK}/config", shop.cluster.http("GET", f"{SINK}/config"))
    target.http("PUT", f"{SINK}/resume")
    shop.move_to(target)


def stop_sink(cluster: Cluster) -> None:
    cluster.http("PUT", f"{SINK}/stop")
    eventually(lambda: expect(not cluster.http("GET", f"{SINK}/status")["tasks"], "the sink runs"))


def adopt(home: Cluster, standby: Cluster) -> Any:
    """The operator forgets `--yes` at first, and later repeats the command."""
    command = f"mirror create standby --from {standby.bootstrap} --adopt {TIMEOUT}"
    result = home.attempt(command)
    assert result.returncode != 0 and "--yes" in result.stderr, result
    adopted = json.loads(home.run(f"{command} --yes --output json"))["adopted"]
    assert not json.loads(home.run(f"{command} --yes --output json"))["adopted"]
    return adopted


def return_home(shop: Shop, home: Cluster, standby: Cluster) -> None:
    shop.work()
    cut_over(shop, home, "standby")
    standby.kill()


def announced(report: Any, copied_before: float) -> Failover:
    ends = {
        (topic["name"], partition): end
        for topic in report["topics"]
        for partition, end in enumerate(topic["cut_over"]["end_offsets"])
    }
    positions = {(it["topic"], it["partition"]): it["offset"] or 0 for it in report["positions"]}
    return Failover(copied_before, time.time(), ends, positions)


def check_saved(shop: Shop, home: Cluster, topic: Any, failover: Failover) -> None:
    """Exactly the acknowledged records that the failover has lost are set aside."""
    events = shop.ledger.events(topic["name"], "acknowledged")
    lost = {it.key for it in events if failover.loses(it)}
    name = topic["saved_as"]
    saved = [it.key for it in eventually(lambda: read(shop.clients(home), [name]))[name]]
    assert len(saved) == len(set(saved)), f"saved twice: {saved}"
    assert lost == set(saved) & {it.key for it in events}, (lost, saved)
