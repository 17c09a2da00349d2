"""A mixed load on three brokers, whose use of resources must not grow."""

import itertools
import math
import os
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from threading import Event

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
    admin,
)

from . import usage
from .cluster import Cluster, Setup
from .footprint import Footprint, low_percentile, show_growth
from .run import Figures, Run, median
from .tools import Failure, call, process, require

# With 50 partitions each, the internal topics would go on opening files for many minutes.
# A partition of the share state is pruned only after 1 MiB, and keeps its segments until then.
SETTINGS = """offsets.topic.num.partitions=4
transaction.state.log.num.partitions=4
share.coordinator.state.topic.num.partitions=1
default.replication.factor=3
num.partitions=4
log.retention.ms=60000
log.roll.ms=30000
log.retention.check.interval.ms=5000
log.cleaner.delete.retention.ms=60000
offsets.retention.minutes=1
offsets.retention.check.interval.ms=10000
producer.id.expiration.ms=60000
producer.id.expiration.check.interval.ms=10000
transactional.id.expiration.ms=60000
transaction.remove.expired.transaction.cleanup.interval.ms=10000
ottla.backup.enable=true
ottla.backup.retention.ms=60000
remote.log.manager.task.interval.ms=5000
"""
# The source of the mirror, whose copy follows the source's retention.
SOURCE_SETTINGS = "log.retention.ms=60000 log.roll.ms=30000 log.retention.check.interval.ms=5000"
TOPICS = {
    "events": {"remote.storage.enable": "true", "local.retention.ms": "10000"},
    "jobs": {},
    "lines": {},
    "states": {"cleanup.policy": "compact"},
    "dlq.jobs": {"errors.deadletterqueue.group.enable": "true"},
}
QUEUE = "errors.deadletterqueue.topic.name=dlq.jobs,ottla.share.backoff.ms=200"
# What the reader must receive in each quarter: the output of every part of the load.
OUTPUTS = ["events", "states", "dlq.jobs", "word-counts", "mirrored"]
# The name under which the events that were read from the bucket are counted.
TIERED = "tiered"
SAMPLES = 60
ABORTED = b"aborted"
ALLOWED_GROWTH = {
    **dict.fromkeys(["memory_mb", "descriptors", "disk_mb"], 1.1),
    # The collector frees the bucket's space a checkpoint at a time.
    "bucket_mb": 1.5,
    # The writer waits for its records, so slow brokers get fewer, which would hide their growth.
    **dict.fromkeys(["produce_p99_ms", "delivery_p99_ms", "us_per_event"], 1.5),
}


