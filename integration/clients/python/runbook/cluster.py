"""Processes, nodes and clusters, and the commands that an operator runs against them."""

import base64
import http.client
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, TypeVar

LIMIT_SECONDS = 120
# The size of each node's disk on a strict host.
DISK_BYTES = 96 << 20
T = TypeVar("T")
Result = subprocess.CompletedProcess[str]


class NotYetError(Exception):
    """A condition that may still come true. What must never happen is an `assert`."""


def expect(condition: object, failure: object) -> None:
    if not condition:
        raise NotYetError(failure)


def eventually(check: Callable[[], T]) -> T:
    """Repeats `check` while it raises `NotYetError`."""
    deadline = time.monotonic() + LIMIT_SECONDS
    pause = 0.1
    while time.monotonic() < deadline:
        try:
            return check()
        except NotYetError:
            time.sleep(pause)
            pause = min(1.5 * pause, 2)
    return check()


def enter_mount_namespace() -> None:
    """Starts this program again in a namespace in which it may mount disks."""
    if not os.environ.get("IN_MOUNT_NAMESPACE"):
        command = ["unshare", "--map-root-user", "--mount", sys.executable, "-u", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "IN_MOUNT_NAMESPACE": "1"})


class Host:
    """The directory, ports and processes of one run.

    A strict host gives each node a small disk, and each cluster dedicated controllers.
    """

    def __init__(self, program: str, home: Path, ports: list[int], is_strict: bool) -> None:
        self.is_strict = is_strict
        self.program = program
        self.home = home
        self.ports = ports
        self.processes: list[subprocess.Popen[bytes]] = []
        # No setting or context of the user reaches a command.
        self.options: dict[str, Any] = {"cwd": home, "env": {"HOME": str(home)}}

    def new_address(self) -> str:
        return f"127.0.0.1:{self.ports.pop()}"

    def shares_nearly_full_disk(self) -> bool:
        """Whether the nodes use this machine's disk, and that has less than 5% left."""
        usage = shutil.disk_usage(self.home)
        return not self.is_strict and usage.free < usage.total / 20

    def spawn(self, command: list[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("ab") as output:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=output, **self.options
            )
        self.processes.append(process)
        return process

    def execute(self, command: list[str]) -> Result:
        limit = 2 * LIMIT_SECONDS
        return subprocess.run(
            command, capture_output=True, text=True, timeout=limit, check=False, **self.options
        )

    def attempt(self, words: str) -> Result:
        return self.execute([self.program, *words.split()])

    def run(self, words: str) -> str:
        result = self.attempt(words)
        assert result.returncode == 0, result
        return result.stdout

    def close(self) -> None:
        for process in self.processes:
            kill(process)


def kill(process: subprocess.Popen[bytes] | None) -> None:
    if process:
        process.kill()
        process.wait()


class Node:
    def __init__(self, host: Host, name: str) -> None:
        self.host = host
        self.data = host.home / name
        self.log = host.home / f"{name}.log"
        self.file = f"{name}.properties"
        self.address = host.new_address()
        self.http_address = host.new_address()
        self.controller_address = host.new_address()
        self.process: subprocess.Popen[bytes] | None = None
        if host.is_strict:
            self.data.mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(self.data)]
            subprocess.run(mount, check=True)

    def configure(self, settings: dict[str, object]) -> None:
        listeners = f"PLAINTEXT://{self.address}"
        if "controller.listener.names" in settings:
            listeners += f",CONTROLLER://{self.controller_address}"
        own = {
            "log.dirs": self.data,
            "listeners": listeners,
            "ottla.http.listener": f"http://{self.http_address}",
        }
        if settings.get("process.roles") == "broker":
            # With an authorizer, the HTTP API needs the users of a SASL listener.
            sasl = f",SASL_PLAINTEXT://{self.controller_address}" if self.host.is_strict else ""
            own["listeners"] = f"PLAINTEXT://{self.address}{sasl}"
        elif settings.get("process.roles") == "controller":
            own = {"log.dirs": self.data, "listeners": f"CONTROLLER://{self.controller_address}"}
        lines = [f"{key}={value}\n" for key, value in {**own, **settings}.items()]
        (self.host.home / self.file).write_text("".join(lines))

    def command(self) -> list[str]:
        return [self.host.program, "start", self.file]

    def launch(self) -> None:
        port_file = self.data.with_suffix(".port")
        port_file.unlink(missing_ok=True)
        command = [*self.command(), "--port-file", str(port_file)]
        self.process = self.host.spawn(command, self.log)

    def expect_started(self) -> None:
        assert self.process and self.process.poll() is None, f"{self.data.name} has exited"
        expect(self.data.with_suffix(".port").exists(), f"{self.data.name} has not started")

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(LIMIT_SECONDS) == 0, f"{self.data.name} did not stop cleanly"


