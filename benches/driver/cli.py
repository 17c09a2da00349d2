"""Usage: benches/compare [NAME] [OPTIONS]

Measures Ottla, beside Apache Kafka where that applies, and writes benches/results/NAME.txt.

Without a name, runs `matrix`. `all` runs the published benchmarks on one binary, and skips those
whose file is already complete for the same binary, machine and options. A lost record fails a
benchmark. A run with CPU steal is repeated and left out. If a broker has no other run, all runs of
that row count, the file says so, and the exit status is 3. Brokers run with
ottla.fsync.enable=false, to promise what Kafka does, except in `durable`, `failover` and `soak`.

Builds Ottla unless given a binary, and downloads other programs into target/. Kafka needs a JDK of
17 or later and Maven. Data goes to TMPDIR, up to 30 GB, and is removed at the end.
Environment: OTTLA_BIN, KAFKA_LIBS, KAFKA_VERSION, KAFKA_HEAP_OPTS, JAVA_HOME.
"""

import argparse
import importlib
import inspect
import os
import resource
import shlex
import signal
import sys
import tempfile
import textwrap
import time
import traceback
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

from . import tools, usage
from .run import Run

# The module of each benchmark. Its function has the same name; the function's docstring is the
# help, and its keyword parameters are the options.
MODULES = {
    "matrix": "matrix",
    "applications": "applications",
    "durable": "durable",
    **dict.fromkeys(["replicated", "slow-fsync"], "produce"),
    **dict.fromkeys(["transactions", "cleaning", "tls", "groups"], "workloads"),
    **dict.fromkeys(["counts", "acls"], "callgrind"),
    **dict.fromkeys(["backup", "restore", "recover"], "bucket"),
    "librdkafka-transactions": "transactions",
    "quotas": "quotas",
    "shared-quota": "sharing",
    "balancer": "balancer",
    "catch-up": "catch_up",
    "many-partitions": "partitions",
    "crash": "crash",
    "client-cpu": "client_cpu",
    "load-csv": "tables",
    "period": "periods",
    "mirror": "mirror",
    "standby": "standby",
    "streams": "streams",
    "postgres": "postgres",
    **dict.fromkeys(["schemas", "topic-list"], "web"),
    **dict.fromkeys(["ephemeral", "zookeeper", "scrub"], "upkeep"),
    **dict.fromkeys(["paths", "cold", "failover", "http", "handles", "growth", "sim"], "programs"),
    "soak": "soak",
}
NEED_LIBRDKAFKA = {
    "applications", "balancer", "callgrind", "catch_up", "durable", "periods", "quotas", "soak",
    "transactions",
}
MATRIX_ROWS = "startup|rss|x150-p16-acks1|x16-p16-acks1|x1000-p16|64conn|tail|p1-1conn|topics|conns"
# What `all` runs: the file's name, the arguments, and the minutes that it takes on two cores.
PUBLISHED = [
    ("applications", "applications --floor --warmup 150 --only k-", 10),
    ("applications-3", "applications --floor --warmup 150 --nodes 3 --only lz4|1k|5k", 9),
    ("matrix", f"matrix --readme --warmup 150 --attempts 1 --quiet 1 --only {MATRIX_ROWS}", 23),
    ("slow-fsync", "slow-fsync", 1),
    ("librdkafka-transactions", "librdkafka-transactions --warmup 90", 5),
    ("groups", "groups --warmup 60 --delayed 0 --only queue|share", 4),
    ("tls", "tls --warmup 60", 5),
    ("failover", "failover", 4),
    ("replicated", "replicated --without-kafka", 1),
    ("many-partitions", "many-partitions --without-kafka", 2),
    ("catch-up", "catch-up", 2),
    ("cold", "cold --fill 2e9", 2),
    ("backup", "backup --only load", 1),
    ("restore", "restore", 2),
    ("recover", "recover", 1),
    ("mirror", "mirror --only copy", 2),
    ("standby", "standby", 3),
    ("postgres", "postgres --only source|sink", 2),
    ("paths", "paths", 6),
    ("http", "http", 1),
    ("load-csv", "load-csv --rounds 1", 2),
    ("period", "period --rounds 1", 1),
    ("acls", "acls", 2),
    ("quotas", "quotas --rounds 1 --seconds 15", 3),
    ("shared-quota", "shared-quota --rounds 1 --seconds 60", 9),
    ("balancer", "balancer", 3),
    ("sim", "sim", 1),
]
# Removed from the environment, where a broker would take it for an unknown setting.
OTTLA_BIN = os.environ.pop("OTTLA_BIN", "")
COMPLETE = "# complete"
DISTURBED = 3


def positive(text: str) -> float:
    """Parses a number above zero."""
    if not float(text) > 0:
        raise ValueError(text)
    return float(text)


def count(text: str) -> int:
    """Parses an integer above zero."""
    return int(positive(str(int(text))))


def absolute(text: str) -> Path:
    """Parses a path. Brokers run in directories of their own."""
    return Path(text).resolve()


def function_of(name: str) -> Callable[..., None]:
    """Imports a benchmark. Only some need a package from PyPI, which is installed on demand."""
    if MODULES[name] in NEED_LIBRDKAFKA:
        tools.librdkafka()
    module = importlib.import_module(f".{MODULES[name]}", __package__)
    function: Callable[..., None] = getattr(module, name.replace("-", "_"))
    return function


def own_options(name: str) -> dict[str, object]:
    """The options of one benchmark, with their defaults."""
    parameters = inspect.signature(function_of(name)).parameters if name in MODULES else {}
    return {key: it.default for key, it in parameters.items() if key != "run"}


