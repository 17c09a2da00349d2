"""What an ephemeral broker and ZooKeeper take to start, and what the scrubber takes to run."""

import json
import socket
import subprocess
import time
from functools import partial
from tempfile import mkdtemp

from . import usage
from .cluster import Cluster, Setup, free_port
from .run import Figures, Run
from .tools import process, request, require, wait


def ephemeral(run: Run, starts: int = 51) -> None:
    """The time from the spawn of `ottla start --ephemeral` to its line of JSON, and of its stop."""

    def measure(_: str) -> Figures:
        began = time.monotonic()
        with process(run.ottla, "start", "--ephemeral", stdout=subprocess.PIPE) as broker:
            line = next(iter(broker.stdout or []), "")
            figures = {"ready_ms": (time.monotonic() - began) * 1e3}
            require(line, "the broker did not start")
            port = int(json.loads(line)["http_url"].rpartition(":")[2])
            request(port, "POST /topics/orders", {"records": [{"value": None}]})
            figures["first_record_ms"] = (time.monotonic() - began) * 1e3
            figures["VmRSS_mb"] = usage.megabytes(broker.pid, "VmRSS")
            figures["RssAnon_mb"] = usage.anonymous_megabytes(broker.pid)
            began = time.monotonic()
            broker.terminate()
            require(broker.wait() == 0, "the broker did not stop cleanly")
            return figures | {"stop_ms": (time.monotonic() - began) * 1e3}

    run.turns("start", ["ottla"], measure, rounds=starts)


def zookeeper(run: Run, starts: int = 21) -> None:
    """The time from the spawn of the ZooKeeper server to its response to `ruok`, and its memory."""
    port, file, kept = free_port(), run.scratch / "zookeeper.properties", mkdtemp(dir=run.scratch)

    def responds() -> bool:
        with socket.create_connection(("127.0.0.1", port), 5) as link:
            link.sendall(b"ruok")
            return link.recv(4) == b"imok"

    def measure(idle: float, start: str) -> Figures:
        data = mkdtemp(dir=run.scratch) if start == "first" else kept
        settings = f"dataDir={data}\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        file.write_text(f"{settings}4lw.commands.whitelist=ruok\n", "utf-8")
        quiet, began = dict.fromkeys(["stdout", "stderr"], subprocess.DEVNULL), time.monotonic()
        with process(run.ottla, "zookeeper-server-start", file, **quiet) as server:
            wait("ZooKeeper", responds, 30, 0.001)
            took, cpu = time.monotonic() - began, usage.cpu_seconds(server.pid)
            time.sleep(idle)
            memory = {f"{it}_mb": usage.megabytes(server.pid, it) for it in ("VmRSS", "RssAnon")}
        return memory if idle else {"ms": took * 1e3, "cpu_ms": cpu * 1e3}

    run.turns("idle", ["later"], partial(measure, run.seconds), rounds=1)
    run.turns("start", ["first", "later"], partial(measure, 0), rounds=starts)


def scrub(run: Run, megabytes: int = 96) -> None:
    """The broker's CPU time while `ottla scrub` reads a segment of --megabytes."""

    def measure(cluster: Cluster) -> Figures:
        cpu, began = cluster.cpu_seconds(), time.monotonic()
        cluster.call("scrub")
        took = time.monotonic() - began
        return {"core_pct": 100 * (cluster.cpu_seconds() - cpu) / took, "seconds": took}

    for records, size in ((16, 1000), (1, 100), (1, 1)):
        with run.cluster(Setup(settings=f"log.segment.bytes={megabytes << 20}")) as cluster:
            load = f"produce --topic a --keep --batch-records {records} --record-size {size}"
            # A limited rate keeps the second segment small, which is scrubbed too.
            rate = records * (megabytes << 18) // (records * size + 70)
            while len(list(cluster.root.glob("0/a-0/*.log"))) < 2:
                cluster.bench(f"{load} --rate {rate}", 0.5)
            run.turns(f"batches of {records} x {size} B", [cluster], measure, rounds=1)
