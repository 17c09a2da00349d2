"""How fast a distant follower copies a backlog, from the leader's disk and from its page cache."""

import os
import queue
import socket
import threading
import time
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from confluent_kafka import Producer, admin

from .balancer import TOPIC, p99_during
from .cluster import Cluster, Setup
from .run import Figures, Run
from .tools import require, wait

LEADER, FOLLOWER = 0, 2
RECORD_BYTES = 50_000


def forward(source: socket.socket, target: socket.socket, delay: float) -> None:
    """Copies one direction of a connection, with each chunk `delay` seconds late."""
    chunks: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            while chunk := source.recv(1 << 20):
                chunks.put((time.monotonic() + delay, chunk))
        chunks.put((0, b""))

    threading.Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        while (item := chunks.get())[1]:
            due, chunk = item
            time.sleep(max(due - time.monotonic(), 0))
            target.sendall(chunk)
        target.shutdown(socket.SHUT_WR)


def start_relay(stack: ExitStack, round_trip: float, port: int) -> int:
    """Returns a port that leads to `port` with this round trip, until `stack` is closed."""
    server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))

    def serve(near: socket.socket) -> None:
        with near, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
            threading.Thread(target=forward, args=(near, far, round_trip / 2), daemon=True).start()
            forward(far, near, round_trip / 2)

    def accept() -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(server.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return int(server.getsockname()[1])


def evict(log: Path) -> None:
    """Takes the segments of a log out of the page cache."""
    for path in log.glob("*.log"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def copy_backlog(cluster: Cluster, fill: float, *, is_cold: bool) -> Figures:
    """Writes a backlog while the follower is down, and times its return."""
    assignment = f"--replica-assignment {LEADER}:{FOLLOWER} --config min.insync.replicas=1"
    cluster.call(f"topics --create --topic {TOPIC} {assignment}")
    cluster.processes[FOLLOWER].terminate()
    cluster.processes[FOLLOWER].wait()
    producer = Producer({**cluster.client, "acks": 1})
    for _ in range(round(fill / RECORD_BYTES)):
        producer.produce(TOPIC, bytes(RECORD_BYTES))
        while len(producer) > 200:
            producer.poll(0.01)
    require(producer.flush(60) == 0, "the backlog was not written")
    os.sync()
    if is_cold:
        evict(cluster.root / str(LEADER) / f"{TOPIC}-0")
    client = admin.AdminClient(cluster.client)

    def has_joined() -> bool:
        return FOLLOWER in client.list_topics(TOPIC, 30).topics[TOPIC].partitions[0].isrs

    began = time.monotonic()
    cluster.start(FOLLOWER)
    joining = partial(wait, "the follower", has_joined, limit=600, pause=0.05)
    p99 = p99_during(producer, joining, partitions=1)
    return {"mb_s": fill / (time.monotonic() - began) / 1e6, "produce_p99_ms": p99}


def catch_up(run: Run, fill: float = 3e8, round_trip_ms: float = 200.0) -> None:
    """A follower returns to a backlog of --fill bytes, while its partition gets 1,000 records/s.

    The rate counts from the follower's start until it is in the ISR. The producer has acks=1 and
    no delay; a relay delays only the traffic between brokers.
    """

    def measure(side: str) -> Figures:
        with ExitStack() as stack:
            setup = Setup(nodes=3, relay=partial(start_relay, stack, round_trip_ms / 1_000))
            cluster = stack.enter_context(run.cluster(setup))
            return copy_backlog(cluster, fill, is_cold=side == "cold")

    run.turns("a follower catches up", ["cached", "cold"], measure)
