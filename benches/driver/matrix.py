"""Gives `ottla bench compare` its other brokers."""

import json
from pathlib import Path

from . import tools
from .cluster import KAFKA, Cluster, Setup, free_port
from .run import Run

# The book contains only the files below docs/.
CHARTS = tools.ROOT / "docs/reference/charts"


def disturbed_rows(raw: Path) -> list[str]:
    """The rows in which every run of a broker had CPU steal."""
    steal: dict[str, list[bool]] = {}
    for line in map(json.loads, raw.read_text("utf-8").splitlines()):
        if "has_steal" in line:
            steal.setdefault(f"{line['broker_name']} {line['label']}", []).append(line["has_steal"])
    return [row for row, runs in steal.items() if all(runs)]


def matrix(run: Run, short: bool = False, with_nats: bool = False, readme: bool = False) -> None:
    """The bench actors on one broker each: Ottla, Kafka and the bare server.

    Also writes NAME.md with plots, and the raw lines in NAME.jsonl. Here --only takes parts of
    labels, separated by commas. Unknown options go to `ottla bench compare`.

    --short      takes two minutes, and never fails on a time
    --with-nats  adds NATS JetStream to the rows that allow a fair comparison
    --readme     also draws the manual's charts, into docs/ unless --out is given
    """
    given = run.given
    command = [run.ottla, "bench", "compare", "--name", given.name, "--seconds", run.seconds]
    command += ["--rounds", given.rounds, "--max-steal", given.max_steal]
    command += ["--out", given.out, "--data", run.scratch, *["--readme"] * readme, *given.rest]
    command += ["--short"] if short else ["--attempts", given.attempts]
    command += ["--only", given.only] if given.only else []
    command += [] if given.warmup is None else ["--warmup", given.warmup]
    command += [] if "--port" in given.rest else ["--port", free_port()]
    if with_nats:
        command += ["--nats", tools.nats_server(), "--nats-port", free_port()]
    if run.kafka:
        # The program starts the brokers, because it times their starts.
        setup = Setup(settings="offsets.topic.num.partitions=8")
        kafka = Cluster(KAFKA, run.kafka, run.ottla, run.scratch, setup)
        command += ["--other-version", tools.KAFKA_VERSION, "--other-address", kafka.address]
        command += ["--", *kafka.command(0)]
    run.relay(*command)
    if given.out == tools.RESULTS:
        for chart in given.out.glob("readme-*.svg"):
            chart.replace(CHARTS / chart.name.removeprefix("readme-"))
    if not short:
        run.disturbed += disturbed_rows(given.out / f"{given.name}.jsonl")
