"""A Kafka-compatible broker with a schema registry, for tests. Use any Kafka client with it."""

from __future__ import annotations

import json
import os
import selectors
import subprocess
import tempfile
from collections.abc import Mapping
from functools import cache
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from typing import Self

__all__ = ["Broker", "StartError"]


class StartError(RuntimeError):
    """The broker did not become ready. The message ends with its log."""


@cache
def _binary() -> str:
    """The wheel's binary, even if its environment is not activated; else the one on PATH."""
    for distribution in metadata.distributions(name="ottla"):
        for file in distribution.files or []:
            if file.name == "ottla" and Path(file.locate()).is_file():
                return str(file.locate())
    # `pip install --target` moves the binary here, and does not correct its recorded path.
    moved = Path(__file__).parent.parent / "bin" / "ottla"
    return str(moved) if moved.is_file() else "ottla"


class Broker:
    """A running broker on free loopback ports, which ends with this process at the latest.

    `settings` are broker settings, such as `{"num.partitions": 3}`. `timeout` limits the start and
    the stop, in seconds. Use the broker in a `with` statement, or call `stop`.
    """

    bootstrap_servers: str
    """The address for Kafka clients."""
    http_url: str
    """The URL of the schema registry, the console and the HTTP API; empty if they are off."""

    def __init__(self, settings: Mapping[str, object] | None = None, timeout: float = 60) -> None:
        command = [_binary(), "start", "--ephemeral"]
        for key, value in (settings or {}).items():
            text = str(value).lower() if isinstance(value, bool) else value
            command += ["--override", f"{key}={text}"]
        self._timeout = timeout
        self._final_log = ""
        # A pipe would block the broker once it is full. `stop` closes the file.
        self._log_file = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self._log_file,
            # Ctrl-C signals the whole process group, but a debugger, a notebook or a fixture's
            # teardown still needs the broker afterwards.
            start_new_session=True,
        )
        line = self._read_line()
        if not line:
            self.stop()
            raise StartError(f"the broker did not become ready:\n{self.log()}")
        ready = json.loads(line)
        self.bootstrap_servers = ready["bootstrap_servers"]
        self.http_url = ready["http_url"] or ""

    def _read_line(self) -> bytes:
        """The broker's only line of output; empty if it exits or the timeout passes first."""
        assert self._process.stdout is not None
        with self._process.stdout as stdout, selectors.DefaultSelector() as selector:
            selector.register(stdout, selectors.EVENT_READ)
            return stdout.readline() if selector.select(self._timeout) else b""

    def log(self) -> str:
        """What the broker has logged: warnings and errors, unless `ottla.log.level` is set."""
        if self._log_file.closed:
            return self._final_log
        # The broker shares the file's position, so this must not seek.
        descriptor = self._log_file.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def stop(self) -> None:
        """Stops the broker, which deletes its data. Further calls do nothing."""
        self._process.terminate()
        try:
            self._process.wait(self._timeout)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._final_log = self.log()
        self._log_file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()
