"""Gives `ottla bench compare` its other brokers, and repeats the rows that had CPU steal."""

import fcntl
import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

from . import tools
from .cluster import KAFKA, Cluster, Setup, free_port
from .run import Run

# The limited rates leave CPU time for the JIT compiler.
WARM_UP_LOADS = [
    "produce --partitions 16 --rate 300000",
    "e2e --rate 1000",
    "produce --partitions 16 --connections 64 --in-flight 1 --batch-records 1",
    "produce --partitions 16",
]


@contextmanager
def extended_warm_up(kafka: Cluster, seconds: float) -> Iterator[Path]:
    """Yields a file for --lock, and holds it while it adds to the program's warm-up of Kafka.

    On a slow processor, Kafka reaches only a fraction of its rate in the program's own 20 seconds.
    """
    lock, ended = kafka.root / "lock", Event()

    def warm_up() -> None:
        # The first topic is that of the program's warm-up, which follows the idle measurements.
        while not any(kafka.root.glob("0/ottla-bench-*")):
            if ended.wait(0.5):
                return
        with lock.open("ab") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            for load in WARM_UP_LOADS:
                kafka.bench(load, seconds / len(WARM_UP_LOADS))

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(warm_up)
        try:
            yield lock
        finally:
            ended.set()
        result.result()


def matrix(run: Run, short: bool = False, with_nats: bool = False, readme: bool = False) -> None:
    """The bench actors on one broker each: Ottla, Kafka and the bare server.

    Also writes NAME.md with plots, and the raw lines in NAME.jsonl. Here --only takes parts of
    labels, separated by commas. Unknown options go to `ottla bench compare`.

    --short      takes two minutes, and never fails on a time
    --with-nats  adds NATS JetStream to the rows that allow a fair comparison
    --readme     also draws the README's plots
    """
    given = run.given
    command = [run.ottla, "bench", "compare", "--name", given.name, "--seconds", run.seconds]
    command += ["--rounds", given.rounds, *["--short"] * short, "--data", run.scratch, *given.rest]
    command += [] if "--port" in given.rest else ["--port", free_port()]
    if with_nats:
        command += ["--nats", tools.nats_server(), "--nats-port", free_port()]

    def measure(out: Path, *options: str) -> str:
        """Returns the raw lines. That program starts the brokers, because it times their starts."""
        with TemporaryDirectory(dir=run.scratch) as root, ExitStack() as stack:
            other: list[object] = []
            if run.kafka:
                setup = Setup(settings="offsets.topic.num.partitions=8")
                kafka = Cluster(KAFKA, run.kafka, run.ottla, Path(root), setup)
                other += ["--other-version", tools.KAFKA_VERSION, "--other-address", kafka.address]
                if not short and "--lock" not in given.rest:
                    lock = stack.enter_context(extended_warm_up(kafka, run.warmup(kafka, 120)))
                    other += ["--lock", lock]
                other += ["--", *kafka.command(0)]
            run.relay(*command, "--out", out, *options, *other)
        return (out / f"{given.name}.jsonl").read_text("utf-8")

    def disturbed(text: str) -> list[str]:
        """The timed rows in which most runs of a broker had steal, and so its median."""
        counts = Counter(
            (line["label"], line["broker_name"])
            for line in map(json.loads, text.splitlines())
            if line.get("steal_pct", 0) > given.max_steal and "label" in line
        )
        labels = {label for (label, _), count in counts.items() if 2 * count > given.rounds}
        return sorted(it for it in labels if not it.startswith(("rss", "warm-up", "startup")))

    text = measure(given.out, *["--only", given.only] * bool(given.only), *["--readme"] * readme)
    if short:
        return
    for _ in range(given.attempts - 1):
        if rows := disturbed(text):
            run.say("These rows had CPU steal. This table replaces them, but the plots keep them.")
            text = measure(run.scratch, "--only", ",".join(rows))
            with (given.out / f"{given.name}.jsonl").open("a", encoding="utf-8") as raw:
                raw.write(text)
    run.disturbed += disturbed(text)
