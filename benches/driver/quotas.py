"""How closely a librdkafka client that goes as fast as it may is held to its quotas."""

import itertools
import statistics
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition, admin

from .cluster import Cluster, Setup
from .run import Figures, Run
from .tools import require

TOPIC = "team-0042.orders.created-v1"
WARM_UP_SECONDS = 4


def steady_rate(run: Run, step: Callable[[], float]) -> float:
    """Calls `step`, which returns a running total, and returns the slope after the warm-up."""
    for _ in run.lasting(WARM_UP_SECONDS):
        step()
    samples = [(step(), time.monotonic()) for _ in run.lasting()]
    totals, times = zip(*samples, (step(), time.monotonic()), strict=True)
    return statistics.linear_regression(times, totals).slope


def producing(size: int, batch: int, counts_cpu: bool, run: Run, cluster: Cluster) -> float:
    """The bytes per second that one producer achieves, or the broker's percentage of a core."""
    settings = {"batch.num.messages": batch, "linger.ms": 100, "queue.buffering.max.messages": 500}
    producer = Producer({**cluster.client, "acks": 1, **settings})
    errors: list[object] = []

    def step() -> float:
        while len(producer) < 400:
            producer.produce(TOPIC, bytes(size), on_delivery=lambda it, _: errors.append(it))
        producer.poll(0.05)
        return cluster.cpu_seconds() * 100 if counts_cpu else len(errors) * size

    rate = steady_rate(run, step)
    require(not any(errors), "a record was not delivered")
    producer.purge()
    return rate


def consuming(run: Run, cluster: Cluster) -> float:
    """The bytes per second that one consumer achieves."""
    records = f"--num-records {2000 * round(run.seconds + WARM_UP_SECONDS)} --record-size 1000"
    cluster.call(f"producer-perf-test --topic {TOPIC} {records} --throughput -1")
    sizes: list[int] = []
    with closing(Consumer({**cluster.client, "group.id": "g"})) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, 0)])

        def step() -> float:
            sizes.append(sum(len(record) for record in consumer.consume(1_000, 0.05)))
            return sum(sizes)

        return steady_rate(run, step)


def creating(run: Run, cluster: Cluster) -> float:
    """The partitions per second that one admin client creates."""
    client, numbers = admin.AdminClient(cluster.client), itertools.count()

    def step() -> float:
        number = next(numbers)
        client.create_topics([admin.NewTopic(f"t{number}", 5, 1)])[f"t{number}"].result()
        return 5 * number

    return steady_rate(run, step)


def quotas(run: Run) -> None:
    """The rate of one client under each kind of quota, far below the broker's capacity."""
    cases: list[tuple[str, int, str, Callable[[Run, Cluster], float]]] = []
    for rate in (200_000, 5_000_000):
        cases += [("producer_byte_rate", rate, "1 KB records", partial(producing, 1000, 50, False))]
    cases += [("consumer_byte_rate", it, "1 KB records", consuming) for it in (200_000, 1_000_000)]
    cases += [("controller_mutation_rate", 10, "topics of 5 partitions", creating)]
    for size, batch in ((100, 1), (1_000, 16), (10_000, 50)):
        load = f"CPU for batches of {batch} x {size} B"
        cases += [("request_percentage", 3, load, partial(producing, size, batch, True))]

    def measure(key: str, quota: int, client: Callable[[Run, Cluster], float], _: str) -> Figures:
        with run.cluster(Setup(settings="ottla.cores=1")) as cluster:
            cluster.call(f"topics --create --topic {TOPIC}")
            cluster.call(f"configs --alter --user ANONYMOUS --add-config {key}={quota}")
            rate = client(run, cluster)
        return {"rate": rate, "off_pct": 100 * (rate / quota - 1)}

    for key, quota, load, client in cases:
        run.turns(f"{key}={quota}, {load}", ["ottla"], partial(measure, key, quota, client), 1)
