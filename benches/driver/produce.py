"""Loads of `ottla bench produce` on clusters that the matrix does not have."""

import os
import time
from functools import partial
from pathlib import Path

from .cluster import Cluster, Setup
from .run import Figures, Run
from .tools import call

CLIENTS = 64
DELAY_SECONDS = 0.0045
LIBRARY = """
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) { usleep(DELAY); return syscall(SYS_fsync, file); }
int fdatasync(int file) { usleep(DELAY); return syscall(SYS_fdatasync, file); }
"""


def produce(options: str, seconds: float, cluster: Cluster) -> Figures:
    """Runs a load."""
    result = cluster.bench(f"produce --acks all {options}", seconds, 0.5)
    return {"records_per_s": result["msgs_per_s"], "p99_ms": result["lat_us"]["p99"] / 1e3}


def replicated(run: Run) -> None:
    """Throughput and latency of three brokers, with three replicas and acks=all."""
    common = "--replication-factor 3 --partitions 12 --connections 6"
    loads = {
        "100Bx100": f"{common} --batch-records 100",
        "100Bx16": f"{common} --batch-records 16",
        "20MBs-1KBx10": f"{common} --record-size 1000 --batch-records 10 --rate 20000",
    }
    with run.clusters(Setup(nodes=3)) as clusters:
        for cluster in clusters:
            produce(loads["100Bx16"], run.warmup(cluster, 90), cluster)
        for row, load in loads.items():
            run.turns(row, clusters, partial(produce, load, run.seconds))


def fsync_limit(file: Path) -> Figures:
    """The rate if appending one record of each client and a delayed fsync took all the time."""
    count = 100
    with file.open("ab", buffering=0) as log:
        start = time.monotonic()
        for _ in range(count):
            log.write(bytes(170 * CLIENTS))
            time.sleep(DELAY_SECONDS)
            os.fdatasync(log)
        return {"records_per_s": CLIENTS * count / (time.monotonic() - start)}


def slow_disk(run: Run) -> Setup:
    """A broker with a preloaded library that delays each fsync."""
    library, delay = run.scratch / "delay.so", f"-DDELAY={round(DELAY_SECONDS * 1e6)}"
    call("cc", "-shared", "-fPIC", delay, "-o", library, "-xc", "-", feed=LIBRARY)
    return Setup(wrapper=["env", f"LD_PRELOAD={library}"])


def slow_fsync(run: Run) -> None:
    """Group commit: 64 clients write to one partition with flush.messages=1 on a slow disk.

    A preloaded library delays each fsync of the brokers. Needs a C compiler.
    """
    load = f"--connections {CLIENTS} --in-flight 1 --batch-records 1 --partitions 1"
    load += " --topic-config flush.messages=1"

    def measure(side: Cluster | str) -> Figures:
        return (
            fsync_limit(run.scratch / side)
            if isinstance(side, str)
            else produce(load, run.seconds, side)
        )

    with run.clusters(slow_disk(run)) as clusters:
        for cluster in clusters:
            produce(load, run.warmup(cluster, 10), cluster)
        sides: list[Cluster | str] = [*clusters, "limit"]
        run.turns("slow-fsync", sides, measure)
