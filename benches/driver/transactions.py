"""What brokers spend on transactions of version 1, some of whose writes Ottla fsyncs."""

import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition, admin

from .cluster import Cluster, Setup
from .produce import slow_disk
from .run import Figures, Run
from .tools import require

TOPIC = "transactions"
PRODUCERS = 8
PARTITIONS = 12
RECORDS = 48
VALUE = bytes(300)
PERIOD_SECONDS = 0.1
TIMEOUT_SECONDS = 60


class Producers:
    """The transactional producers of one cluster."""

    def __init__(self, cluster: Cluster, is_random: bool) -> None:
        self.cluster = cluster
        self.name = cluster.name
        self.is_random = is_random
        self.commits = 0
        manager = admin.AdminClient(cluster.client)
        manager.create_topics([admin.NewTopic(TOPIC, PARTITIONS, 1)])[TOPIC].result()
        ids = [f"producer-{index}" for index in range(PRODUCERS)]
        self.producers = [Producer({**cluster.client, "transactional.id": it}) for it in ids]
        for producer in self.producers:
            producer.init_transactions(TIMEOUT_SECONDS)
            producer.list_topics(TOPIC, TIMEOUT_SECONDS)

    def run_one(self, deadline: float, period: float, index: int) -> list[float]:
        """Runs one producer. Returns the milliseconds that each of its transactions took."""
        producer = self.producers[index]
        rng = random.Random(index)
        durations = []
        due = time.monotonic() + period * index / PRODUCERS
        while due < deadline:
            time.sleep(max(due - time.monotonic(), 0))
            began = time.monotonic()
            producer.begin_transaction()
            for record in range(RECORDS):
                producer.produce(TOPIC, VALUE, partition=record % PARTITIONS)
            producer.commit_transaction(TIMEOUT_SECONDS)
            durations.append((time.monotonic() - began) * 1e3)
            due = began + period * (rng.expovariate(1) if self.is_random else 1)
        return durations

    def run(self, seconds: float, period: float = PERIOD_SECONDS) -> list[float]:
        """Like `run_one`, for all producers at once."""
        run_one = partial(self.run_one, time.monotonic() + seconds, period)
        with ThreadPoolExecutor(PRODUCERS) as threads:
            durations = [it for own in threads.map(run_one, range(PRODUCERS)) for it in own]
        self.commits += len(durations)
        return durations

    def measure(self, seconds: float) -> Figures:
        """CPU time and latencies are per transaction."""
        cpu = self.cluster.cpu_seconds()
        durations = self.run(seconds)
        percentiles = statistics.quantiles(durations, n=100)
        return {
            "cpu_us": (self.cluster.cpu_seconds() - cpu) * 1e6 / len(durations),
            "p50_ms": percentiles[49],
            "p99_ms": percentiles[98],
        }

    def verify(self) -> None:
        """Fails unless a read_committed consumer gets as many records as were committed."""
        settings = {"group.id": TOPIC, "enable.auto.commit": False}
        consumer = Consumer({**self.cluster.client, **settings})
        consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
        missing = self.commits * RECORDS
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while missing > 0 and time.monotonic() < deadline:
            missing -= sum(not it.error() for it in consumer.consume(10_000, 0.2))
        consumer.close()
        require(missing == 0, f"{self.name}: {missing} committed records were not read")


def librdkafka_transactions(run: Run, poisson: bool = False) -> None:
    """Eight librdkafka producers each commit 48 records of 300 B in 12 partitions every 100 ms.

    In the second row, a preloaded library delays each fsync by 4.5 ms. That needs a C compiler.

    --poisson  the transactions begin at random times, at the same mean rate
    """
    for row in filter(run.wants, ["plain", "slow-fsync"]):
        with run.clusters(Setup() if row == "plain" else slow_disk(run)) as clusters:
            sides = [Producers(cluster, poisson) for cluster in clusters]
            for side in sides:
                # A higher rate warms the JIT compiler up sooner.
                side.run(run.warmup(side.cluster, 60), PERIOD_SECONDS / 4)
                side.run(1)
            run.turns(row, sides, lambda it: it.measure(run.seconds))
            for side in sides:
                side.verify()
