"""What brokers spend on the loads that applications send."""

from __future__ import annotations

import bisect
import itertools
import json
import multiprocessing
import os
import random
import re
import signal
import statistics
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from multiprocessing.sharedctypes import Synchronized, SynchronizedArray

from confluent_kafka import Consumer, Message, Producer, TopicPartition, admin

from . import usage
from .cluster import FLOOR, KAFKA, Cluster, Setup
from .run import Figures, Run
from .tools import require, wait

EVENTS = 20_000
SETTLE_SECONDS = 2
# The histogram of delivery times has a bucket for each millisecond, the unit of a timestamp.
DELAY_BUCKETS = 60_000


@dataclass
class Load:
    """One row of the table."""

    name: str
    rate: int
    partitions: int
    codec: str
    # The only partition that is written, or -1 for the one that the key chooses.
    written: int = -1


LOADS = [
    *(Load(f"30k-12p-{codec}", 30_000, 12, codec) for codec in ("none", "lz4", "zstd")),
    # Batches of the same size. At 30,000 a second, the producer can fall behind in compressing.
    Load("10k-4p-gzip", 10_000, 4, "gzip"),
    Load("1k-12p", 1_000, 12, "none"),
    Load("5k-1000p", 5_000, 1_000, "none"),
    Load("busy", 30_000, 1, "none"),
    Load("busy-and-idle", 30_000, 2, "none", written=0),
]


def events() -> list[tuple[bytes, bytes]]:
    """The keys and values, which are the same in every run."""
    rng = random.Random(1)
    letters = "abcdefghijklmnopqrstuvwxyz"
    words = ["".join(rng.choices(letters, k=rng.randint(3, 9))) for _ in range(400)]

    def value() -> bytes:
        event = {
            "id": rng.getrandbits(60),
            "user": rng.randint(1, 10**6),
            "path": "/" + "/".join(rng.choices(words, k=3)),
            "status": rng.choice([200, 200, 200, 404]),
            "text": " ".join(rng.choices(words, k=28)),
        }
        return json.dumps(event).encode()

    return [(str(index).encode(), value()) for index in range(EVENTS)]


def read(
    client: dict[str, object],
    has_group: bool,
    load: Load,
    topic: str,
    count: Synchronized[int],
    delays: SynchronizedArray[int],
) -> None:
    """Counts and times the records of a topic as the only member of a group, until it is killed."""
    settings = {"group.id": topic, "auto.offset.reset": "earliest", "enable.auto.commit": has_group}
    consumer = Consumer({**client, **settings})
    if has_group:
        consumer.subscribe([topic])
    else:
        consumer.assign([TopicPartition(topic, index, 0) for index in range(load.partitions)])
    while True:
        # A call for many records would wait until it has them all.
        polled = consumer.consume(1, 1) + consumer.consume(2_000, 0)
        messages, now = [it for it in polled if not it.error()], int(time.time() * 1e3)
        for message in messages[-count.value % 7 :: 7]:
            delays[min(max(now - message.timestamp()[1], 0), DELAY_BUCKETS - 1)] += 1
        count.value += len(messages)


class Writer:
    """A producer that keeps to a rate, and samples its latency."""

    def __init__(self, cluster: Cluster, load: Load, topic: str) -> None:
        settings = {"enable.idempotence": True, "compression.type": load.codec, "linger.ms": 5}
        self.producer = Producer(
            {**cluster.client, **settings, "queue.buffering.max.messages": 2_000_000}
        )
        self.rate, self.topic, self.events, self.sent = load.rate, topic, events(), 0
        self.partition = load.written
        self.latencies: list[float] = []

    def delivered(self, error: object, message: Message) -> None:
        """The callback of a sampled record."""
        require(not error, f"a record was not delivered: {error}")
        self.latencies.append(message.latency() * 1e3)

    def write(self, seconds: float) -> int:
        """Writes for so long and waits for the acknowledgements. Returns the number of records."""
        first, start = self.sent, time.monotonic()
        self.latencies.clear()
        while (elapsed := time.monotonic() - start) < seconds:
            while self.sent - first < elapsed * self.rate:
                key, value = self.events[self.sent % EVENTS]
                callback = None if self.sent % 7 else self.delivered
                self.producer.produce(self.topic, value, key, self.partition, on_delivery=callback)
                self.sent += 1
            self.producer.poll(0.001)
        require(not self.producer.flush(120), "records were not acknowledged")
        return self.sent - first