def parser_of(name: str) -> argparse.ArgumentParser:
    """The options of all benchmarks, and those of the named one."""
    parser = argparse.ArgumentParser(
        f"benches/compare {name}",
        description=inspect.getdoc(function_of(name)) if name in MODULES else __doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--ottla", type=absolute, action="append", default=[], help="a binary; may be repeated")
    add("--kafka", type=absolute, default=os.environ.get("KAFKA_LIBS") or None, help="its jars")
    add("--without-kafka", action="store_true")
    add("--kafka-optional", action="store_true", help="go on if Kafka cannot be fetched or run")
    add("--rounds", type=count, help="turns of each broker (3)")
    add("--seconds", type=positive, help="the length of a turn (10; 5 in `all`)")
    add("--warmup", type=float, help="seconds of unmeasured load for Kafka")
    add("--attempts", type=count, default=3, help="of a turn with CPU steal (3)")
    add("--max-steal", type=float, default=10, help="in percent of a core (10)")
    add("--out", type=absolute, default=tools.RESULTS, help="the results' directory")
    if name != "all":
        add("--name", default=name, help="the result file's name")
        add("--only", default="", help="a regular expression for the rows")
    for key, default in own_options(name).items():
        flag = f"--{key.replace('_', '-')}"
        if default is False:
            add(flag, action="store_true")
        else:
            kind = {int: count, float: positive}.get(type(default), str)
            add(flag, type=kind, default=default, help=f"({default})")
    return parser


def parse(name: str, words: list[str]) -> argparse.Namespace:
    """The options of a benchmark. `rest` has those for the program that it runs."""
    parser = parser_of(name)
    given, rest = parser.parse_known_args(words)
    if rest and MODULES.get(name) != "programs":
        parser.error(f"unrecognized arguments: {shlex.join(rest)}")
    is_short = getattr(given, "short", False)
    given.rounds = given.rounds or (1 if is_short else 3)
    given.seconds = given.seconds or (1.5 if is_short else 10.0)
    shown = ["benches/compare", name]
    for key, value in vars(given).items():
        if key not in ("ottla", "kafka", "out") and value != parser.get_default(key):
            shown += [f"--{key.replace('_', '-')}", *([] if value is True else [str(value)])]
    given.command, given.rest = shlex.join(shown + rest), rest
    given.ottla[:0] = [absolute(OTTLA_BIN)] if OTTLA_BIN else []
    given.builds = not given.ottla
    given.ottla = given.ottla or [tools.cargo("ottla", "-p ottla --bin ottla")]
    return given


def header(given: argparse.Namespace) -> str:
    """The first lines of a result file: all that must be equal for it to be reused."""
    text = f"# command: {given.command}\n# machine: {usage.machine()}\n"
    for binary in given.ottla:
        version = tools.call(binary, "--version").splitlines()[0]
        text += f"# build: {version}, SHA-256 {sha256(binary.read_bytes()).hexdigest():.16}\n"
    return f"{text}# date: "


def measure(name: str, given: argparse.Namespace) -> int:
    """Runs a benchmark, and returns its exit status. Only success replaces the result file."""
    given.out.mkdir(parents=True, exist_ok=True)
    partial = given.out / f"{given.name}.partial"
    with (
        partial.open("w", encoding="utf-8") as file,
        tempfile.TemporaryDirectory(prefix="ottla-bench-") as scratch,
    ):
        run = Run(given, file, Path(scratch))
        try:
            run.say(header(given) + time.strftime("%F"))
            function_of(name)(run, **{key: getattr(given, key) for key in own_options(name)})
        except Exception as error:  # noqa: BLE001 - `all` goes on with the next benchmark.
            if not isinstance(error, tools.Failure):
                traceback.print_exc()
            run.say(f"# failed: {error}")
            return 1
        steal = f"# CPU steal in every attempt of: {'; '.join(dict.fromkeys(run.disturbed))}"
        run.say(steal if run.disturbed else COMPLETE)
    partial.replace(given.out / f"{given.name}.txt")
    return DISTURBED if run.disturbed else 0


def measure_all(words: list[str]) -> int:
    """Runs the published benchmarks that have no complete result yet."""
    parser_of("all").parse_args(words)
    due, minutes = [], 0
    for file, line, duration in PUBLISHED:
        name, *own = line.split()
        given = parse(name, ["--name", file, "--seconds", "5", *own, *words])
        path = given.out / f"{file}.txt"
        text = path.read_text("utf-8") if path.exists() else ""
        if not (text.startswith(header(given)) and text.endswith(f"{COMPLETE}\n")):
            due.append((name, given))
            minutes += duration
    print(f"{len(due)} of {len(PUBLISHED)} benchmarks to run: about {minutes} minutes", end="")
    print(" with the default options, plus builds, downloads and repeats", flush=True)
    statuses = {given.name: measure(name, given) for name, given in due}
    for status, what in ((DISTURBED, "had CPU steal"), (1, "failed")):
        if names := [file for file, it in statuses.items() if it == status]:
            print(f"{what}: {', '.join(names)}. The same command repeats them.")
    return min(filter(None, statuses.values()), default=0)


def main(words: list[str]) -> int:
    """Runs the command line, and returns the exit status."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    if words[:1] in (["-h"], ["--help"]):
        print(__doc__, "Benchmarks, each with its own --help:", sep="\n")
        print(textwrap.fill(", ".join(["all", *MODULES]), 100))
        return 0
    name = words.pop(0) if words and not words[0].startswith("-") else "matrix"
    try:
        tools.require(name in (*MODULES, "all"), f"there is no benchmark {name}; see --help")
        return measure_all(words) if name == "all" else measure(name, parse(name, words))
    except tools.Failure as error:
        print(f"compare: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
