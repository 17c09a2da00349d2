"""Runs other programs, and builds or downloads them into target/."""

import json
import os
import shutil
import site
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import cache
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

BENCHES = Path(__file__).resolve().parent.parent
ROOT = BENCHES.parent
RESULTS = BENCHES / "results"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
JAVA = f"{home}/bin/java" if (home := os.environ.get("JAVA_HOME")) else "java"
KAFKA_VERSION = os.environ.get("KAFKA_VERSION", "4.4.0")


class Failure(Exception):
    """A benchmark cannot run, or a broker gave a wrong result."""


def require(condition: object, problem: str) -> None:
    """Fails the benchmark unless the condition holds."""
    if not condition:
        raise Failure(problem)


@contextmanager
def process(*command: object, **options: Any) -> Iterator[subprocess.Popen[str]]:
    """Runs a program, and kills it at the end."""
    words = [str(it) for it in command]
    require(shutil.which(words[0]), f"{words[0]} is not installed")
    with subprocess.Popen(words, text=True, **options) as child:
        try:
            yield child
        finally:
            child.kill()


def call(*command: object, feed: str = "", **options: Any) -> str:
    """Runs a program, which must succeed, with `feed` as its input. Returns its output."""
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with process(*command, **pipes, **options) as child:
        output, errors = child.communicate(feed)
    shown = " ".join(map(str, command))
    require(child.returncode == 0, f"{shown} failed:\n{output[-2000:]}{errors[-2000:]}")
    return output


def request(port: int, route: str, body: object = None) -> Any:
    """Sends JSON to a local HTTP server, and returns the JSON of its successful response."""
    method, path = route.split()
    data = None if body is None else json.dumps(body)
    with closing(HTTPConnection("127.0.0.1", port, timeout=120)) as link:
        link.request(method, path, data, {"Content-Type": "application/json"})
        response = link.getresponse()
        text = response.read().decode()
    require(response.status < 300, f"{route}: {response.status} {text}")
    return json.loads(text or "null")


def wait(what: str, ready: Callable[[], object], limit: float = 180, pause: float = 0.1) -> None:
    """Waits until `ready` returns something true instead of failing."""
    deadline, last = time.monotonic() + limit, ""
    while time.monotonic() < deadline:
        try:
            if ready():
                return
        except (OSError, Failure) as error:
            last = f": {error}"
        time.sleep(pause)
    raise Failure(f"waited {limit:.0f} s for {what}{last}")


@cache
def cargo(file: str, arguments: str) -> Path:
    """Builds a file of target/release."""
    command = f"cargo build --release --locked --config release/symbols.toml {arguments}"
    require(subprocess.call(command.split(), cwd=ROOT) == 0, f"{command} failed")
    return TARGET / "release" / file


def jars(project: str, name: str, *goal: str) -> Path:
    """A directory with the dependencies of a Maven project in benches/, or with one artifact."""
    directory = TARGET / name
    if not (directory / ".complete").exists():
        directory.mkdir(parents=True, exist_ok=True)
        # Maven works on a copy, so that it leaves nothing in the repository.
        shutil.copy(BENCHES / project / "pom.xml", directory)
        options = ["-q", "-B", f"-DoutputDirectory={directory}"]
        options += [f"-Dkafka={KAFKA_VERSION}"] if project == "kafka" else []
        call("mvn", *options, *(goal or ["dependency:copy-dependencies"]), cwd=directory)
        (directory / ".complete").touch()
    return directory


@cache
def librdkafka() -> Path:
    """Makes confluent_kafka importable. Returns an interpreter that has it too."""
    python = TARGET / "loads/bin/python"
    call(sys.executable, "-m", "venv", TARGET / "loads")
    call(python, "-m", "pip", "install", "--disable-pip-version-check", "confluent-kafka")
    site.addsitedir(call(python, "-c", "import site; print(site.getsitepackages()[0])").strip())
    return python
