"""Starts Ottla, Kafka or the bare server on loopback."""

import json
import os
import random
import socket
import ssl
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from . import usage
from .tools import BENCHES, JAVA, call, process, request, require, wait

FLOOR, KAFKA = "floor", "kafka"
# The options of Kafka's own start script.
KAFKA_OPTIONS = (
    f"{os.environ.get('KAFKA_HEAP_OPTS', '-Xmx1G -Xms1G')} -server -XX:+UseG1GC"
    " -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
    " -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true"
)
# Below the ephemeral range, so that no client takes the port of a broker that is down.
PORTS = iter(random.sample(range(20_000, 30_000), 10_000))


def free_port() -> int:
    """A port that was free a moment ago, and that no earlier call returned."""
    while True:
        port = next(PORTS)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


@dataclass
class Setup:
    """How a benchmark wants its clusters."""

    nodes: int = 1
    # Broker settings, separated by white space. They override those of all benchmarks.
    settings: str = ""
    # The words before the command of node 0.
    wrapper: Sequence[object] = ()
    # A directory that `ottla init --secure` wrote, for TLS.
    stores: Path | None = None
    http: bool = False
    # Whether Ottla keeps its default of fsync. Without it, it promises what Kafka does by default.
    fsync: bool = False
    # Whether Ottla runs as after a plain `ottla start`: with HTTP, and without a controller's port.
    is_standalone: bool = False
    # Given the port of a listener for other brokers, returns the port to advertise for it.
    relay: Callable[[int], int] | None = None


