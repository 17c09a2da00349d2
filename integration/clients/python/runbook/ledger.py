"""What the clients did and the commands announced, kept outside the cluster."""

import json
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

# A producer has `sent` a record and got it `acknowledged`. A consumer has `processed` it, and
# then had its commit or acceptance `confirmed`.
Kind = Literal["sent", "acknowledged", "processed", "confirmed"]


@dataclass(frozen=True)
class Event:
    kind: Kind
    topic: str
    # The record's key, which is unique.
    key: str
    partition: int
    offset: int
    time: float


@dataclass(frozen=True)
class Rollback:
    """What happened between two times may be undone: in one topic, or with `None` in all."""

    topic: str | None
    since: float
    until: float


@dataclass(frozen=True)
class Gap:
    """The records at these offsets may be missing."""

    topic: str
    partition: int
    offsets: range


@dataclass(frozen=True)
class Failover:
    """What a failover has printed, by topic and partition. It concerns only recent events."""

    since: float
    until: float
    end_offsets: dict[tuple[str, int], int]
    positions: dict[tuple[str, int], int]

    def loses(self, event: Event) -> bool:
        # A schema's event has its id instead of an offset.
        end = 0 if event.topic == "_schemas" else self.end_offsets[event.topic, event.partition]
        return self.since <= event.time <= self.until and event.offset >= end

    def repeats(self, event: Event) -> bool:
        position = self.positions.get((event.topic, event.partition), 0)
        return self.since <= event.time <= self.until and event.offset >= position


@dataclass(frozen=True)
class Rewind:
    """What was finished before this time is processed again, from this offset on."""

    topic: str
    partition: int
    offset: int
    time: float

    def repeats(self, event: Event) -> bool:
        is_here = (event.topic, event.partition) == (self.topic, self.partition)
        return is_here and event.offset >= self.offset and event.time <= self.time


class Ledger:
    """All processes append their events to one file. Only the test itself reads it."""

    def __init__(self, path: Path) -> None:
        self.writer = path.open("ab", buffering=0)
        self.reader = path.open("rb")
        self.partial_line = b""
        self.parsed: list[Event] = []
        self.rollbacks: list[Rollback] = []
        self.gaps: list[Gap] = []
        self.failovers: list[Failover] = []
        self.rewinds: list[Rewind] = []

    def note(self, kind: Kind, topic: str, key: str, partition: int = 0, offset: int = -1) -> None:
        event = Event(kind, topic, key, partition, offset, time.time())
        self.writer.write(json.dumps(asdict(event)).encode() + b"\n")

    def events(self, topic: str, *kinds: Kind) -> list[Event]:
        *lines, self.partial_line = (self.partial_line + self.reader.read()).split(b"\n")
        self.parsed.extend(Event(**json.loads(line)) for line in lines)
        return [it for it in self.parsed if it.topic == topic and it.kind in kinds]

    def keys(self, topic: str, kind: Kind, since: float = 0) -> set[str]:
        return {it.key for it in self.events(topic, kind) if it.time >= since}

    def is_rolled_back(self, event: Event) -> bool:
        return any(
            it.topic in (None, event.topic) and it.since <= event.time <= it.until
            for it in self.rollbacks
        )

    def may_be_repeated(self, event: Event) -> bool:
        return any(it.repeats(event) for it in self.failovers + self.rewinds)

    def is_in_gap(self, event: Event) -> bool:
        return any(
            (it.topic, it.partition) == (event.topic, event.partition)
            and event.offset in it.offsets
            for it in self.gaps
        )
