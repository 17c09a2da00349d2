"""A broker with much data that crashes, and then serves it from the disk."""

import json
import os
import signal
import subprocess
import time
from contextlib import AbstractContextManager, suppress

from .cluster import Cluster, Setup
from .run import Figures, Run
from .tools import process, require, wait

RECORDS = "--record-size 1000 --batch-records 16"
# The producer beside the consumer, as in the benchmark `cold`.
BESIDE = f"produce --topic beside --partitions 16 {RECORDS} --rate 20000 --in-flight 100"
LIMIT_SECONDS = 3600


def in_background(cluster: Cluster, load: str) -> AbstractContextManager[subprocess.Popen[str]]:
    """Runs a load of `ottla bench` until it is interrupted."""
    words = f"bench {load} --json --seconds {LIMIT_SECONDS} --warmup 1 -b {cluster.address}"
    return process(cluster.ottla, *words.split(), stdout=subprocess.PIPE)


def end_offsets(cluster: Cluster) -> list[int]:
    """The end offsets of the large topic's partitions that are served."""
    return [int(line.split(":")[2]) for line in cluster.call("get-offsets --topic large").split()]


def evict(cluster: Cluster) -> None:
    """Removes the broker's files from the page cache."""
    for path in (cluster.root / "0").glob("*/*"):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def write_and_kill(cluster: Cluster, size: float, partitions: int, mb_per_s: int) -> int:
    """Kills the broker under writes once it has `size` bytes. Returns the records that it had."""
    load = f"produce --topic large --partitions {partitions} {RECORDS} --rate {mb_per_s * 1000}"
    with in_background(cluster, load) as writer:

        def is_full() -> bool:
            return sum(it.stat().st_size for it in cluster.root.glob("0/large-*/*.log")) >= size

        wait("the records", lambda: writer.poll() is not None or is_full(), LIMIT_SECONDS, 0.5)
        stored = sum(end_offsets(cluster))
        require(writer.poll() is None, "the producer ended before the crash")
        cluster.processes[0].kill()
    cluster.processes[0].wait()
    return stored


def restart(cluster: Cluster, partitions: int) -> float:
    """The seconds until all partitions are served, and a write has been acknowledged."""
    evict(cluster)
    began = time.monotonic()
    cluster.start(0)
    wait("the broker", lambda: cluster.exited() or cluster.known_brokers(0), LIMIT_SECONDS, 0.02)
    require(not cluster.exited(), f"{cluster.name} did not start")
    wait("the partitions", lambda: len(end_offsets(cluster)) == partitions, LIMIT_SECONDS, 0.02)
    cluster.call("produce --topic large", feed="first\n")
    return time.monotonic() - began


def catch_up(cluster: Cluster, partitions: int, stored: int) -> Figures:
    """Reads the large topic once, beside a producer."""
    evict(cluster)
    with in_background(cluster, BESIDE) as producer:
        time.sleep(1)
        read = cluster.bench(f"consume --topic large --partitions {partitions} --once", 1)
        producer.send_signal(signal.SIGINT)
        written = json.loads(producer.communicate()[0])
    require(written["stored_ok"], f"{cluster.name} lost records of the producer")
    # Both factors are rounded.
    require(read["msgs_per_s"] * read["secs"] > 0.99 * stored, "the consumer did not reach the end")
    return {"catch_up_mb_per_s": read["mb_per_s"], "produce_p99_ms": written["lat_us"]["p99"] / 1e3}


def crash(run: Run, gigabytes: float = 20.0, partitions: int = 200, mb_per_s: int = 200) -> None:
    """The time from a crash to serving, a consumer's catch-up, and a producer's p99 beside it.

    Each turn has a new broker. It receives --mb-per-s in --partitions, and is killed under that
    load once it has --gigabytes. It restarts with a cold page cache. After a warm-up on another
    topic the cache is emptied again, and one consumer reads everything, beside a producer of
    20 MB/s. The disk needs room for one broker's data and about 2 GB more.
    """
    programs = run.programs()

    def measure(name: str) -> Figures:
        with run.started({name: programs[name]}, Setup()) as (cluster,):
            cluster.call(f"topics --create --topic large --partitions {partitions}")
            cluster.call("topics --create --topic beside --partitions 16")
            stored = write_and_kill(cluster, gigabytes * 1e9, partitions, mb_per_s)
            seconds = restart(cluster, partitions)
            require(sum(end_offsets(cluster)) > stored, f"{name} lost records in the crash")
            for load in (BESIDE, "consume --topic beside --partitions 16"):
                cluster.bench(load, run.warmup(cluster, 60) / 2)
            return {"serving_s": seconds} | catch_up(cluster, partitions, stored)

    run.turns(f"{gigabytes:g}GB-{partitions}p", programs, measure)
