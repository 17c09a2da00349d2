"""ottla::streams beside Kafka Streams, both exactly once on one Ottla broker."""

import subprocess
import time
from functools import partial
from pathlib import Path

from . import tools, usage
from .cluster import Setup
from .run import Figures, Run
from .tools import call, process, require, wait

# Input records per batch. A line of the word count has five words.
RECORDS = {"word-count": 400_000, "window": 2_000_000, "join": 1_500_000}
WARM_UP_BATCHES, LEAST_BATCHES = 3, 2
SETTINGS = (
    "log.retention.ms=-1 offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1"
)


def large_state(run: Run, bench: Path, scale: float, _: str) -> Figures:
    """Loads a table of ten times the budget, joins against it, and restarts after kill -9."""
    rows, budget = int(2**20 * scale), max(1, int(100 * scale))
    with run.cluster(Setup(settings=SETTINGS)) as cluster:
        state, place = cluster.root / "state", [cluster.address, "join"]

        def is_loaded() -> bool:
            segments = cluster.root.glob("0/bench-rows-changelog-*/*.log")
            return sum(it.stat().st_size for it in segments) >= rows * 1024

        call(bench, "create", *place, rows, 1024)
        with process(bench, "run", *place, state, budget) as app:
            # Loading may take longer than `feed` waits for results.
            wait("the table", lambda: app.poll() is not None or is_loaded(), 1800, 1)
            require(app.poll() is None, "the application exited")
            call(bench, "feed", *place, rows, rows // 10, 1)
            figures = {"peak_mb": usage.megabytes(app.pid), "cpu_s": usage.cpu_seconds(app.pid)}
        figures |= {"state_mib": rows / 1024, "budget_mib": budget}
        figures["disk_mb"] = usage.disk_megabytes(state)
        for restart in (1, 2, 3):
            began = time.monotonic()
            with process(bench, "run", *place, state, budget) as app:
                call(bench, "feed", *place, rows, 100, 1)
                figures[f"restart_{restart}_s"] = time.monotonic() - began
                figures[f"restart_{restart}_cpu_s"] = usage.cpu_seconds(app.pid)
        return figures


def streams(
    run: Run, stores: str = "RocksDB", budget: int = 256, keys: int = 10_000, scale: float = 1.0
) -> None:
    """A word count, a windowed sum and a join, and restarts with a large state (row `state`).

    Each application has one processing thread, four partitions and a commit interval of 100 ms.
    Three batches of input warm it up. The output of every batch is verified.

    --stores  Kafka Streams' stores, separated by commas: RocksDB, InMemory
    --budget  Ottla's memory budget in MiB
    --scale   multiplies all sizes
    """
    bench = run.program("examples/streams_bench", "-p ottla-streams --example streams_bench")
    engines, classes = ["ottla"], ""
    if not run.given.without_kafka:
        engines += stores.split(",")
        classes = f"{run.scratch}:{tools.jars('streams', 'bench-streams')}/*"
        source = tools.BENCHES / "streams/StreamsBench.java"
        call(f"{tools.JAVA}c", "-proc:none", "-cp", classes, "-d", run.scratch, source)

    def measure(workload: str, engine: str) -> Figures:
        records = int(RECORDS[workload] * scale)
        with run.cluster(Setup(settings=SETTINGS)) as cluster:
            state, place = cluster.root / "state", [cluster.address, workload]
            call(bench, "create", *place, keys, 50)
            java = [tools.JAVA, "-Xmx512m", usage.KEEP_JIT_THREADS, "-cp", classes]
            java.append(f"-Djava.io.tmpdir={cluster.root}")
            ours, theirs = (
                [bench, "run", *place, state, budget],
                ["StreamsBench", *place, state, engine],
            )
            with (
                process(
                    *(ours if engine == "ottla" else java + theirs), stdout=subprocess.DEVNULL
                ) as app,
                process(
                    bench, "feed", *place, keys, records, 10**6, stdout=subprocess.PIPE
                ) as feed,
            ):

                def batch() -> tuple[float, float]:
                    is_verified = feed.stdout and feed.stdout.readline()
                    require(is_verified, f"{workload}: the output of {engine} is wrong or missing")
                    return usage.cpu_seconds(app.pid), cluster.cpu_seconds()

                first = [batch() for _ in range(WARM_UP_BATCHES)][-1]
                samples = [batch() for _ in run.lasting()]
                samples += [batch() for _ in range(LEAST_BATCHES - len(samples))]
                own, served = (samples[-1][it] - first[it] for it in (0, 1))
                return {
                    "records_per_cpu_s": len(samples) * records / own,
                    "peak_mb": usage.megabytes(app.pid),
                    "broker_cpu_us": served * 1e6 / (len(samples) * records),
                }

    for workload in RECORDS:
        run.turns(workload, engines, partial(measure, workload), rounds=1)
    run.turns("state", ["ottla"], partial(large_state, run, bench, scale), rounds=1)
