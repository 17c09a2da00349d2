"""Scenarios of tiered storage with librdkafka: tiered.py SCENARIO SETUP_JSON.

The caller owns the brokers. It gets requests such as `kill 2` on stdout, and answers on stdin.
"""

import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    Producer,
    ShareConsumer,
    TopicPartition,
)

SETUP = json.loads(sys.argv[2])
BOOTSTRAP: str = SETUP["bootstrap"]
BUCKET = Path(SETUP["bucket"])
LIMIT_SECONDS = 90
RECORD_BYTES = 10_000
# Record n has the timestamp EPOCH_MS + n.
EPOCH_MS = int(time.time() - 3600) * 1000
TIERED = "remote.storage.enable=true,retention.ms=-1,segment.bytes=1048576"


def broker(action: str, node: int) -> str:
    print(action, node, flush=True)
    return str(json.loads(input()))


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.3)


def attempt(words: str, text: str = "", at: str = BOOTSTRAP) -> subprocess.CompletedProcess[str]:
    command = [SETUP["ottla"], *words.split(), "--bootstrap-server", at]
    return subprocess.run(command, input=text, capture_output=True, text=True, check=False)


def ottla(words: str, text: str = "", at: str = BOOTSTRAP) -> str:
    """Runs a command, and repeats it while the metadata may lag."""
    deadline = time.monotonic() + LIMIT_SECONDS
    while (done := attempt(words, text, at)).returncode != 0:
        assert time.monotonic() < deadline, done
        time.sleep(0.3)
    return done.stdout


def create(replicas: str, at: str = BOOTSTRAP) -> None:
    words = f"topics --create --if-not-exists --topic t --replica-assignment {replicas}"
    ottla(f"{words} --config segment.bytes=1048576", at=at)


def configure(settings: str) -> None:
    ottla(f"configs --alter --topic t --add-config {settings}")


def offset(which: str | int) -> int:
    lines: list[str] = []

    def is_answered() -> bool:
        lines.extend(attempt(f"get-offsets --topic t --time {which}").stdout.split())
        return bool(lines)

    wait_for(f"the offset {which}", is_answered)
    return int(lines[0].split(":")[2])


def wait_until_offloaded(end: int) -> None:
    wait_for(f"local start {end}", lambda: offset("earliest-local") >= end)


def wait_for_state(text: str) -> None:
    wait_for(text, lambda: text in attempt("topics --describe --topic t").stdout)


def delete_records(before: int, at: str = BOOTSTRAP) -> None:
    plan = {"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": before}]}
    words = "delete-records --offset-json-file /dev/stdin"
    expected = f"low_watermark: {before}"
    wait_for(expected, lambda: expected in attempt(words, json.dumps(plan), at).stdout)


def new_producer(at: str = BOOTSTRAP, transactional_id: str = "") -> Any:
    settings = {"bootstrap.servers": at, "enable.idempotence": True, "batch.size": 50_000}
    if not transactional_id:
        return Producer({**settings, "log_level": 0})
    producer = Producer({**settings, "transactional.id": transactional_id, "log_level": 0})
    producer.init_transactions(LIMIT_SECONDS)
    producer.begin_transaction()
    return producer


def produce(numbers: range, producer: Any = None) -> None:
    producer = new_producer() if producer is None else producer
    errors = []
    for number in numbers:
        producer.produce(
            "t",
            b"%*d" % (RECORD_BYTES, number),
            partition=0,
            timestamp=EPOCH_MS + number,
            on_delivery=lambda error, _: errors.append(error),
        )
    assert producer.flush(LIMIT_SECONDS) == 0
    assert not any(errors), errors


def new_consumer(start: int = -2, isolation: str = "read_committed") -> Any:
    consumer = Consumer(
        {
            "bootstrap.servers": BOOTSTRAP,
            "group.id": "unused",
            "enable.auto.commit": False,
            "isolation.level": isolation,
            # A failed query for the earliest offset must be repeated, not reported.
            "auto.offset.reset": "earliest" if start < 0 else "error",
            "check.crcs": True,
            "max.partition.fetch.bytes": 300_000,
            "fetch.wait.max.ms": 100,
            "log_level": 0,
        }
    )
    consumer.assign([TopicPartition("t", 0, start)])
    return consumer


