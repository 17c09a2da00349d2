"""How consumers of different libraries share one fetch quota."""

import queue
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from .cluster import Cluster, Setup, free_port
from .run import Figures, Run
from .tools import BENCHES, JAVA, librdkafka, process, require

TOPIC = "backlog"
RECORD_BYTES = 1_000
# Longer than the 11 seconds over which Kafka averages.
WARM_UP_SECONDS = 15
LIBRDKAFKA_CONSUMER = """
import sys
from confluent_kafka import Consumer, TopicPartition
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "g", "log_level": 0})
consumer.assign([TopicPartition(sys.argv[2], 0, 0)])
while True:
    for record in consumer.consume(1000, 0.05):
        print(record.value().decode(), flush=True)
"""


def in_background(work: Callable[[], object]) -> None:
    """Runs `work` on a thread until one of its sockets or pipes is closed."""

    def run() -> None:
        with suppress(OSError, ValueError):
            work()

    threading.Thread(target=run, daemon=True).start()


def forward(source: socket.socket, target: socket.socket, delay: float) -> None:
    """Copies one direction of a connection, `delay` seconds late."""
    chunks: queue.Queue[tuple[float, bytes]] = queue.Queue(1_024)

    def receive() -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                chunks.put((time.monotonic() + delay, data))
        chunks.put((0, b""))

    def send() -> None:
        for due, data in iter(chunks.get, (0, b"")):
            time.sleep(max(due - time.monotonic(), 0))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)

    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    in_background(receive)
    in_background(send)


@contextmanager
def relay(port: int, cluster: Cluster, round_trip_ms: int) -> Iterator[None]:
    """Forwards a port to a broker, and adds a round trip."""
    with ExitStack() as sockets:
        listener = sockets.enter_context(socket.create_server(("127.0.0.1", port)))

        def accept() -> None:
            while True:
                client = sockets.enter_context(listener.accept()[0])
                broker = socket.create_connection(("127.0.0.1", cluster.ports[0]))
                forward(client, sockets.enter_context(broker), round_trip_ms / 2_000)
                forward(broker, client, round_trip_ms / 2_000)

        in_background(accept)
        yield


def consumers(run: Run, address: str) -> dict[str, list[object]]:
    """For each library, a command that prints the topic's records with default settings."""
    options = f"--bootstrap-server {address} --topic {TOPIC} --partition 0 --offset 0".split()
    java = [JAVA, f"-Dlog4j2.configurationFile={BENCHES}/kafka/log4j2.yaml", "-cp"]
    tool = "org.apache.kafka.tools.consumer.ConsoleConsumer"
    return {
        "librdkafka": [librdkafka(), "-c", LIBRDKAFKA_CONSUMER, address, TOPIC],
        "java": [*java, f"{run.kafka}/*", tool, *options],
        "rust": [run.ottla, "console-consumer", *options],
    }


def read_rates(run: Run, address: str) -> Figures:
    """The bytes of record values per second that each consumer gets."""
    commands = consumers(run, address)
    totals = dict.fromkeys(commands, 0)

    def count(name: str, child: subprocess.Popen[str]) -> None:
        for _ in child.stdout or []:
            totals[name] += RECORD_BYTES

    with ExitStack() as stack:
        children = []
        for name, command in commands.items():
            children += [stack.enter_context(process(*command, stdout=subprocess.PIPE))]
            in_background(partial(count, name, children[-1]))
        time.sleep(WARM_UP_SECONDS)
        before = dict(totals)
        time.sleep(run.seconds)
        require(all(it.poll() is None for it in children), "a consumer has ended")
        return {name: (totals[name] - before[name]) / run.seconds for name in totals}


def shared_quota(run: Run, rate: int = 500_000, batch_bytes: int = 16_384) -> None:
    """librdkafka, Java and Ottla's client read a backlog as one user, at several round trips."""
    require(run.kafka, "the Java consumer needs Kafka's jars")
    programs = {"ottla": run.ottla, "kafka": run.kafka or run.ottla}
    # One consumer may get everything, and Kafka's burst on top.
    records = round(2 * rate * (run.seconds + WARM_UP_SECONDS) / RECORD_BYTES)
    fill = f"--num-records {records} --record-size {RECORD_BYTES} --throughput -1"
    fill += f" --producer-props batch.size={batch_bytes} linger.ms=100"

    def measure(round_trip_ms: int, name: str) -> Figures:
        port = free_port()
        setup = Setup(settings=f"advertised.listeners=PLAINTEXT://127.0.0.1:{port}")
        with (
            run.started({name: programs[name]}, setup) as (cluster,),
            relay(port, cluster, round_trip_ms),
        ):
            cluster.call(f"topics --create --topic {TOPIC} --partitions 1")
            cluster.call(f"producer-perf-test --topic {TOPIC} {fill}")
            cluster.call(f"configs --alter --user ANONYMOUS --add-config consumer_byte_rate={rate}")
            rates = read_rates(run, f"127.0.0.1:{port}")
        shares = {f"{key}_pct": 100 * it * len(rates) / rate for key, it in rates.items()}
        return shares | {"total_pct": 100 * sum(rates.values()) / rate}

    for round_trip_ms in (0, 5, 20):
        row = f"round trip {round_trip_ms} ms, percent of an equal share and of the quota"
        run.turns(row, programs, partial(measure, round_trip_ms))
