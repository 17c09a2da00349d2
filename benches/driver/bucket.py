"""What backup and tiered storage cost, with a SeaweedFS on loopback as the object store."""

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from . import usage
from .cluster import Cluster, Setup, free_port
from .run import Figures, Run
from .tools import ROOT, call, process, require, wait

BUCKET = "ottla"
RATE = 30_000
CURL = ["curl", "--silent", "--show-error", "--fail", "--noproxy", "*"]


@contextmanager
def store(run: Run) -> Iterator[None]:
    """Runs the store, and makes it the only one that child processes know."""
    script, pipes = ROOT / "integration/scripts/seaweed", subprocess.PIPE
    with process(script, run.scratch / "store", stdin=pipes, stdout=pipes) as server:
        try:
            variables = next(iter(server.stdout or []), "").split()
            require(variables, "SeaweedFS did not start")
            for name in [it for it in os.environ if it.startswith("AWS_")]:
                del os.environ[name]
            os.environ.update(it.partition("=")[::2] for it in variables)
            yield
        finally:
            server.communicate()


def with_backup(prefix: str) -> str:
    """The settings of a cluster that is backed up."""
    return f"ottla.remote.url=s3://{BUCKET}/{prefix} ottla.backup.enable=true"


def steady_load(options: str, seconds: float, cluster: Cluster) -> Figures:
    """The CPU time includes a last point, so that it covers the upload of every record."""
    before = cluster.cpu_seconds()
    load = f"produce --topic a --keep --acks all --rate {RATE} {options}"
    latency = cluster.bench(load, seconds)["lat_us"]
    if cluster.setup.settings:
        cluster.call("backup now")
    share = (cluster.cpu_seconds() - before) / seconds
    return {"core_pct": 100 * share, "p99_ms": latency["p99"] / 1e3, "max_ms": latency["max"] / 1e3}


def count_requests(run: Run, partitions: str) -> Figures:
    """The requests to the store with a point every second, under load and then idle."""
    metrics = f"127.0.0.1:{free_port()}"
    settings = f"ottla.backup.interval.ms=1000 ottla.metrics.listener={metrics}"

    def requests() -> float:
        page = call(*CURL, f"http://{metrics}/metrics")
        return sum(map(float, re.findall(r"(?m)^ottla_remote_requests_total\S* (\S+)", page)))

    with run.cluster(Setup(settings=f"{with_backup(str(time.time_ns()))} {settings}")) as cluster:
        cluster.call(f"topics --create --topic a --partitions {partitions}")
        cluster.call("backup now")
        before = requests()
        steady_load(f"--partitions {partitions} --batch-records 10", run.seconds, cluster)
        time.sleep(2)
        loaded = requests()
        time.sleep(4)
        require(loaded > before, "the broker counts no requests")
        return {"requests_per_s": (loaded - before) / run.seconds, "idle": requests() - loaded}


def backup(run: Run, nodes: int = 1, record_size: int = 100, partitions: int = 2000) -> None:
    """CPU time and latency at 30,000 records/s without and with backup, and the store's requests.

    A second --ottla, such as a release without backup, shows what the unused feature costs.
    Needs curl and SeaweedFS.
    """
    plain = dict(zip(["off", "other"], run.given.ottla, strict=False))
    load = f"--partitions 12 --replication-factor {nodes} --batch-records 10"
    load += f" --record-size {record_size}"
    with store(run):
        with (
            run.started(plain, Setup(nodes)) as without,
            run.started({"backup": run.ottla}, Setup(nodes, with_backup("load"))) as backed_up,
        ):
            for cluster in without + backed_up:
                steady_load(load, 1, cluster)
            run.turns("load", without + backed_up, partial(steady_load, load, run.seconds))
        run.turns("partitions", ["10", str(partitions)], partial(count_requests, run), rounds=1)


def download(prefix: str, directory: Path | None) -> Figures:
    """Fetches all packs with curl, four at a time, and either fsyncs or discards them."""
    keys = f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"
    curl = [*CURL, "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", keys]
    url = f"{os.environ['AWS_ENDPOINT_URL']}/{BUCKET}"
    listing = f"{url}?list-type=2&max-keys=10000&prefix={prefix}%2Fpacks%2F"
    transfers: list[object] = ["--parallel", "--parallel-max", 4, "-w", "%{size_download} "]
    for key in re.findall("<Key>(.*?)</Key>", call(*curl, listing)):
        transfers += [f"{url}/{key}", "-o", directory / Path(key).name if directory else os.devnull]
    began = time.monotonic()
    size = sum(map(int, call(*curl, *transfers).split()))
    if directory:
        call("sync", *directory.iterdir())
    return {"mb_per_s": size / 1e6 / (time.monotonic() - began)}