class Cluster:
    """New machines with empty disks. None runs before `start`."""

    def __init__(self, host: Host, name: str, size: int, settings: dict[str, object]) -> None:
        self.host = host
        self.nodes = [Node(host, f"{name}-{number + 1}") for number in range(size)]
        self.bootstrap = ",".join(node.address for node in self.nodes)
        dedicated = range(size if host.is_strict else 0)
        self.controllers = [Node(host, f"{name}-controller-{number + 1}") for number in dedicated]
        self.all_nodes = self.nodes + self.controllers
        voters = [
            f"{number}@{it.controller_address}"
            for number, it in enumerate(self.all_nodes, 1)
            if it in (self.controllers or self.nodes)
        ]
        for number, node in enumerate(self.all_nodes, 1):
            role = "controller" if node in self.controllers else "broker"
            quorum = {
                "process.roles": role if self.controllers else "broker,controller",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(voters),
            }
            is_alone = len(self.all_nodes) == 1
            node.configure({"node.id": number, **({} if is_alone else quorum), **settings})

    def start(self) -> None:
        for node in self.all_nodes:
            node.launch()
        for node in self.all_nodes:
            eventually(node.expect_started)

    def kill(self) -> None:
        for node in self.all_nodes:
            kill(node.process)

    def restore(self, url: str, point: str = "", options: str = "") -> list[Any]:
        """Restores all nodes to one point, by default the newest, and returns their reports."""
        reports = []
        for node in self.all_nodes:
            choice = f"--time {point}" if point else ""
            output = self.host.run(f"restore {url} {node.file} {choice} {options} --output json")
            reports.append(json.loads(output))
            point = reports[0]["point"]["time"]
        return reports

    def attempt(self, words: str) -> Result:
        return self.host.attempt(f"{words} --bootstrap-server {self.bootstrap}")

    def run(self, words: str) -> str:
        return self.host.run(f"{words} --bootstrap-server {self.bootstrap}")

    def http(self, method: str, path: str, body: object = None) -> Any:
        """Repeats a request until it succeeds, since the services load after the start."""

        def request() -> Any:
            text = None if body is None else json.dumps(body)
            headers = {"Content-Type": "application/json"}
            if self.host.is_strict:
                headers["Authorization"] = f"Basic {base64.b64encode(b'operator:secret').decode()}"
            address = self.nodes[0].http_address
            with closing(http.client.HTTPConnection(address, timeout=LIMIT_SECONDS)) as connection:
                connection.request(method, path, text, headers)
                response = connection.getresponse()
                content = response.read()
            expect(response.status < 300, f"{path}: {content!r}")
            return json.loads(content or "null")

        return eventually(request)

    def complaints(self) -> list[str]:
        """The warnings and errors of `doctor`, except a true warning about this machine's disk."""
        report = json.loads(self.attempt("doctor --output json").stdout)
        is_disk_warning_due = self.host.shares_nearly_full_disk()
        return [
            f"{it['severity']} in {section['checked']}, {it['place']}: {it['what']}; {it['advice']}"
            for section in report["sections"]
            for it in section["findings"]
            if it["severity"] != "note"
            and not (is_disk_warning_due and it["what"].startswith("disk nearly full"))
        ]
