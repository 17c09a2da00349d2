"""The benchmarks that are programs of their own. Each gets the options that the driver lacks."""

import os
import time

from . import tools
from .cluster import Setup, free_port
from .run import Figures, Run, is_disturbed


def once(run: Run, row: str, *command: object) -> None:
    """Runs a program, and again if it had CPU steal."""

    def measure() -> Figures:
        began = time.monotonic()
        run.relay(*command, *run.given.rest, env={**os.environ, "OTTLA_BIN": str(run.ottla)})
        return {"seconds": time.monotonic() - began}

    if run.wants(row) and is_disturbed(run.attempts("ottla", row, measure)):
        run.disturbed.append(f"ottla {row}")


def paths(run: Run, external_records: float = 2e6) -> None:
    """The embedded engine and the Rust client, by `ottla bench paths`.

    It has over twenty measurements in a round, so each lasts a tenth of --seconds.
    """
    times = ["--rounds", run.given.rounds, "--seconds", run.seconds / 10, "--warmup", 0.2]
    others = ["--external-records", external_records, "--port", free_port()]
    once(run, "paths", run.ottla, "bench", "paths", *times, *others)


def cold(run: Run, fill: float = 8e9) -> None:
    """A producer's latency while --fill bytes are read from disk, by `ottla bench cold`."""
    times = f"--rounds {run.given.rounds} --seconds {run.seconds} --warmup 0.5 --settle 3 --quiet 1"
    with run.cluster(Setup()) as cluster:
        place = f"--bootstrap-server {cluster.address} --pid {cluster.pids[0]} --fill {fill}"
        words = f"bench cold {times} {place} --log-dir".split()
        once(run, "cold", run.ottla, *words, cluster.root / "0")


def failover(run: Run, of_kafka: bool = False) -> None:
    """The write outage after each fault of integration/scripts/faults. Most faults need root.

    --of-kafka               measures Kafka instead
    --session-timeout-ms MS  replaces the default of broker.session.timeout.ms
    """
    command = [tools.librdkafka(), tools.ROOT / "integration/scripts/faults", "--ottla", run.ottla]
    tools.require(not of_kafka or run.kafka, "--of-kafka needs Kafka")
    once(run, "failover", *command, *(["--kafka", run.kafka] if of_kafka else []))


def http(run: Run) -> None:
    """Startup, schema lookups, searches and the topic list of the HTTP API, by `http_bench`."""
    arguments = "-p ottla-integration --features measurements --bin http_bench"
    once(run, "http", run.program("http_bench", arguments))


def handles(run: Run) -> None:
    """The engine's handles and its client, by the examples `append_speed` and `consumer_speed`."""
    for name in ("append_speed", "consumer_speed"):
        once(run, name, run.program(f"examples/{name}", f"-p ottla --example {name}"))


def growth(run: Run) -> None:
    """A log of 1 TB, 20,000 partitions and 5,000 connections, by the example `growth`."""
    program = run.program("examples/growth", "-p ottla-benches -F measurements --example growth")
    once(run, "log", program, "log", run.scratch)
    once(run, "broker", program, "broker", run.ottla, run.scratch)


def sim(run: Run, seeds: int = 10) -> None:
    """The time that the simulator takes for --seeds seeds, one after another."""

    def measure(brokers: str) -> Figures:
        began = time.monotonic()
        for seed in range(seeds):
            options = ["--seed", seed, "--brokers", brokers, "--minutes", 0.35, *run.given.rest]
            tools.call(run.ottla, "sim", *options)
        return {"seconds_per_seed": (time.monotonic() - began) / seeds}

    run.turns("brokers", ["1", "3", "5"], measure, rounds=1)