@dataclass(eq=False)
class Cluster:
    """Brokers that all vote, with their files in `root`."""

    name: str
    # Ottla's binary, or the directory of Kafka's jars.
    program: Path
    # The binary whose commands are the clients.
    ottla: Path
    root: Path
    setup: Setup
    processes: dict[int, subprocess.Popen[str]] = field(default_factory=dict)
    stack: ExitStack = field(default_factory=ExitStack)

    def __post_init__(self) -> None:
        self.nodes = range(self.setup.nodes)
        self.is_kafka = self.name.startswith(KAFKA)
        self.ports, self.controller_ports, self.http_ports = (
            [free_port() for _ in self.nodes] for _ in range(3)
        )
        self.address = f"127.0.0.1:{self.ports[0]}"
        # The configuration of a librdkafka client.
        self.client = {"bootstrap.servers": self.address, "log_level": 0}

    def properties(self, node: int) -> str:
        """The configuration of a node, which is the same for Ottla and Kafka."""
        count, stores = self.setup.nodes, self.setup.stores
        voters = ",".join(f"{it}@127.0.0.1:{self.controller_ports[it]}" for it in self.nodes)
        protocol = "SSL" if stores else "PLAINTEXT"
        listener = f"{protocol}://127.0.0.1:{self.ports[node]}"
        listeners = f"{listener},CONTROLLER://127.0.0.1:{self.controller_ports[node]}"
        # The short delay returns the space of a deleted topic before the next measurement.
        text = f"""process.roles=broker,controller node.id={node} log.dirs={self.root}/{node}
            controller.quorum.voters={voters} controller.listener.names=CONTROLLER
            listeners={listeners}
            advertised.listeners={listener} inter.broker.listener.name={protocol}
            min.insync.replicas={min(count, 2)} offsets.topic.replication.factor={count}
            group.initial.rebalance.delay.ms=0 log.segment.delete.delay.ms=1000"""
        for log in ("transaction.state.log", "share.coordinator.state.topic"):
            text += f" {log}.replication.factor={count} {log}.min.isr={min(count, 2)}"
        is_standalone = self.setup.is_standalone and not self.is_kafka
        if is_standalone:
            text = f"listeners={listener} log.dirs={self.root}/0 log.segment.delete.delay.ms=1000"
        if self.setup.relay:
            port = free_port()
            protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PEER:PLAINTEXT"
            text += f""" inter.broker.listener.name=PEER listener.security.protocol.map={protocols}
                listeners={listeners},PEER://127.0.0.1:{port}
                advertised.listeners={listener},PEER://127.0.0.1:{self.setup.relay(port)}"""
        if stores:
            text += f""" listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT
                ssl.keystore.type=PEM ssl.keystore.location={stores}/node.pem
                ssl.truststore.type=PEM ssl.truststore.location={stores}/ca.crt"""
            # Kafka would choose AES-256, which costs more than the AES-128 that Ottla chooses.
            text += " ssl.cipher.suites=TLS_AES_128_GCM_SHA256" * self.is_kafka
        if not (self.setup.fsync or self.is_kafka):
            text += " ottla.fsync.enable=false"
        if self.setup.http or is_standalone:
            text += f" ottla.http.listener=http://127.0.0.1:{self.http_ports[node]}"
        settings = dict(it.split("=", 1) for it in f"{text} {self.setup.settings}".split())
        return "".join(f"{key}={value}\n" for key, value in settings.items())

    def command(self, node: int) -> list[object]:
        """Prepares the files of a node, and returns the command that runs it."""
        if self.name == FLOOR:
            place = ["--port", self.ports[node], "--cluster", ",".join(map(str, self.ports))]
            return [self.program, "bench", "bare", "--dir", self.root, *place]
        file = self.root / f"{node}.properties"
        file.write_text(self.properties(node), "utf-8")
        if not self.is_kafka:
            return [self.program, "start", file]
        jvm = [
            f"-Dlog4j2.configurationFile={BENCHES}/kafka/log4j2.yaml",
            "-cp",
            f"{self.program}/*",
        ]
        if not (self.root / str(node)).exists():
            # A random id may begin with a dash and be taken for an option.
            tool = ["kafka.tools.StorageTool", "format", "-t", "b3R0bGFDb21wYXJpc29uIQ", "-c"]
            call(JAVA, *jvm, *tool, file)
        return [JAVA, *KAFKA_OPTIONS.split(), usage.KEEP_JIT_THREADS, *jvm, "kafka.Kafka", file]

    def start(self, node: int) -> None:
        """Starts a node, with the data that it had."""
        command = [*(self.setup.wrapper if node == 0 else ()), *self.command(node)]
        with self.log(node).open("ab") as log:
            started = process(*command, cwd=self.root, stdout=log, stderr=log)
            self.processes[node] = self.stack.enter_context(started)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs all nodes. A failure prints the end of their logs, which are about to be deleted."""
        with self.stack:
            try:
                for node in self.nodes:
                    self.start(node)
                self.wait_until_ready()
                yield
            except Exception:
                for node in self.processes:
                    tail = self.log(node).read_text("utf-8", "replace").splitlines()[-10:]
                    print(f"{self.name}, node {node}:", *tail, sep="\n  ", file=sys.stderr)
                raise

    def log(self, node: int) -> Path:
        """The file with the output of a node."""
        return self.root / f"{node}.log"

    def exited(self) -> list[int]:
        """The nodes whose process has ended."""
        return [node for node, it in self.processes.items() if it.poll() is not None]

    def known_brokers(self, node: int) -> int:
        """The number of brokers in a node's response to Metadata v4 for no topics."""
        with ExitStack() as stack:
            link = stack.enter_context(socket.create_connection(("127.0.0.1", self.ports[node]), 5))
            if self.setup.stores:
                trust = ssl.create_default_context(cafile=self.setup.stores / "ca.crt")
                link = stack.enter_context(trust.wrap_socket(link, server_hostname="127.0.0.1"))
            link.sendall(struct.pack(">ihhihi?", 15, 3, 4, 0, 0, 0, False))
            # The count follows the size, the correlation id and the throttle time.
            return int.from_bytes(stack.enter_context(link.makefile("rb")).read(16)[12:], "big")

    def wait_until_ready(self) -> None:
        """Waits until every node lists all brokers."""
        counts = {len(self.nodes)}
        wait(self.name, lambda: self.exited() or {*map(self.known_brokers, self.nodes)} == counts)
        require(not self.exited(), f"{self.name} did not start")
        if self.setup.http:
            wait("the HTTP listener", lambda: self.request("GET /subjects") is not None)

    @property
    def pids(self) -> list[int]:
        """The process ids, by node."""
        return [it.pid for it in self.processes.values()]

    def cpu_seconds(self) -> float:
        """The CPU time of all brokers so far."""
        return usage.cpu_seconds(*self.pids)

    def call(self, words: str, feed: str = "") -> str:
        """Runs a command of Ottla's against the cluster, and returns its output."""
        return call(self.ottla, *words.split(), "--bootstrap-server", self.address, feed=feed)

    def request(self, route: str, body: object = None) -> Any:
        """Sends a request such as `GET /subjects` to node 0."""
        return request(self.http_ports[0], route, body)

    def bench(self, load: str, seconds: float, warmup: float = 0) -> Any:
        """Runs a load of `ottla bench`, which verifies its records. Returns its result."""
        return json.loads(self.call(f"bench {load} --json --seconds {seconds} --warmup {warmup}"))
