"""What it costs to acknowledge only what is on the disk."""

import json
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from . import disks
from .applications import LOADS, Application
from .cluster import FLOOR, KAFKA, Cluster, Setup
from .run import Figures, Run, number
from .tools import require, wait
from .transactions import Producers

# Runs a load for so many seconds.
Turn = Callable[[float], Figures]

CONTENDERS = {
    "ottla": Setup(fsync=True),
    "ottla-off": Setup(),
    "baseline": Setup(fsync=True),
    KAFKA: Setup(),
    "kafka-fsync": Setup(settings="log.flush.interval.messages=1"),
}
# A turn of large requests is so short that this rate would not fill the disk.
MAX_GB_PER_SECOND = 1.5
BLOCK_BYTES = 4096


@dataclass
class Requests:
    """A load of `ottla bench produce`."""

    partitions: int
    connections: int
    in_flight: int = 1
    records: int = 1
    record_bytes: int = 100

    def words(self, topic: str) -> str:
        """The command, which creates the topic if it is missing."""
        return f"""produce --acks all --topic {topic} --keep --partitions {self.partitions}
            --connections {self.connections} --in-flight {self.in_flight}
            --batch-records {self.records} --record-size {self.record_bytes}"""


REQUESTS = {
    "64-clients-12p": Requests(12, 64),
    "256-clients-256p": Requests(256, 256),
    "one-at-a-time": Requests(1, 1),
    "16KB-12p": Requests(12, 12, in_flight=5, records=16, record_bytes=1000),
    "1MB-12p": Requests(12, 4, in_flight=2, records=1000, record_bytes=1000),
}
BULK_ROWS = ("16KB-12p", "1MB-12p", "metadata")
# The rows in the order in which they run, with the figures that the closing table shows.
ROWS = {
    **dict.fromkeys(["64-clients-12p", "256-clients-256p", "one-at-a-time"], "records_per_s"),
    **dict.fromkeys(["16KB-12p", "1MB-12p"], "mb_per_s"),
    **dict.fromkeys(["30k-12p-lz4", "1k-12p"], "cpu_us"),
    "5k-1000p": "p99_ms",
}
FURTHER_ROWS = {
    "transactions": "commits_per_s",
    "metadata": "p99_ms max_ms",
    "create-1000p": "create_ms first_batches_ms",
    "three-brokers": "cpu_us",
}
DEVICE_FIGURES = ["bytes_x", "writes_per_s", "flushes_per_s"]


def with_device(directory: Path, load: Callable[[], Figures]) -> Figures:
    """Adds what the device did to the figures of a load, which must have `payload_mb`.

    It starts and ends without dirty pages, so that no turn pays for another.
    """
    disks.sync(directory)
    before, began = disks.counts(directory), time.monotonic()
    figures = load()
    after, seconds = disks.counts(directory), time.monotonic() - began
    disks.sync(directory)
    payload = figures["payload_mb"] * 1e6
    return figures | {
        "bytes_x": (disks.counts(directory).written_bytes - before.written_bytes) / payload,
        "bytes_x_before_sync": (after.written_bytes - before.written_bytes) / payload,
        "writes_per_s": (after.writes - before.writes) / seconds,
        "flushes_per_s": (after.flushes - before.flushes) / seconds,
    }


def overwrite(directory: Path, seconds: float) -> Figures:
    """The floor of a lone writer: a loop that overwrites a block with one record, and syncs."""
    blocks, record = 4096, os.urandom(100)

    def load() -> Figures:
        count, began = 0, time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            os.pwrite(file.fileno(), record, count % blocks * BLOCK_BYTES)
            os.fdatasync(file)
            count += 1
        return {"records_per_s": count / elapsed, "payload_mb": count * len(record) / 1e6}

    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        # Larger writes would get larger folios, which are slower to write back in part.
        for _ in range(blocks):
            file.write(bytes(BLOCK_BYTES))
        return with_device(directory, load)


def append(directory: Path, seconds: float) -> Figures:
    """The floor of bulk: four threads that each append 8 MB to a file and sync, again and again."""
    chunk, began = os.urandom(1 << 20) * 8, time.monotonic()

    def write(_: int) -> tuple[int, float]:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            while not file.tell() or time.monotonic() < began + seconds:
                file.write(chunk)
                os.fdatasync(file)
            return file.tell(), time.monotonic() - began

    with ThreadPoolExecutor(4) as threads:
        sizes, times = zip(*threads.map(write, range(4)), strict=True)
    return {"mb_per_s": sum(sizes) / 1e6 / max(times), "payload_mb": sum(sizes) / 1e6}


def wait_until_deleted(cluster: Cluster, topic: str) -> None:
    """Waits until a topic's files are gone, so that their deletion disturbs no other turn."""
    wait(f"the deletion of {topic}", lambda: not any(cluster.root.glob(f"*/{topic}-*")))
    disks.sync(cluster.root)


