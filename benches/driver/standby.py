"""The traffic of an idle or returning mirror, and the age of offsets from a distant source."""

import json
import queue
import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

from .cluster import Cluster, Setup, free_port
from .run import Figures, Run
from .tools import require, wait


class Link:
    """Relays connections to a port on loopback, and counts and delays the responses."""

    def __init__(self, server: socket.socket, target: int) -> None:
        self.target = target
        self.address = f"127.0.0.1:{server.getsockname()[1]}"
        self.delay = 0.0
        self.downloaded = 0
        threading.Thread(target=self.accept, args=[server], daemon=True).start()

    def accept(self, server: socket.socket) -> None:
        """Serves until the listener is closed."""
        with suppress(OSError):
            while True:
                near = server.accept()[0]
                far = socket.create_connection(("127.0.0.1", self.target))
                for arguments in ((near, far, False), (far, near, True)):
                    threading.Thread(
                        target=self.relay, args=arguments, daemon=True
                    ).start()

    def relay(
        self, reader: socket.socket, writer: socket.socket, is_response: bool
    ) -> None:
        """Copies one direction of a connection."""
        due: queue.Queue[tuple[float, bytes] | None] = queue.Queue()

        def deliver() -> None:
            with suppress(OSError), writer:
                writer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while item := due.get():
                    time.sleep(max(0, item[0] - time.monotonic()))
                    writer.sendall(item[1])

        threading.Thread(target=deliver, daemon=True).start()
        with suppress(OSError):
            while data := reader.recv(1 << 16):
                self.downloaded += len(data) * is_response
                due.put((time.monotonic() + self.delay * is_response, data))
        due.put(None)


def string(text: str) -> bytes:
    """A string of Kafka's protocol."""
    return struct.pack(">h", len(text)) + text.encode()


def commit(source: Cluster, groups: int, topics: int, offset: int) -> None:
    """Commits `offset` for each group in one of the topics, with OffsetCommit v2."""
    address = ("127.0.0.1", source.ports[0])
    with (
        socket.create_connection(address, 60) as link,
        link.makefile("rb") as responses,
    ):
        for group in range(groups):
            request = struct.pack(">hhih", 8, 2, group, 0) + string(f"group-{group}")
            request += struct.pack(">ihqi", -1, 0, -1, 1) + string(
                f"topic-{group % topics}"
            )
            request += struct.pack(">iiqh", 1, 0, offset, 0)
            link.sendall(struct.pack(">i", len(request)) + request)
            response = responses.read(int.from_bytes(responses.read(4), "big"))
            require(response.endswith(b"\0\0"), "a commit has failed")


def age(target: Cluster) -> float:
    """The age of the copied offsets in seconds; infinite if there are none."""
    found = json.loads(target.call("mirror status old --output json"))[
        "group_offsets_age_seconds"
    ]
    return float("inf" if found is None else found)


@contextmanager
def linked(run: Run) -> Iterator[tuple[Cluster, Cluster, Link]]:
    """A source, a target, and the link over which the target reaches the source."""
    inner = free_port()
    outer = free_port()
    source = Cluster(
        "ottla", run.ottla, run.ottla, run.scratch / f"source-{inner}", Setup()
    )
    source.root.mkdir()
    own = f"PLAINTEXT://{source.address}"
    controller = f"CONTROLLER://127.0.0.1:{source.controller_ports[0]}"
    source.setup.settings = f"""listeners={own},{controller},FAR://127.0.0.1:{inner}
        advertised.listeners={own},FAR://127.0.0.1:{outer} offsets.topic.num.partitions=1
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FAR:PLAINTEXT"""
    server = socket.create_server(("127.0.0.1", outer))
    with server, source.running(), run.cluster(Setup()) as target:
        yield source, target, Link(server, inner)


@contextmanager
def mirrored(
    run: Run, topics: int, groups: int, delay: float
) -> Iterator[tuple[Cluster, Cluster, Link]]:
    """A source, a target that has copied its offsets, and the link between them."""
    with linked(run) as (source, target, link):
        link.delay = delay
        for topic in range(topics):
            source.call(f"produce topic-{topic}", "record\n" * 100)
        source.call("consume topic-0 --group group-0 --max-messages 1")
        commit(source, groups, topics, 1)
        target.call(f"mirror create old --from {link.address}")
        wait("the offsets", lambda: age(target) < float("inf"), pause=1)
        yield source, target, link


def idle(run: Run, _: str) -> Figures:
    """Counts the bytes from the source over two rounds of reading all settings."""
    seconds = 80
    with mirrored(run, 200, 200, 0) as (_source, _target, link):
        time.sleep(5)
        before = link.downloaded
        time.sleep(seconds)
        return {"download_kb_per_s": (link.downloaded - before) / seconds / 1e3}


def distant(run: Run, groups: int, _: str) -> Figures:
    """Samples the age of the offsets, while every group commits about every five seconds."""
    ages = []
    with mirrored(run, 1, groups, 0.15) as (source, target, _link):
        for offset in range(2, 8):
            committer = threading.Thread(
                target=commit, args=[source, groups, 1, offset]
            )
            committer.start()
            until = time.monotonic() + 5
            while time.monotonic() < until or committer.is_alive():
                ages.append(age(target))
                time.sleep(0.5)
        target.call("mirror promote old")
        described = target.call(
            f"consumer-groups --describe --group group-{groups - 1}"
        )
        require(
            "topic-0 0 7 " in " ".join(described.split()), "the last commit is missing"
        )
    return {"max_age_seconds": max(ages)}


def way_back(run: Run, megabytes: int, _: str) -> Figures:
    """Counts all bytes that a former source downloads until it is promoted again."""

    def write(cluster: Cluster, kilobytes: int) -> None:
        cluster.call(
            f"producer-perf-test --topic load --num-records {kilobytes} --record-size 1000 "
            "--throughput -1 --command-property batch.size=1000000 --command-property linger.ms=50"
        )

    with linked(run) as (other, home, link):
        home.call("topics create load --partitions 8")
        write(home, megabytes * 1000)
        other.call(f"mirror create home --from {home.address}")
        other.call("mirror promote home")
        write(home, 100)
        write(other, megabytes * 10)
        home.call(f"mirror create other --from {link.address} --adopt --yes")
        home.call("mirror promote other")
        percent = link.downloaded / megabytes / 1e4
        home.call(f"mirror verify other --from {other.address}")
        return {"transferred_percent": percent}


def standby(run: Run, groups: int = 3000, megabytes: int = 100) -> None:
    """Idle traffic, the age of the offsets of --groups at 150 ms, and a return of --megabytes."""
    run.turns(
        "idle, 200 topics and 200 groups", ["ottla"], partial(idle, run), rounds=1
    )
    run.turns(
        f"distant, {groups} groups", ["ottla"], partial(distant, run, groups), rounds=1
    )
    run.turns(
        "return, 1 % new data", ["ottla"], partial(way_back, run, megabytes), rounds=1
    )