class Load:
    """The clients, each on a thread of its own."""

    def __init__(self, cluster: Cluster, source: Cluster, rate: int, log_file: Path) -> None:
        self.cluster = cluster
        self.source = source
        self.client = cluster.client
        self.admin = admin.AdminClient(self.client)
        self.rate, self.log_file, self.stopped = rate, log_file, Event()
        self.received: Counter[str] = Counter()
        self.latencies: list[float] = []
        self.delays: list[float] = []

    def steps(self, pause: float) -> Iterator[int]:
        """Counts until the run ends."""
        return itertools.takewhile(lambda _: not self.stopped.wait(pause), itertools.count())

    def create(self, topic: str, config: dict[str, str]) -> None:
        """Creates a topic with the brokers' defaults."""
        self.admin.create_topics([admin.NewTopic(topic, config=config)])[topic].result()

    def delivered(self, error: object, record: Message) -> None:
        """The callback of an event or a job."""
        require(not error, f"a record was not delivered: {error}")
        self.latencies.append(record.latency() * 1e3)

    def write(self) -> None:
        """Writes events, jobs, and the lines that the connector passes to the stream job."""
        producer = Producer(
            {**self.client, "enable.idempotence": True, "on_delivery": self.delivered}
        )
        with self.log_file.open("a", buffering=1, encoding="ascii") as log:
            for step in self.steps(0.1):
                for topic, count in [("events", self.rate // 10), ("jobs", self.rate // 100)]:
                    for _ in range(count):
                        producer.produce(topic, os.urandom(300), os.urandom(2))
                log.write(f"visit of page{step % 500}\n")
                require(not producer.flush(60), "records were not acknowledged in a minute")

    def write_to_source(self) -> None:
        """Writes the records that the mirror copies."""
        producer = Producer({**self.source.client, "enable.idempotence": True})
        for _ in self.steps(0.1):
            for _ in range(self.rate // 100):
                producer.produce("mirrored", os.urandom(300), os.urandom(2))
            require(not producer.flush(60), "the source did not acknowledge records in a minute")

    def event_offset(self, which: str) -> int:
        """An offset of the first partition of the events, by its name in `get-offsets`."""
        line = self.cluster.call(f"get-offsets --topic-partitions events:0 --time {which}")
        return int(line.rpartition(":")[2])

    def replay(self) -> None:
        """Reads the newest events that are only in the bucket, and on into the local log."""
        settings = {**self.client, "group.id": "replay", "enable.auto.commit": False}
        settings["auto.offset.reset"] = "error"
        for _ in self.steps(5):
            local_start = self.event_offset("earliest-local")
            start = max(self.event_offset("earliest"), local_start - self.rate)
            with closing(Consumer(settings)) as consumer:
                consumer.assign([TopicPartition("events", 0, start)])
                for offset in range(start, local_start + 1):
                    if (record := consumer.poll(60)) is None:
                        raise Failure(f"event {offset} did not arrive in a minute")
                    if error := record.error():
                        # On a slow machine, retention can overtake the reader.
                        is_reset = error.name() == "_AUTO_OFFSET_RESET"
                        has_expired = is_reset and offset < self.event_offset("earliest")
                        require(has_expired, f"cannot read event {offset}: {error}")
                        break
                    require(record.offset() == offset, f"got event {record.offset()} for {offset}")
                    self.received[TIERED] += offset < local_start

    def transact(self) -> None:
        """Updates and deletes a fixed set of keys, and aborts every tenth transaction."""
        producer = Producer({**self.client, "transactional.id": "states"})
        producer.init_transactions(60)
        for step in self.steps(0.3):
            producer.begin_transaction()
            for key in range(20 * step, 20 * step + 20):
                value = os.urandom(300) if step % 10 else ABORTED
                producer.produce("states", value if key % 7 else None, str(key % 1000))
            producer.flush(60)
            (producer.commit_transaction if step % 10 else producer.abort_transaction)(60)

    def read(self) -> None:
        """Reads all outputs in a KIP-848 group. No event may be missing, and no abort visible."""
        next_offsets: dict[str, int] = {}
        settings = {**self.client, "group.id": "reader", "group.protocol": "consumer"}
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe(OUTPUTS)
            for _ in self.steps(0):
                if (record := consumer.poll(1)) is not None and not record.error():
                    self.received[record.topic()] += 1
                    require(record.value() != ABORTED, "an aborted record was delivered")
                    if record.topic() in ("events", "mirrored"):
                        partition = f"{record.topic()}-{record.partition()}"
                        expected = next_offsets.get(partition, record.offset())
                        require(record.offset() <= expected, f"{partition} skipped {expected}")
                        next_offsets[partition] = record.offset() + 1
                    if record.topic() == "events":
                        self.delays.append(time.time() * 1e3 - record.timestamp()[1])

    def work(self) -> None:
        """Works on the queue, as a new member after every 200 polls. Some jobs always fail."""
        settings = {**self.client, "group.id": "workers", "share.acknowledgement.mode": "explicit"}
        failures = {0: AcknowledgeType.REJECT, 1: AcknowledgeType.RELEASE}
        for _ in self.steps(0):
            with ShareConsumer(settings) as consumer:
                consumer.subscribe(["jobs"])
                for _ in itertools.islice(self.steps(0), 200):
                    for job in consumer.poll(1):
                        if not job.error():
                            outcome = failures.get(job.offset() % 100, AcknowledgeType.ACCEPT)
                            consumer.acknowledge(job, outcome)

    def churn(self) -> None:
        """Uses a new topic, transactional id and group for one record, and deletes the topic."""
        for step in self.steps(3):
            name = f"temporary-{step}"
            self.create(name, {})
            producer = Producer({**self.client, "transactional.id": name})
            producer.init_transactions(60)
            producer.begin_transaction()
            producer.produce(name, name)
            producer.commit_transaction(60)
            group = {"group.id": name, "group.protocol": ("classic", "consumer")[step % 2]}
            with closing(Consumer({**self.client, **group, "auto.offset.reset": "earliest"})) as it:
                it.subscribe([name])
                # A broker that does not know the new topic yet causes an error event.
                polled = (it.poll(1) for _ in range(60))
                values = (record.value() for record in polled if record and not record.error())
                require(next(values, None) == name.encode(), f"the record of {name} did not arrive")
            self.admin.delete_topics([name])[name].result()


def p99(values: list[float]) -> float:
    """The 99th percentile, or infinity if nothing arrived."""
    return sorted(values)[len(values) * 99 // 100] if values else float("inf")


def sample(footprint: Footprint, load: Load, duration: float) -> Figures:
    """Reads the footprint every second. Returns its low percentile, and the clients' times."""
    stolen = usage.stolen_seconds()
    began = time.monotonic()
    count = math.ceil(duration)
    readings = []
    for index in range(1, count + 1):
        time.sleep(max(began + duration * index / count - time.monotonic(), 0))
        require(not load.cluster.exited(), f"brokers exited: {load.cluster.exited()}")
        readings.append(footprint.read())
    seconds = time.monotonic() - began
    latencies, delays, load.latencies, load.delays = load.latencies, load.delays, [], []
    return {
        **low_percentile(readings),
        "produce_p99_ms": p99(latencies),
        "delivery_p99_ms": p99(delays),
        "us_per_event": seconds * 1e6 / max(len(delays), 1),
        "steal_pct": 100 * (usage.stolen_seconds() - stolen) / seconds,
    }


def observe(run: Run, quarters: list[Footprint], load: Load, minutes: float) -> list[Figures]:
    """Runs the clients, and adds each sample. The failure of a client ends the run."""
    samples = []
    clients = [load.write, load.transact, load.read, load.work, load.work, load.churn]
    clients += [load.write_to_source, load.replay]
    with ThreadPoolExecutor(len(clients)) as pool, ExitStack() as stack:
        stack.callback(load.stopped.set)
        futures = [pool.submit(it) for it in clients]
        for index in range(1, SAMPLES + 1):
            quarter = quarters[(index - 1) * 4 // SAMPLES]
            samples.append(sample(quarter, load, minutes * 60 / SAMPLES))
            run.show("sample", "ottla", f"minute {index * minutes / SAMPLES:.1f}", samples[-1])
            for future in filter(lambda it: it.done(), futures):
                future.result()
            if index % (SAMPLES // 4) == 0:
                received, load.received = load.received, Counter()
                run.show("count", "ottla", "received in this quarter", dict(received))
                descriptors = usage.descriptors(*load.cluster.pids)
                run.show("count", "ottla", "descriptors", dict(descriptors))
                stalled = [it for it in [*OUTPUTS, TIERED] if not received[it]]
                require(not stalled, f"nothing arrived in {stalled}")
    return samples


def grown_figures(run: Run, quarters: list[Footprint], samples: list[Figures]) -> list[str]:
    """Compares the second quarter with the last, and returns the figures beyond their limits."""

    def level(name: str, index: int) -> Figures:
        medians = median(samples[index * SAMPLES // 4 : (index + 1) * SAMPLES // 4])
        held = low_percentile(quarters[index].readings)
        run.show("median", "ottla", name, medians | median(quarters[index].readings))
        run.show("p10", "ottla", name, held)
        return medians | held

    early = level("second quarter", 1)
    late = level("last quarter", 3)
    return [name for name, limit in ALLOWED_GROWTH.items() if not late[name] < early[name] * limit]


def soak(run: Run, minutes: float = 60.0, rate: int = 5000) -> None:
    """Runs a mixed load on three brokers, and fails if memory, descriptors, disk use or p99 grow.

    The load has retention, compaction, transactions, a queue with dead letters, a stream job, a
    connector, backup to a directory, tiered storage and a mirror, while topics and clients come
    and go. Retention times are cut to a minute, so that the steady state begins early.

    The second quarter of the run is compared with the last: resources by the 10th percentile of
    one reading per second, and times by their median. The lines `mean` attribute the change to
    nodes, topics and kinds of file.

    --rate  the most events per second
    """
    word_count = run.program("examples/streams_word_count", "-p ottla --example streams_word_count")
    log_file = run.scratch / "input/visits.log"
    log_file.parent.mkdir()
    log_file.touch()
    settings = f"{SETTINGS} ottla.connect.allowed.paths={log_file.parent}"
    bucket = run.scratch / "bucket"
    bucket.mkdir()
    settings += f" ottla.remote.url={bucket.as_uri()}"
    with (
        run.cluster(Setup(settings=SOURCE_SETTINGS, fsync=True)) as source,
        run.cluster(Setup(3, settings, http=True, fsync=True)) as cluster,
    ):
        source.call("topics create mirrored --partitions 4")
        cluster.call(f"mirror create source --from {source.address} --topic mirrored")
        load = Load(cluster, source, rate, log_file)
        for topic, config in TOPICS.items():
            load.create(topic, config)
        cluster.call(f"configs --alter --group workers --add-config {QUEUE}")
        connector = f"""connect create --url http://127.0.0.1:{cluster.http_ports[0]} --name visits
            --set connector.class=FileStreamSource --set value.converter=StringConverter
            --set topic=lines --set file={log_file}"""
        call(run.ottla, *connector.split())
        # These topics override the brokers' setting, and would grow for their first hour.
        for topic in ("__connect-offsets", "__connect-status"):
            cluster.call(f"configs --alter --topic {topic} --add-config delete.retention.ms=60000")
        quarters = [Footprint(cluster, bucket) for _ in range(4)]
        # The example runs until its standard input ends.
        with process(word_count, cluster.address, stdin=subprocess.PIPE):
            samples = observe(run, quarters, load, minutes)
        show_growth(run, quarters)
        grown = grown_figures(run, quarters, samples)
        run.say(cluster.call("mirror verify source").strip())
        cluster.call("backup now")
        run.say(call(run.ottla, "backup", "verify", bucket.as_uri()).strip())
        for node in cluster.nodes:
            log = cluster.log(node).read_text("utf-8", "replace").splitlines()
            problems = [it for it in log if " WARN " in it or " ERROR " in it]
            run.say("\n".join([f"node {node}: {len(problems)} warnings or errors", *problems[-5:]]))
    require(not grown, f"not flat: {', '.join(grown)}")
    run.say(f"flat: {', '.join(ALLOWED_GROWTH)}")