def count_syscalls(cluster: Cluster, writer: Writer) -> float:
    """System calls per record, or NaN. Counting costs CPU time, so it gets a run of its own."""
    pids = ",".join(map(str, cluster.pids))
    command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", pids]
    try:
        perf = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    except FileNotFoundError:
        return float("nan")
    time.sleep(0.3)
    records = writer.write(1)
    perf.send_signal(signal.SIGINT)
    found = re.match(r"\d+", perf.communicate()[1].strip())
    return int(found[0]) / records if found else float("nan")


def wait_for_leaders(manager: admin.AdminClient, topic: str, partitions: int) -> None:
    """Waits until every partition reports its end: brokers open the logs after CreateTopics."""
    ends = {TopicPartition(topic, index): admin.OffsetSpec.latest() for index in range(partitions)}

    def has_leaders() -> bool:
        responses = manager.list_offsets(ends, request_timeout=10).values()
        return not any(it.exception() for it in responses)

    wait(f"the leaders of {topic}", has_leaders)


class Application:
    """A writer and a reader of a new topic."""

    def __init__(self, cluster: Cluster, load: Load, stack: ExitStack) -> None:
        topic, manager = f"{load.name}-{os.urandom(4).hex()}", admin.AdminClient(cluster.client)
        patience = {"operation_timeout": 120, "request_timeout": 120}
        new = admin.NewTopic(topic, load.partitions, len(cluster.pids))
        manager.create_topics([new], **patience)[topic].result()
        stack.callback(time.sleep, load.partitions / 500)
        stack.callback(lambda: manager.delete_topics([topic], **patience)[topic].result())
        wait_for_leaders(manager, topic, load.partitions)
        context = multiprocessing.get_context("spawn")
        self.cluster, self.received = cluster, context.Value("q", 0)
        self.name = cluster.name
        self.delays = context.Array("q", DELAY_BUCKETS)
        arguments = (cluster.client, cluster.name != FLOOR, load, topic, self.received, self.delays)
        reader = context.Process(target=read, args=arguments, daemon=True)
        reader.start()
        stack.callback(reader.kill)
        self.writer = Writer(cluster, load, topic)
        self.run(SETTLE_SECONDS)

    def run(self, seconds: float) -> int:
        """Writes for so long, and waits until all is read. Returns the number of records."""
        records, deadline = self.writer.write(seconds), time.monotonic() + 60
        while self.received.value < self.writer.sent and time.monotonic() < deadline:
            time.sleep(0.01)
        counts = f"{self.writer.sent} records written, {self.received.value} read"
        require(self.received.value == self.writer.sent, f"{self.name}: {counts}")
        return records

    def measure(self, seconds: float) -> Figures:
        """CPU time and wake-ups are per record, for all brokers together."""
        self.delays[:] = [0] * DELAY_BUCKETS
        wakeups, cpu = usage.wakeups(*self.cluster.pids), self.cluster.cpu_seconds()
        records = self.run(seconds)
        percentiles = statistics.quantiles(self.writer.latencies, n=100)
        delivered = list(itertools.accumulate(self.delays[:]))
        return {
            "cpu_us": (self.cluster.cpu_seconds() - cpu) * 1e6 / records,
            "wakeups": (usage.wakeups(*self.cluster.pids) - wakeups).total() / records,
            "p50_ms": percentiles[49],
            "p99_ms": percentiles[98],
            "delivery_p99_ms": bisect.bisect_left(delivered, 0.99 * delivered[-1]),
        }


def applications(run: Run, nodes: int = 1, floor: bool = False) -> None:
    """librdkafka writes JSON events of 300 bytes by key, at a fixed rate, while a group reads them.

    The producer is idempotent, with acks=all. A lost or duplicated record fails the run. Latencies
    are from the call of produce to the acknowledgement, and to the reader (delivery). System calls
    are counted if `perf stat` is permitted.

    --nodes  the number of brokers, and the replication factor
    --floor  adds `ottla bench bare`, which does only the kernel's work; its reader has no group
    """
    loads = [load for load in LOADS if run.wants(load.name)]
    with run.clusters(Setup(nodes), floor) as clusters:
        for cluster, load in itertools.product(clusters, loads):
            if cluster.name == KAFKA:
                with ExitStack() as stack:
                    Application(cluster, load, stack).run(run.warmup(cluster, 60) / len(loads))
        for load in loads:
            with ExitStack() as stack:
                sides = [Application(cluster, load, stack) for cluster in clusters]
                run.turns(load.name, sides, lambda it: it.measure(run.seconds))
                for it in sides:
                    syscalls = count_syscalls(it.cluster, it.writer)
                    run.show("once", it.name, load.name, {"syscalls": syscalls})
