"""Runs a mixed load on three brokers for an hour, and fails if their use of resources grows.

The load has retention, compaction, transactions, a queue with dead letters, a stream job and a
connector, while topics and clients come and go. Retention times are cut to a minute, so that the
steady state begins early. The second quarter of the run is compared with the last.
"""

from __future__ import annotations

import argparse
import itertools
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from threading import Event

from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, admin
from local_cluster import Node, broker_command, free_ports, running

SETTINGS = """default.replication.factor=3
min.insync.replicas=2
num.partitions=4
log.retention.ms=60000
log.roll.ms=30000
log.retention.check.interval.ms=5000
log.segment.delete.delay.ms=1000
log.cleaner.delete.retention.ms=60000
offsets.retention.minutes=1
offsets.retention.check.interval.ms=10000
producer.id.expiration.ms=60000
producer.id.expiration.check.interval.ms=10000
transactional.id.expiration.ms=60000
transaction.remove.expired.transaction.cleanup.interval.ms=10000
"""
TOPICS = {
    "events": {},
    "jobs": {},
    "lines": {},
    "states": {"cleanup.policy": "compact"},
    "dlq.jobs": {"errors.deadletterqueue.group.enable": "true"},
}
QUEUE = "errors.deadletterqueue.topic.name=dlq.jobs,ottla.share.backoff.ms=200"
# What the reader must receive in each quarter: the output of every part of the load.
OUTPUTS = ["events", "states", "dlq.jobs", "word-counts"]
SAMPLES = 60
ALLOWED_GROWTH = {"memory_mb": 1.1, "descriptors": 1.1, "disk_mb": 1.1, "delivery_p99_ms": 1.5}


