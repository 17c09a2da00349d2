"""What many partitions cost three brokers."""

import time
from functools import partial

from . import usage
from .cluster import KAFKA, Cluster, Setup
from .run import Figures, Run
from .tools import call, wait

RATE = 5_000


def wait_in_sync(cluster: Cluster) -> None:
    """Waits until all replicas are in sync."""
    cluster.wait_until_ready()
    describe = "topics --describe --under-replicated-partitions"
    wait("the replicas", lambda: not cluster.call(describe).strip(), 300, 1)


def largest_memory(cluster: Cluster) -> Figures:
    """The largest resident and the largest anonymous memory among the brokers."""
    return {
        "largest_mb": max(usage.megabytes(pid, "VmRSS") for pid in cluster.pids),
        "largest_anon_mb": max(map(usage.anonymous_megabytes, cluster.pids)),
    }


def load(partitions: int, parts: int, seconds: float, cluster: Cluster) -> Figures:
    """Writes single records, for `parts` partitions in a request."""

    def stored() -> int:
        return sum(
            int(line.split(":")[2]) for line in cluster.call("get-offsets --topic a").split()
        )

    cpu, before = cluster.cpu_seconds(), stored()
    options = (
        f"--partitions {partitions} --acks all --batch-records 1 --rate {RATE} --connections 6"
    )
    cluster.bench(f"produce --topic a {options} --parts-per-request {parts}", seconds)
    return {"cpu_us": (cluster.cpu_seconds() - cpu) * 1e6 / (stored() - before)}


def idle(seconds: float, cluster: Cluster) -> Figures:
    """The CPU time of all brokers without clients."""
    time.sleep(1)
    before = cluster.cpu_seconds()
    time.sleep(seconds)
    share = (cluster.cpu_seconds() - before) / seconds
    return {"core_pct": 100 * share, **largest_memory(cluster)}


def kill_one(cluster: Cluster) -> Figures:
    """The time until others lead for a killed broker, which is not the active controller."""
    wait_in_sync(cluster)
    cluster.call("leader-election --election-type preferred --all-topic-partitions")
    time.sleep(2)
    memory = largest_memory(cluster)
    controller = cluster.call("metadata-quorum describe --status").split("LeaderId:")[1].split()[0]
    victim, began = 1 if controller == "2" else 2, time.monotonic()
    cluster.processes[victim].kill()
    cluster.processes[victim].wait()
    metadata = partial(call, "kcat", "-L", "-b", cluster.address)
    wait("new leaders", lambda: f"leader {victim}," not in metadata(), 300, 0.01)
    took = time.monotonic() - began
    cluster.start(victim)
    return {"failover_s": took, **memory}


def many_partitions(run: Run, partitions: int = 1000) -> None:
    """CPU time and memory with --partitions, and Ottla's failover with ten times as many.

    Every partition has three replicas. Needs kcat.
    """
    create = "topics --create --replication-factor 3 --topic"
    with run.clusters(Setup(nodes=3)) as clusters:
        for cluster in clusters:
            cluster.call(f"{create} a --partitions {partitions}")
            time.sleep(run.warmup(cluster, 30))
            wait_in_sync(cluster)
            load(partitions, 1, run.warmup(cluster, 60), cluster)
        for parts in (1, max(partitions // 10, 1)):
            measure = partial(load, partitions, parts, run.seconds)
            run.turns(f"{partitions}p-{parts}-per-request", clusters, measure)
        run.turns(f"{partitions}p-idle", clusters, partial(idle, run.seconds))
        for cluster in clusters:
            if cluster.name == KAFKA:
                cluster.stack.close()
            else:
                cluster.call(f"{create} b --partitions {9 * partitions}")
        run.turns(f"{10 * partitions}p-kill", [it for it in clusters if it.name != KAFKA], kill_one)
