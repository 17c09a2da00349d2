"""What a librdkafka producer notices while the balancer fills a new broker."""

import os
import re
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Message, Producer, admin

from .cluster import Cluster, Setup
from .run import Figures, Run
from .tools import require, wait

TOPIC = "orders"
PARTITIONS = 12
NEW_BROKER = 3
# The replicas that one of four brokers should have.
SHARE = PARTITIONS * 3 // 4
RECORDS_PER_SECOND = 1_000


def p99_during(
    producer: Producer, work: Callable[[], object], partitions: int = PARTITIONS
) -> float:
    """Produces at a steady rate until `work` returns. Returns the p99 in milliseconds."""
    latencies: list[float] = []

    def delivered(error: object, record: Message) -> None:
        require(error is None, f"a record was not delivered: {error}")
        latencies.append(1_000 * (record.latency() or 0))

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        began = time.monotonic()
        sent = 0
        while not working.done():
            while sent < (time.monotonic() - began) * RECORDS_PER_SECOND:
                index = sent % partitions
                producer.produce(TOPIC, bytes(200), partition=index, on_delivery=delivered)
                sent += 1
            producer.poll(0.001)
        working.result()
    producer.flush()
    return statistics.quantiles(latencies, n=100)[98]


def load(cluster: Cluster, total_bytes: float) -> None:
    """Creates the topic on the three old brokers, and gives its partitions equal sizes."""
    assignment = ",".join(["0:1:2", "1:2:0", "2:0:1"] * (PARTITIONS // 3))
    cluster.call(f"topics --create --topic {TOPIC} --replica-assignment {assignment}")
    producer = Producer(cluster.client)
    for number in range(round(total_bytes / 100_000)):
        producer.produce(TOPIC, bytes(100_000), partition=number % PARTITIONS)
        while len(producer) > 200:
            producer.poll(0.01)
    producer.flush()


def fill_new_broker(cluster: Cluster) -> None:
    """Turns the balancer on, and waits until the new broker has its share."""
    client = admin.AdminClient(cluster.client)

    def is_filled() -> bool:
        partitions = client.list_topics(TOPIC, 30).topics[TOPIC].partitions.values()
        return sum(NEW_BROKER in it.isrs for it in partitions) >= SHARE

    cluster.call("configs --alter --broker-defaults --add-config ottla.balancer.mode=balance")
    wait("the new broker to fill", is_filled, limit=900, pause=0.25)


def balancer(run: Run, fill: float = 1.2e9, settings: str = "") -> None:
    """The p99 with acks=all before, while and after a fourth broker fills at the default rate.

    `--fill` is the size of the topic in bytes, without its replicas. `--settings` are for brokers.
    """
    setup = Setup(nodes=4, settings=f"ottla.balancer.settle.ms=0 {settings}")

    def measure(_: str) -> Figures:
        with run.cluster(setup) as cluster:
            load(cluster, fill)
            # The write-back of the load is no part of any phase.
            os.sync()
            producer = Producer({**cluster.client, "enable.idempotence": True})
            p99_during(producer, lambda: time.sleep(2))
            before = p99_during(producer, lambda: time.sleep(run.seconds))
            began = time.monotonic()
            during = p99_during(producer, lambda: fill_new_broker(cluster))
            seconds = time.monotonic() - began
            after = p99_during(producer, lambda: time.sleep(run.seconds))
            logs = "".join(cluster.log(node).read_text("utf-8") for node in cluster.nodes)
        # A move whose start has lost a race is logged again.
        moves = len(set(re.findall(rf"balancer: moving ({TOPIC}-\d+) from \d+ to (\d+)", logs)))
        return {
            "p99_before_ms": before,
            "p99_during_ms": during,
            "p99_after_ms": after,
            "p99_ratio": during / before,
            "copy_mb_s": moves * fill / PARTITIONS / seconds / 1e6,
            "moved_ratio": moves / SHARE,
        }

    run.turns("a fourth broker fills", ["ottla"], measure)
