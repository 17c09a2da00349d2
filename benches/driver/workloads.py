"""The benchmarks whose client is franz-go. The program in benches/workloads runs one turn."""

import json
from functools import cache, partial
from pathlib import Path

from . import tools, usage
from .cluster import KAFKA, Cluster, Setup
from .run import Figures, Run

# With the short backoff, cleaning starts as soon as a topic asks for it.
SETTINGS = "offsets.topic.num.partitions=8 log.cleaner.backoff.ms=25"


@cache
def program() -> Path:
    """Builds the Go program."""
    path = tools.TARGET / "workloads"
    tools.call("go", "build", "-mod=readonly", "-o", path, ".", cwd=tools.BENCHES / "workloads")
    return path


def turn(words: str, seconds: float, cluster: Cluster, *more: object) -> Figures:
    """Runs a turn, which verifies what the broker stores or delivers."""
    options = ["--address", cluster.address, "--pid", cluster.pids[0], "--data", cluster.root / "0"]
    options += [] if cluster.name == KAFKA else ["--log", cluster.log(0)]
    options += ["--ca", cluster.setup.stores / "ca.crt"] if cluster.setup.stores else []
    output = tools.call(program(), *words.split(), "--seconds", seconds, *options, *more)
    return dict(json.loads(output))


def measure(run: Run, clusters: list[Cluster], rows: dict[str, str], warmup: float) -> None:
    """Warms the brokers up with all rows, then measures each."""
    wanted = {row: words for row, words in rows.items() if run.wants(row)}
    for cluster in clusters:
        for words in wanted.values():
            turn(words, run.warmup(cluster, warmup) / len(wanted), cluster)
    for row, words in wanted.items():
        run.turns(row, clusters, partial(turn, words, run.seconds))


def transactions(run: Run) -> None:
    """Transactions of two records of 100 B in two partitions, one after another. Needs Go.

    After each turn, a read_committed consumer must get exactly the committed records.
    """
    rows = {f"producers-{it}": f"transactions --producers {it}" for it in (1, 16)}
    with run.clusters(Setup(settings=SETTINGS)) as clusters:
        measure(run, clusters, rows, 20)


def cleaning(run: Run, megabytes: int = 96) -> None:
    """Compaction of --megabytes of records of 200 B, a third of them in transactions. Needs Go.

    After each turn, the broker must hold exactly the latest committed record of each key, at the
    same offset and with the same timestamp. At the end, Kafka's dump-log reads Ottla's files.
    """
    size = f"--megabytes {megabytes}"
    rows = {"uncompressed": f"cleaning {size}", "all-codecs": f"cleaning {size} --codecs"}
    with run.clusters(Setup(settings=SETTINGS)) as clusters:
        measure(run, clusters, rows, 0)
        latency = partial(turn, f"cleaning-latency {size} --codecs", run.seconds)
        run.turns("producer-1000-per-s", clusters, latency)
        for cluster in clusters:
            run.show("once", cluster.name, "all", usage.memory(cluster.pids[0]))
        if run.kafka:
            artifact = f"-Dartifact=org.apache.kafka:kafka-tools:{tools.KAFKA_VERSION}"
            jars = run.kafka
            if not any(jars.glob("kafka-tools-[0-9]*.jar")):
                jars = tools.jars(
                    "kafka", f"kafka-tools-{tools.KAFKA_VERSION}", "dependency:copy", artifact
                )
            # A clean shutdown completes the files.
            clusters[0].processes[0].terminate()
            clusters[0].processes[0].wait(60)
            java = ["--java", tools.JAVA, "--kafka-tools", f"{run.kafka}/*:{jars}/*"]
            run.show("once", "ottla", "dump-log", turn(f"dump {size}", 1, clusters[0], *java))


def tls(run: Run, megabytes: int = 1024) -> None:
    """Producing and consuming records of 1 KB over TLS, in topics of --megabytes. Needs Go.

    The consumer reads from the page cache, and must get exactly the produced records.
    """
    stores = run.scratch / "stores"
    tools.call(run.ottla, "init", stores, "--secure", "--host", "127.0.0.1")
    # The default batch sizes of Java's producer and of librdkafka.
    sizes = {"batches-16KB": 16_384, "batches-1MB": 1_000_000}
    rows = {row: f"tls --megabytes {megabytes} --batch {it}" for row, it in sizes.items()}
    with run.clusters(Setup(settings=SETTINGS, stores=stores)) as clusters:
        measure(run, clusters, rows, 25)


def groups(run: Run, members: int = 1000, delayed: str = "1000000") -> None:
    """Consumer groups of KIP-848 and share groups. Needs Go.

    --members  the number of idle members
    --delayed  the number of delayed records; 0 skips them
    """
    with run.clusters(Setup(settings=SETTINGS)) as clusters:
        # This comes first because it reports the peak memory since the broker's start.
        if int(delayed):
            run.turns("delayed", clusters[:1], partial(turn, f"delayed --delayed {delayed}", 1), 1)
        measure(run, clusters, {f"queue-{it}": f"queue --batch {it}" for it in (100, 1)}, 40)
        # These rows have many groups or members in a turn, so one turn suffices.
        rows = {"handover": "handover", "first-record": "first-record"}
        for kind, size in (("consumer", members), ("consumer", 10), ("share", 10)):
            words = f"idle --members {members} --kind {kind} --group-size {size}"
            rows[f"idle-{kind}-groups-of-{size}"] = words
        for row, words in rows.items():
            run.turns(row, clusters, partial(turn, words, run.seconds), rounds=1)
