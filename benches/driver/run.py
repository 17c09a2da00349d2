"""One run of a benchmark: its brokers, its turns and its result file."""

import argparse
import itertools
import json
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TextIO, TypeVar

from . import tools, usage
from .cluster import FLOOR, KAFKA, Cluster, Setup
from .tools import Failure, require

Figures = dict[str, float]


class Attempt(NamedTuple):
    """One measurement, and whether its CPU steal exceeded --max-steal."""

    has_steal: bool
    figures: Figures


class Named(Protocol):
    """Something that takes turns, usually a cluster."""

    @property
    def name(self) -> str: ...


Side = TypeVar("Side", bound="Named | str")


def number(value: float) -> str:
    """At least four digits, without an exponent for large values."""
    return f"{value:.0f}" if abs(value) >= 1000 else f"{value:.4g}"


class Run:
    """What every benchmark is given."""

    def __init__(self, given: argparse.Namespace, file: TextIO, scratch: Path) -> None:
        self.given, self.file, self.scratch = given, file, scratch
        self.ottla: Path = given.ottla[0]
        self.seconds: float = given.seconds
        # The measurements that had CPU steal in every attempt.
        self.disturbed: list[str] = []
        # A file that also gets each line of figures, as JSON.
        self.raw: TextIO | None = None

    def say(self, line: str) -> None:
        """Adds a line to the result file, and prints it."""
        line = line.replace(f"{tools.ROOT}/", "").replace(f"{self.scratch}/", "")
        print(line, file=self.file, flush=True)
        print(line, flush=True)

    def show(self, kind: str, name: str, row: str, figures: Figures) -> None:
        """Adds a line of figures."""
        values = " ".join(f"{key}={number(value)}" for key, value in figures.items())
        self.say(f"{kind:7} {name:10} {row}: {values}")
        if self.raw:
            line = {"kind": kind, "broker": name, "row": row, **figures}
            print(json.dumps(line), file=self.raw, flush=True)

    def relay(self, *command: object, **options: Any) -> None:
        """Runs a program that prints results, and adds them."""
        with tools.process(*command, stdout=subprocess.PIPE, **options) as child:
            try:
                for line in child.stdout or []:
                    self.say(line.rstrip())
            except (KeyboardInterrupt, SystemExit):
                # SIGKILL would leave the program's own brokers running.
                child.send_signal(signal.SIGINT)
                child.communicate()
                raise
            require(child.wait() == 0, f"{command[0]} failed")

    def wants(self, row: str) -> bool:
        """Whether --only selects a row."""
        return re.search(self.given.only, row) is not None

    @cached_property
    def kafka(self) -> Path | None:
        """The directory of Kafka's jars, unless the run is without Kafka."""
        if self.given.without_kafka:
            return None
        try:
            java = tools.call(tools.JAVA, "--version").splitlines()[0]
            jars = self.given.kafka or tools.jars("kafka", f"kafka-{tools.KAFKA_VERSION}")
        except Failure as error:
            require(self.given.kafka_optional, f"{error}; give --without-kafka to go on without it")
            print(f"compare: {error}; going on without Kafka", file=sys.stderr)
            return None
        self.say(f"# kafka: {' '.join(it.stem for it in jars.glob('kafka_2*.jar'))} on {java}")
        return Path(jars)

    def program(self, file: str, cargo_arguments: str) -> Path:
        """Another Rust program. If Ottla was not built here, it must be built already."""
        if self.given.builds:
            return tools.cargo(file, cargo_arguments)
        for path in (self.ottla.parent / file, tools.TARGET / "release" / file):
            if path.exists():
                return path
        raise Failure(f"no {file}: cargo build --release {cargo_arguments}")

    @contextmanager
    def started(
        self, programs: dict[str, Path], setup: Setup, disk: Path | None = None
    ) -> Iterator[list[Cluster]]:
        """Runs a cluster of each program, with its files on `disk` if that is given."""
        with ExitStack() as stack:
            clusters = []
            for name, program in programs.items():
                directory = tempfile.TemporaryDirectory(dir=disk or self.scratch)
                root = Path(stack.enter_context(directory))
                clusters.append(Cluster(name, program, self.ottla, root, setup))
                stack.enter_context(clusters[-1].running())
            yield clusters

    def builds(self) -> dict[str, Path]:
        """Each build of Ottla, by name."""
        builds = enumerate(self.given.ottla, 1)
        return {"ottla" if at == 1 else f"ottla-{at}": it for at, it in builds}

    def programs(self) -> dict[str, Path]:
        """Each build and Kafka, by name."""
        return self.builds() | ({KAFKA: self.kafka} if self.kafka else {})

    def clusters(self, setup: Setup, floor: bool = False) -> AbstractContextManager[list[Cluster]]:
        """Runs a cluster of each build, of Kafka, and on request of the bare server."""
        return self.started(self.programs() | ({FLOOR: self.ottla} if floor else {}), setup)

    @contextmanager
    def cluster(self, setup: Setup) -> Iterator[Cluster]:
        """Runs Ottla alone."""
        with self.started({"ottla": self.ottla}, setup) as (cluster,):
            yield cluster

    def warmup(self, cluster: Cluster, usual: float) -> float:
        """The seconds of unmeasured load. Only Kafka has a JIT compiler to wait for."""
        seconds = usual if self.given.warmup is None else float(self.given.warmup)
        return max(seconds if cluster.is_kafka else min(seconds, 2), 0.1)

    def lasting(self, seconds: float | None = None) -> Iterator[int]:
        """Counts from 1, at least once, for the length of a run or the given time."""
        deadline = time.monotonic() + (seconds or self.seconds)
        return itertools.takewhile(
            lambda n: n == 1 or time.monotonic() < deadline, itertools.count(1)
        )

    def attempts(self, name: str, row: str, measure: Callable[[], Figures]) -> list[Attempt]:
        """Repeats a measurement while it has CPU steal."""
        attempts = []
        for _ in range(self.given.attempts):
            stolen, began = usage.stolen_seconds(), time.monotonic()
            figures = measure()
            # Steal is counted in ticks, of which one or two would condemn a very short run.
            steal = 100 * (usage.stolen_seconds() - stolen) / max(time.monotonic() - began, 1)
            # A load that reports its own leaves out the time before its measurement.
            steal = figures.get("steal_pct", steal)
            has_steal = steal > self.given.max_steal
            self.show("stolen" if has_steal else "run", name, row, figures | {"steal_pct": steal})
            attempts.append(Attempt(has_steal, figures))
            if not has_steal:
                break
        return attempts

    def turns(
        self, row: str, sides: Iterable[Side], measure: Callable[[Side], Figures], rounds: int = 0
    ) -> dict[str, Figures]:
        """Like `counted_turns`, but returns the medians."""
        runs = self.counted_turns(row, sides, measure, rounds)
        return {name: median(own) for name, own in runs.items()}

    def counted_turns(
        self, row: str, sides: Iterable[Side], measure: Callable[[Side], Figures], rounds: int = 0
    ) -> dict[str, list[Figures]]:
        """Measures the sides in rotating order, adds their medians, and returns the runs."""
        if not self.wants(row):
            return {}
        order = [(it if isinstance(it, str) else it.name, it) for it in sides]
        runs: dict[str, list[Attempt]] = {name: [] for name, _ in order}
        for _ in range(rounds or self.given.rounds):
            for name, side in order:
                runs[name] += self.attempts(name, row, partial(measure, side))
            order.append(order.pop(0))
        self.disturbed += [f"{name} {row}" for name, own in runs.items() if is_disturbed(own)]
        medians = {name: median(counted(runs, name)) for name in runs}
        base, ours = next(iter(medians.items()))
        for name, figures in medians.items():
            self.show("median", name, row, figures)
            ratios = {key: value / ours[key] for key, value in figures.items() if ours.get(key)}
            if name != base and ratios:
                self.show("ratio", name, f"{row}, over {base}", ratios)
        return {name: counted(runs, name) for name in runs}


def is_disturbed(attempts: list[Attempt]) -> bool:
    """Whether every attempt had CPU steal."""
    return all(it.has_steal for it in attempts)


def counted(runs: dict[str, list[Attempt]], name: str) -> list[Figures]:
    """The runs of one side that count.

    Runs with CPU steal are left out only if every compared side has a run without, so that one
    side's quiet runs are never singled out against another's disturbed ones.
    """
    compared = [own for side, own in runs.items() if side == name or side != FLOOR]
    keeps_all = any(map(is_disturbed, compared))
    return [it.figures for it in runs[name] if keeps_all or not it.has_steal]


def median(runs: list[Figures]) -> Figures:
    """The median of each figure."""
    return {key: statistics.median(it[key] for it in runs if key in it) for key in runs[0]}
