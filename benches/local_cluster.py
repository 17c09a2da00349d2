"""Starts brokers on loopback for the benchmarks in this directory."""

from __future__ import annotations

import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

KAFKA_OPTIONS = "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20"


@dataclass
class Node:
    """What the command of one broker is built from."""

    id: int
    root: Path
    properties: Path
    # The client ports of all brokers, by id.
    ports: list[int]


def free_ports(count: int) -> list[int]:
    """Ports that were free a moment ago."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [it.getsockname()[1] for it in sockets]


def broker_command(program: Path, file: Path) -> list[str]:
    """The command that starts a broker. `program` is Ottla, or a directory with Kafka's jars."""
    if not program.is_dir():
        return [str(program), "start", str(file)]
    logging = f"-Dlog4j2.configurationFile={Path(__file__).parent / 'kafka/log4j2.yaml'}"
    java = ["java", *KAFKA_OPTIONS.split(), logging, "-cp", f"{program}/*"]
    tool = ["kafka.tools.StorageTool", "format", "-t", "b3R0bGFBcHBMb2FkcyEhIQ", "-c", str(file)]
    subprocess.run([*java, *tool], stdout=subprocess.DEVNULL, check=True)
    return [*java, "kafka.Kafka", str(file)]


@contextmanager
def running(
    count: int, settings: str, command: Callable[[Node], list[str]]
) -> Iterator[tuple[Node, list[int]]]:
    """Runs voting brokers in a temporary directory. Yields the first one, and all process ids."""
    ports = free_ports(2 * count)
    voters = ",".join(f"{index}@127.0.0.1:{ports[count + index]}" for index in range(count))
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-bench-")))
        nodes = [Node(it, root, root / f"{it}.properties", ports[:count]) for it in range(count)]
        pids = []
        for node in nodes:
            node.properties.write_text(
                f"process.roles=broker,controller\nnode.id={node.id}\nlog.dirs={root}/{node.id}\n"
                f"controller.quorum.voters={voters}\ncontroller.listener.names=CONTROLLER\n"
                f"listeners=PLAINTEXT://127.0.0.1:{ports[node.id]},"
                f"CONTROLLER://127.0.0.1:{ports[count + node.id]}\n"
                f"group.initial.rebalance.delay.ms=0\n{settings}",
                "utf-8",
            )
            log = stack.enter_context((root / f"{node.id}.log").open("wb"))
            process = subprocess.Popen(command(node), stdout=log, stderr=log)
            stack.callback(process.wait)
            stack.callback(process.kill)
            pids.append(process.pid)
        yield nodes[0], pids