def read_remote(cluster: Cluster, side: str) -> Figures:
    """Reads the offloaded topic once, through a broker that has just started."""
    if side == "curl":
        return download("data", None)
    cluster.stack.close()
    cluster.start(0)
    cluster.wait_until_ready()
    pid = cluster.pids[0]
    idle, idle_anon = usage.megabytes(pid), usage.anonymous_megabytes(pid)
    result = cluster.bench("consume --topic a --partitions 4 --once", 3600)
    figures = {"mb_per_s": result["wire_mb_per_s"], "idle_mb": idle}
    return figures | usage.memory(pid) | {"idle_anon_mb": idle_anon}


def restore_node(run: Run, point: str, side: str) -> Figures:
    """Restores the point at which the topic was still local."""
    with TemporaryDirectory(dir=run.scratch) as name:
        if side == "curl":
            return download("data", Path(name))
        file = Path(name, "server.properties")
        file.write_text(f"node.id=0\nlog.dirs={name}/data\nottla.backup.enable=false\n", "utf-8")
        command = [run.ottla, "restore", f"s3://{BUCKET}/data", file, "--time", point]
        began = time.monotonic()
        with process(*command, stdout=subprocess.DEVNULL) as child:
            # The peak that wait4 reports would include this process's own, from before the exec.
            while child.poll() is None:
                with suppress(OSError, ValueError):
                    peak = usage.megabytes(child.pid)
                time.sleep(0.01)
        took = time.monotonic() - began
        require(child.returncode == 0, "the restore failed")
        size = sum(it.stat().st_size for it in Path(name).glob("data/a-*/*.log"))
        return {"mb_per_s": size / 1e6 / took, "peak_mb": peak}


def restore(run: Run, gigabytes: float = 1.0) -> None:
    """Speed and peak memory of remote reads and of a restore, beside a download with curl.

    Needs twice --gigabytes of disk space, curl and SeaweedFS.
    """
    prompt = "log.retention.check.interval.ms=500 remote.log.manager.task.interval.ms=500"
    settings = f"{with_backup('data')} {prompt} log.initial.task.delay.ms=0"
    with store(run):
        with run.cluster(Setup(settings=settings)) as cluster:
            fill = f"--fill {gigabytes * 1e9:.0f} --record-size 1000 --batch-records 16"
            cluster.bench(f"consume --topic a --partitions 4 --keep {fill}", 0.1)
            point = json.loads(cluster.call("backup now --output json"))["time"]
            run.show("run", "ottla", "upload", usage.memory(cluster.pids[0]))
            tiered = "remote.storage.enable=true,local.retention.ms=1"
            cluster.call(f"configs --alter --topic a --add-config {tiered}")
            local = partial(cluster.root.glob, "0/a-*/*.log*")
            wait("the offload", lambda: not any(it.stat().st_size for it in local()))
            run.turns("remote read", ["curl", "ottla"], partial(read_remote, cluster))
        run.turns("restore", ["curl", "ottla"], partial(restore_node, run, point))


def recover(run: Run, gigabytes: float = 1.0, megabytes: float = 10.0) -> None:
    """The bytes that a broker downloads to recover one deleted topic from a large backup.

    Needs twice --gigabytes of disk space, curl and SeaweedFS.
    """
    metrics = f"127.0.0.1:{free_port()}"
    settings = f"{with_backup('recover')} ottla.metrics.listener={metrics}"
    rounds = 10

    def megabytes_of(metric: str) -> float:
        page = call(*CURL, f"http://{metrics}/metrics")
        return sum(map(float, re.findall(rf"(?m)^ottla_remote_{metric}\S* (\S+)", page))) / 1e6

    with store(run), run.cluster(Setup(settings=settings)) as cluster:
        cluster.call("topics --create --topic small --partitions 4")
        # The topics are written in turns, so that they share their packs.
        for turn in range(rounds):
            records = f"--num-records {megabytes * 1e3 / rounds:.0f} --record-size 1000"
            cluster.call(f"producer-perf-test --topic small --throughput -1 {records}")
            fill = f"--fill {gigabytes * 1e9 / rounds:.0f} --record-size 1000 --batch-records 16"
            cluster.bench(f"consume --topic large-{turn} --partitions 4 --keep {fill}", 0.1)
            cluster.call("backup now")
        figures = {"backup_mb": megabytes_of("saved_bytes")}
        cluster.call("topics --delete --topic small")
        cluster.call("backup now")
        before = megabytes_of("read_bytes_total")
        report = json.loads(cluster.call("backup recover small --output json"))
        figures["topic_mb"] = report["bytes"] / 1e6
        figures["download_mb"] = megabytes_of("read_bytes_total") - before
        run.show("run", "ottla", "recover", figures)
