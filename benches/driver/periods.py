"""The bytes that a broker reads and sends for the records of a period."""

import json
import time
from collections.abc import Callable
from functools import partial
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import Producer

from . import usage
from .cluster import Cluster, Setup, free_port
from .run import Figures, Run
from .tools import require

HOUR_MS = 3_600_000
FETCHED = 'kafka_server_brokertopicmetrics_bytesout_total{topic="t"'


def download(port: int, path: str) -> str:
    """The body of a successful response from a local HTTP server."""
    with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}") as response:
        return str(response.read().decode())


def fill(cluster: Cluster, timestamps: range, partitions: int) -> None:
    """Writes a record of 100 bytes for each timestamp, with librdkafka's default batches."""
    producer = Producer(cluster.client | {"enable.idempotence": True})
    for number, timestamp in enumerate(timestamps):
        producer.produce("t", b"%0100d" % number, None, number % partitions, timestamp=timestamp)
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()


def period(run: Run, records: int = 10_000_000, hours: int = 168, partitions: int = 6) -> None:
    """Reads the last hour of --records, whose timestamps rise evenly over --hours.

    The ratios are bytes over the hour's own bytes in the log: those of the fetch responses, and
    all that the broker read, also to verify checksums. The search goes newest first.
    """
    end, step, metrics = int(time.time() * 1000), max(hours * HOUR_MS // records, 1), free_port()
    timestamps, since = range(end - records * step, end, step), end - HOUR_MS
    wanted, query = sum(it >= since for it in timestamps), f"since={since}&until={end}"

    def consume(cluster: Cluster) -> bool:
        return cluster.call(f"consume t --since {since} --until {end}").count("\n") == wanted

    def export(cluster: Cluster) -> bool:
        lines = download(cluster.http_ports[0], f"/api/topics/t/export?{query}")
        return lines.count("\n") == wanted

    def search(cluster: Cluster) -> bool:
        path = f"/api/topics/t/records?{query}&contains={records - 1:0100}&timeout_ms=30000"
        page = json.loads(download(cluster.http_ports[0], path))
        return len(page["records"]) == 1 and not page["cursor"]

    def counters(cluster: Cluster) -> Figures:
        lines = download(metrics, "/metrics").splitlines()
        return {
            "fetched_ratio": sum(float(it.split()[-1]) for it in lines if it.startswith(FETCHED)),
            "read_ratio": float(usage.field(f"/proc/{cluster.pids[0]}/io", "rchar")),
        }

    def measure(read: Callable[[Cluster], bool], cluster: Cluster) -> Figures:
        own = sum(it.stat().st_size for it in cluster.root.glob("0/t-*/*.log")) * wanted / records
        before = counters(cluster)
        require(read(cluster), "wrong records")
        ratios = {name: (it - before[name]) / own for name, it in counters(cluster).items()}
        return {"records": wanted, "own_mb": own / 1e6, **ratios}

    # The scrubber's reads would count too.
    settings = f"ottla.metrics.listener=127.0.0.1:{metrics} ottla.scrub.interval.ms=0"
    with run.cluster(Setup(http=True, settings=settings)) as cluster:
        cluster.call(f"topics create t --partitions {partitions} --config retention.ms=-1")
        fill(cluster, timestamps, partitions)
        for read in (consume, export, search):
            run.turns(read.__name__, [cluster], partial(measure, read))