@contextmanager
def primed(cluster: Cluster, topic: str, requests: Requests) -> Iterator[None]:
    """Keeps a topic whose partitions have all been written to."""
    load = f"{requests.words(topic)} --prime --rate {100 * requests.records}"
    wait(f"the leaders of {topic}", lambda: cluster.bench(load, 0.1))
    yield
    cluster.call(f"topics --delete --topic {topic} --yes")
    wait_until_deleted(cluster, topic)


def produce(cluster: Cluster, topic: str, requests: Requests, seconds: float) -> Figures:
    """Writes as fast as the broker acknowledges."""
    cpu = cluster.cpu_seconds()
    result = cluster.bench(requests.words(topic), seconds)
    records = result["acked_msgs"]
    require(0 < records == result["stored_msgs"], f"{cluster.name} refused or lost records")
    return {
        "records_per_s": result["msgs_per_s"],
        "mb_per_s": result["mb_per_s"],
        "cpu_us": (cluster.cpu_seconds() - cpu) * 1e6 / records,
        "p50_ms": result["lat_us"]["p50"] / 1e3,
        "p99_ms": result["lat_us"]["p99"] / 1e3,
        "payload_mb": records * requests.record_bytes / 1e6,
    }


def requests_turn(cluster: Cluster, row: str, seconds: float) -> Figures:
    """A turn of a row of `REQUESTS`. Bulk gets a new topic each time, to make room."""
    with ExitStack() as stack:
        if row in BULK_ROWS:
            stack.enter_context(primed(cluster, row, REQUESTS[row]))
        return with_device(cluster.root, partial(produce, cluster, row, REQUESTS[row], seconds))


def application_turn(application: Application, seconds: float) -> Figures:
    """A turn of a load of the benchmark `applications`."""
    writer = application.writer
    record_bytes = statistics.fmean(len(key) + len(value) for key, value in writer.events)

    def load() -> Figures:
        first = writer.sent
        figures = application.measure(seconds)
        return figures | {"payload_mb": (writer.sent - first) * record_bytes / 1e6}

    return with_device(application.cluster.root, load)


def transactions_turn(producers: Producers, seconds: float) -> Figures:
    """Commits transactions without a pause."""
    began = time.monotonic()
    durations = producers.run(seconds, period=0)
    rate = len(durations) / (time.monotonic() - began)
    disks.sync(producers.cluster.root)
    return {"commits_per_s": rate, "p50_ms": statistics.median(durations)}