def expect(numbers: range | list[int], consumer: Any = None) -> None:
    consumer = new_consumer() if consumer is None else consumer
    for number in numbers:
        message = consumer.poll(LIMIT_SECONDS)
        assert message is not None, f"record {number} does not arrive"
        assert not message.error(), message.error()
        assert int(message.value()) == number, (int(message.value()), number)
    consumer.close()


def expect_error(start: int, code: int) -> None:
    consumer = new_consumer(start)
    error = consumer.poll(LIMIT_SECONDS).error()
    assert error is not None and error.code() == code, error
    consumer.close()


def expect_in_queue(numbers: list[int]) -> None:
    settings = "share.auto.offset.reset=earliest,share.isolation.level=read_committed"
    ottla(f"configs --alter --group queue --add-config {settings}")
    worker = ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": "queue"})
    worker.subscribe(["t"])
    seen: set[int] = set()
    deadline = time.monotonic() + LIMIT_SECONDS
    while len(seen) < len(numbers) and time.monotonic() < deadline:
        seen.update(int(job.value() or b"") for job in worker.poll(0.5))
    worker.close()
    assert sorted(seen) == numbers, sorted(seen)


def segments(node: int) -> list[Path]:
    return sorted(Path(SETUP["dirs"][node - 1], "t-0").glob("*.log"))


def flip(path: Path, position: int) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 1]))


def both_tiers() -> None:
    create("1")
    produce(range(300))
    configure(f"{TIERED},local.retention.bytes=1")
    aborting = new_producer(transactional_id="aborting")
    produce(range(300, 350), aborting)
    produce(range(350, 900))
    # The open transaction holds back its segment, and the reader caches what comes before it.
    wait_until_offloaded(200)
    expect(range(300))
    assert offset("earliest-local") <= 300
    aborting.abort_transaction(LIMIT_SECONDS)
    wait_for("the abort marker", lambda: offset("latest") == 901)
    produce(range(901, 1150))
    wait_until_offloaded(1000)
    committed = [*range(300), *range(350, 900), *range(901, 1150)]
    expect(committed)
    expect(range(900), new_consumer(isolation="read_uncommitted"))
    expect(range(350, 400), new_consumer(320))
    expect_in_queue(committed)
    assert [offset(EPOCH_MS + it) for it in (-5, 7, 777)] == [0, 7, 777]
    assert offset("max-timestamp") == 900, "the marker has the time of the abort"

    delete_records(123)
    broker("kill", 1)
    broker("start", 1)
    assert offset("earliest") == offset(EPOCH_MS) == 123
    expect_error(122, KafkaError._AUTO_OFFSET_RESET)
    expect(committed[123:])

    # The log must exceed the limit by two extents of 4 MiB: the first is deleted whole, and the one
    # that reaches into the local segments is not counted.
    configure(f"retention.bytes={300 * RECORD_BYTES}")
    wait_for("retention by size", lambda: offset("earliest") > 123)
    expect(committed[committed.index(860) :], new_consumer(860))
    configure("local.retention.ms=1")
    wait_until_offloaded(1150)
    assert (offset("latest-tiered"), offset("earliest-pending-upload")) == (1149, 1150)

    refused = attempt("configs --alter --topic t --add-config remote.storage.enable=false")
    assert "remote.log.delete.on.disable" in refused.stdout + refused.stderr, refused
    configure("remote.storage.enable=false,remote.log.delete.on.disable=true")
    assert offset("earliest") == 1150
    configure("remote.storage.enable=true")
    produce(range(1150, 1200))
    wait_until_offloaded(1200)
    expect(range(1150, 1200))
    configure("retention.ms=1000")
    wait_for("retention by age", lambda: offset("earliest") == 1200)


def failing_bucket() -> None:
    create("1")
    configure(f"{TIERED},local.retention.ms=1")
    produce(range(200))
    wait_until_offloaded(200)
    broker("stop", 1)
    packs = BUCKET / "packs"
    hidden = packs.rename(BUCKET / "hidden")
    packs.touch()
    broker("start", 1)
    produce(range(200, 500))
    expect(range(200, 500), new_consumer(200))
    waiting = new_consumer()
    wait_for("a warning", lambda: "cannot read from tiered storage" in broker("log", 1))
    assert waiting.poll(2) is None
    assert (offset("earliest"), offset("earliest-local")) == (0, 200)
    broker("kill", 1)
    packs.unlink()
    hidden.rename(packs)
    broker("start", 1)
    expect(range(500), waiting)
    wait_until_offloaded(500)

    broker("stop", 1)
    first_record = b"%*d" % (RECORD_BYTES, 0)
    for pack in packs.iterdir():
        if (position := pack.read_bytes().find(first_record)) >= 0:
            flip(pack, position)
    broker("start", 1)
    expect_error(0, KafkaError.INVALID_MSG)
    expect(range(200, 500), new_consumer(200))