class Load:
    """The clients, each on a thread of its own."""

    def __init__(self, address: str, rate: int, log_file: Path) -> None:
        self.client = {"bootstrap.servers": address, "log_level": 0}
        self.admin = admin.AdminClient(self.client)
        self.rate, self.log_file, self.stopped = rate, log_file, Event()
        self.received: Counter[str] = Counter()
        self.delays: list[float] = []

    def steps(self, pause: float) -> Iterator[int]:
        """Counts until the run ends."""
        return itertools.takewhile(lambda _: not self.stopped.wait(pause), itertools.count())

    def create(self, topic: str, config: dict[str, str]) -> None:
        """Creates a topic with the brokers' defaults."""
        self.admin.create_topics([admin.NewTopic(topic, config=config)])[topic].result()

    def write(self) -> None:
        """Writes events, jobs, and the lines that the connector passes to the stream job."""
        producer = Producer({**self.client, "enable.idempotence": True})
        with self.log_file.open("a", buffering=1, encoding="ascii") as log:
            for step in self.steps(0.1):
                for topic, count in [("events", self.rate // 10), ("jobs", self.rate // 100)]:
                    for _ in range(count):
                        producer.produce(topic, os.urandom(300), os.urandom(2))
                log.write(f"visit of page{step % 500}\n")
                producer.flush(60)

    def transact(self) -> None:
        """Updates and deletes a fixed set of keys, and aborts every tenth transaction."""
        producer = Producer({**self.client, "transactional.id": "states"})
        producer.init_transactions(60)
        for step in self.steps(0.3):
            producer.begin_transaction()
            for key in range(20 * step, 20 * step + 20):
                producer.produce("states", os.urandom(300) if key % 7 else None, str(key % 1000))
            producer.flush(60)
            (producer.commit_transaction if step % 10 else producer.abort_transaction)(60)

    def read(self) -> None:
        """Reads all outputs in a KIP-848 group."""
        settings = {**self.client, "group.id": "reader", "group.protocol": "consumer"}
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe(OUTPUTS)
            for _ in self.steps(0):
                if (record := consumer.poll(1)) is not None and not record.error():
                    self.received[record.topic()] += 1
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
                if [record.value() for record in it.consume(1, 60)] != [name.encode()]:
                    sys.exit(f"the record of {name} did not arrive")
            self.admin.delete_topics([name])[name].result()


def usage(pids: list[int], root: Path) -> dict[str, float]:
    """What all brokers hold together. Memory leaves out mapped files."""
    processes, blocks = [Path(f"/proc/{pid}") for pid in pids], 0
    for directory, _, names in itertools.chain(*map(os.walk, root.glob("[0-9]"))):
        for name in names:
            with suppress(FileNotFoundError):
                blocks += Path(directory, name).stat().st_blocks
    statuses = [(it / "status").read_text("ascii") for it in processes]
    return {
        "memory_mb": sum(int(it.split("RssAnon:")[1].split()[0]) for it in statuses) * 1024 / 1e6,
        "descriptors": sum(len(list((it / "fd").iterdir())) for it in processes),
        "disk_mb": blocks * 512 / 1e6,
    }


def observe(
    load: Load, minutes: float, measure: Callable[[], dict[str, float]]
) -> list[dict[str, float]]:
    """Runs the clients, and prints each sample. The failure of a client ends the run."""
    samples = []
    with ThreadPoolExecutor(6) as pool, ExitStack() as stack:
        stack.callback(load.stopped.set)
        clients = [load.write, load.transact, load.read, load.work, load.work, load.churn]
        futures = [pool.submit(it) for it in clients]
        for index in range(1, SAMPLES + 1):
            time.sleep(minutes * 60 / SAMPLES)
            for future in filter(lambda it: it.done(), futures):
                future.result()
            delays, load.delays = sorted(load.delays) or [float("inf")], []
            samples.append({**measure(), "delivery_p99_ms": delays[len(delays) * 99 // 100]})
            figures = " ".join(f"{name}={value:.0f}" for name, value in samples[-1].items())
            print(f"minute={index * minutes / SAMPLES:.1f} {figures}", flush=True)
            if index % (SAMPLES // 4) == 0:
                received, load.received = load.received, Counter()
                print(f"received {dict(received)}")
                if stalled := [it for it in OUTPUTS if not received[it]]:
                    sys.exit(f"nothing arrived in {stalled}")
    return samples


def judge(samples: list[dict[str, float]]) -> None:
    """Compares the medians of the second and the last quarter."""
    quarter, grown = SAMPLES // 4, []
    for name, allowed in ALLOWED_GROWTH.items():
        values = [it[name] for it in samples]
        early, late = map(statistics.median, (values[quarter : 2 * quarter], values[-quarter:]))
        print(f"{name}: {early:.0f} in the second quarter, {late:.0f} in the last")
        if late > early * allowed:
            grown.append(name)
    if grown:
        sys.exit(f"not flat: {', '.join(grown)}")


def main() -> None:
    """Sets up the cluster, the stream job and the connector."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", type=Path, required=True)
    parser.add_argument("--word-count", required=True, help="the example streams_word_count")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=5000, help="the most events per second")
    given, http_ports = parser.parse_args(), free_ports(3)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    def command(node: Node) -> list[str]:
        (node.root / "input").mkdir(exist_ok=True)
        return [
            *broker_command(given.ottla, node.properties),
            f"--override=ottla.http.listener=http://127.0.0.1:{http_ports[node.id]}",
            f"--override=ottla.connect.allowed.paths={node.root}/input",
        ]

    with running(3, SETTINGS, command) as (node, pids), ExitStack() as stack:
        address = f"127.0.0.1:{node.ports[0]}"
        load = Load(address, given.rate, node.root / "input/visits.log")
        for _ in itertools.islice(load.steps(0.5), 120):
            if len(load.admin.list_topics(timeout=60).brokers) == len(pids):
                break
        for topic, config in TOPICS.items():
            load.create(topic, config)
        load.log_file.touch()
        queue = f"configs --bootstrap-server {address} --alter --group workers --add-config {QUEUE}"
        connector = (
            f"connect create --url http://127.0.0.1:{http_ports[0]} --name visits --set topic=lines"
            " --set connector.class=FileStreamSource --set value.converter=StringConverter --set"
        )
        for arguments in (queue.split(), [*connector.split(), f"file={load.log_file}"]):
            subprocess.run([given.ottla, *arguments], stdout=subprocess.DEVNULL, check=True)
        # The example runs until its standard input ends.
        job = subprocess.Popen([given.word_count, address], stdin=subprocess.PIPE)
        stack.enter_context(job)
        stack.callback(job.kill)
        judge(observe(load, given.minutes, lambda: usage(pids, node.root)))


if __name__ == "__main__":
    main()