def metadata_turn(cluster: Cluster, seconds: float) -> Figures:
    """Times Metadata while requests of 1 MB and the floor of bulk compete for the disk."""
    requests = REQUESTS["1MB-12p"]
    waits: list[float] = []
    with primed(cluster, "metadata", requests), ThreadPoolExecutor(2) as threads:
        broker = threads.submit(produce, cluster, "metadata", requests, seconds)
        neighbour = threads.submit(append, cluster.root, seconds)
        while not (waits and broker.done()):
            began = time.monotonic()
            # Each request has a new connection, so that all cores get some.
            with suppress(TimeoutError):
                cluster.known_brokers(0)
            waits.append((time.monotonic() - began) * 1e3)
            time.sleep(0.005)
        waits.sort()
        return {
            "p50_ms": waits[len(waits) // 2],
            "p99_ms": waits[len(waits) * 99 // 100],
            "max_ms": waits[-1],
            "mb_per_s": broker.result()["mb_per_s"],
            "neighbour_mb_per_s": neighbour.result()["mb_per_s"],
        }


def create_turn(cluster: Cluster, _: float) -> Figures:
    """Creates 1,000 partitions, and writes a first batch to each."""
    result = json.loads(cluster.call("bench topics --topic created --partitions 1000 --json"))
    wait_until_deleted(cluster, "created")
    return {
        "create_ms": result["create_to_leaders_s"] * 1e3,
        "first_batches_ms": result["first_batch_to_each_s"] * 1e3,
    }


def prepare(run: Run, row: str, cluster: Cluster, stack: ExitStack) -> Turn:
    """Sets up a row for one contender, until the stack is closed."""
    match row:
        case "transactions":
            producers = Producers(cluster, is_random=False)
            stack.callback(producers.verify)
            return partial(transactions_turn, producers)
        case "metadata":
            return partial(metadata_turn, cluster)
        case "create-1000p":
            return partial(create_turn, cluster)
        case "three-brokers":
            setup = replace(cluster.setup, nodes=3)
            three = run.started({cluster.name: cluster.program}, setup, cluster.root)
            return prepare(run, "30k-12p-lz4", stack.enter_context(three)[0], stack)
        case _ if row in REQUESTS:
            if row not in BULK_ROWS:
                stack.enter_context(primed(cluster, row, REQUESTS[row]))
            return partial(requests_turn, cluster, row)
        case _:
            stack.callback(wait_until_deleted, cluster, row)
            load = next(it for it in LOADS if it.name == row)
            return partial(application_turn, Application(cluster, load, stack))


def measure(run: Run, row: str, clusters: list[Cluster], gigabytes: float) -> dict[str, Figures]:
    """Warms the contenders up with a row, and measures them and its floor by turns."""
    longest = gigabytes / MAX_GB_PER_SECOND if row in BULK_ROWS else float("inf")
    turns: dict[str, Turn] = {}
    with ExitStack() as stack:
        for cluster in clusters:
            if not (cluster.is_kafka and row == "three-brokers"):
                turns[cluster.name] = prepare(run, row, cluster, stack)
            if cluster.is_kafka and cluster.name in turns:
                turns[cluster.name](min(max(run.warmup(cluster, 60) / 10, 0.5), longest))
        root = clusters[0].root
        if row == "one-at-a-time":
            turns[FLOOR] = partial(overwrite, root)
        elif row == "1MB-12p":
            turns[FLOOR] = lambda seconds: with_device(root, partial(append, root, seconds))
        seconds = min(run.seconds, longest)
        return run.turns(row, turns, lambda name: turns[name](seconds)) if turns else {}


def show_table(run: Run, medians: dict[str, dict[str, Figures]]) -> None:
    """Adds the main figures as a table in Markdown."""
    names = [it for it in (*CONTENDERS, FLOOR) if any(it in own for own in medians.values())]
    run.say(f"| Row | Figure | {' | '.join(names)} |\n|---|---|{'---:|' * len(names)}")
    for row, own in medians.items():
        for key in (ROWS | FURTHER_ROWS)[row].split() + DEVICE_FIGURES:
            cells = [number(own[it][key]) if key in own.get(it, {}) else "" for it in names]
            if any(cells):
                run.say(f"| {row} | {key} | {' | '.join(cells)} |")


def durable(run: Run, contenders: str = ",".join(CONTENDERS), gigabytes: float = 3.0) -> None:
    """Writes with acks=all to brokers that do and do not fsync. Needs root and e2fsprogs 1.47.

    Each contender has its own ext4 file system with a journal, on a loop device in TMPDIR. Each
    line of figures is also appended to NAME.jsonl at once, and a table of medians ends the run.

    64-clients-12p, 256-clients-256p, one-at-a-time
                   single records of 100 B; the last beside a loop that overwrites and syncs
    16KB-12p, 1MB-12p
                   requests of that size; the last beside threads that append and sync
    30k-12p-lz4, 1k-12p, 5k-1000p
                   the loads of `applications`

    These rows run only if --only selects them; `--only .` selects all:

    transactions   the producers of `librdkafka-transactions`, without pauses
    metadata       a connection and a Metadata request, while the disk is saturated
    create-1000p   creating 1,000 partitions, and a first batch to each
    three-brokers  30k-12p-lz4 on three brokers that share the device, without Kafka

    bytes_x is the bytes that the device wrote per byte of keys and values. It includes a sync of
    the file system after the turn, which weighs more in a short turn; bytes_x_before_sync does not.
    Kafka gets half of --warmup (60) at the start, and a tenth before each row.

    --contenders  ottla and kafka have their defaults, ottla-off has ottla.fsync.enable=false, and
                  kafka-fsync has log.flush.interval.messages=1. baseline is a second --ottla with
                  its defaults, if there is one
    --gigabytes   the size of each file system. A turn of bulk lasts a second for each 1.5 at most
    """
    names = contenders.split(",")
    require({*names} <= {*CONTENDERS}, f"the contenders are {', '.join(CONTENDERS)}")
    rows = list(filter(run.wants, ROWS | FURTHER_ROWS if run.given.only else ROWS))
    require(rows, "--only selects no row")
    programs = dict(zip(["ottla", "baseline"], run.given.ottla, strict=False))
    programs["ottla-off"] = run.ottla
    if any(it.startswith(KAFKA) for it in names) and run.kafka:
        programs |= dict.fromkeys([KAFKA, "kafka-fsync"], run.kafka)
    names = [it for it in CONTENDERS if it in names and it in programs]
    require(names, "none of the contenders has a program")
    disks.isolate_mounts()
    run.say(f"# disk: ext4 with a journal, {gigabytes:g} GiB on a loop device for each contender")
    with ExitStack() as stack:
        raw = run.given.out / f"{run.given.name}.jsonl"
        run.raw = stack.enter_context(raw.open("a", encoding="utf-8"))
        header = Path(run.file.name).read_text("utf-8").splitlines()
        print(json.dumps({"kind": "header", "lines": header}), file=run.raw, flush=True)
        clusters: list[Cluster] = []
        for name in names:
            image = run.scratch / f"{name}.img"
            disks.make_image(image, round(gigabytes * 1024))
            disk = stack.enter_context(disks.mounted(image, run.scratch / name))
            started = run.started({name: programs[name]}, CONTENDERS[name], disk)
            clusters += stack.enter_context(started)
        for cluster in clusters:
            with primed(cluster, "warm-up", requests := REQUESTS["64-clients-12p"]):
                cluster.bench(requests.words("warm-up"), run.warmup(cluster, 60) / 2)
        medians: dict[str, dict[str, Figures]] = {}
        stack.callback(show_table, run, medians)
        for row in rows:
            medians[row] = measure(run, row, clusters, gigabytes)