def new_replica() -> None:
    create("1:2")
    configure(f"{TIERED},local.retention.bytes=1")
    produce(range(100))
    aborting = new_producer(transactional_id="aborting")
    produce(range(100, 300), aborting)
    aborting.abort_transaction(LIMIT_SECONDS)
    wait_for("the abort marker", lambda: offset("latest") == 301)
    produce(range(301, 450))
    wait_until_offloaded(350)
    delete_records(42)
    plan = {"version": 1, "partitions": [{"topic": "t", "partition": 0, "replicas": [3, 2]}]}
    ottla("reassign-partitions --execute --reassignment-json-file /dev/stdin", json.dumps(plan))
    wait_for_state("Replicas: 3,2\t")
    assert int(segments(3)[0].stem) >= 350
    assert "are alike" in ottla("replica-verification --once --topic t")
    broker("kill", 2)
    wait_for_state("Leader: 3")
    assert offset("earliest") == 42
    # Two of the three producers have only tiered records.
    producers = ottla("transactions describe-producers --topic t --partition 0")
    assert len(producers.strip().splitlines()[1:]) == 3, producers
    produce(range(450, 750))
    wait_until_offloaded(650)
    expect([*range(42, 100), *range(301, 750)])
    broker("start", 2)
    wait_for("the follower's deletion", lambda: all(int(it.stem) >= 650 for it in segments(2)))


def mirrored() -> None:
    source = broker("source", 1)
    create("1", at=source)
    produce(range(100), new_producer(source))
    aborting = new_producer(source, "aborting")
    produce(range(100, 200), aborting)
    aborting.abort_transaction(LIMIT_SECONDS)
    delete_records(10, at=source)
    ottla(f"mirror create old --from {source}")
    configure(f"{TIERED},local.retention.ms=1")
    wait_until_offloaded(201)
    broker("kill", 1)
    broker("start", 1)
    produce(range(201, 400), new_producer(source))
    wait_until_offloaded(400)
    expect([*range(10, 100), *range(201, 400)])
    delete_records(50, at=source)
    wait_for("the source's start offset", lambda: offset("earliest") == 50)
    ottla("mirror verify old")
    ottla("mirror promote old")
    produce(range(400, 450))
    wait_until_offloaded(450)
    expect([*range(50, 100), *range(201, 450)])


def damaged_replica() -> None:
    create("1:2")
    produce(range(450))
    wait_for("both replicas", lambda: min(len(segments(1)), len(segments(2))) >= 5)
    flip(segments(1)[0], 5000)
    flip(segments(2)[1], 5000)
    configure(TIERED)
    wait_for("the upload", lambda: offset("earliest-pending-upload") >= 350)
    # Now no replica can repair the other, but the bucket has the records.
    flip(segments(1)[2], 5000)
    flip(segments(2)[2], 5000)
    attempt("scrub")
    expect(range(450))
    wait_until_offloaded(1)
    configure("local.retention.ms=1")
    wait_until_offloaded(450)
    expect(range(450))


def unclean_election() -> None:
    create("1:2")
    configure(f"{TIERED},local.retention.bytes=1,min.insync.replicas=1")
    produce(range(10))
    broker("stop", 2)
    produce(range(10, 350))
    wait_until_offloaded(int(segments(1)[-1].stem))
    end = offset("earliest-pending-upload")
    configure("unclean.leader.election.enable=true")
    broker("kill", 1)
    broker("start", 2)
    wait_for_state("Leader: 2")
    produce(range(1000, 1300))
    wait_until_offloaded(end + 200)
    expect([*range(end), *range(1000, 1300)])


SCENARIOS = [both_tiers, failing_bucket, new_replica, mirrored, damaged_replica, unclean_election]

if __name__ == "__main__":
    {it.__name__: it for it in SCENARIOS}[sys.argv[1]]()
