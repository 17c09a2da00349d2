"""Runs Kubernetes pods as processes, in place of a kubelet, a container runtime and DNS.

Each pod has a new address on a private bridge, and a read-only root with only the binary, its
libraries and its volumes. All of it is in namespaces that reach nothing else and end with the test.
"""

import base64
import http.client
import itertools
import os
import re
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Manifest = dict[str, Any]
RELEASE = Path(__file__).resolve().parents[3] / "release"
SUBNET = "192.0.2"
DNS_CACHE_SECONDS = int(os.environ.get("OTTLA_TEST_DNS_SECONDS", "1"))
UNSHARE = "unshare --map-root-user --net --pid --kill-child --mount-proc"


def run(*command: str | Path, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=env)
    if done.returncode != 0:
        raise RuntimeError(f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what: str, condition: Callable[[], object]) -> None:
    start = time.monotonic()
    while not condition():
        assert time.monotonic() - start < 180, f"timed out: {what}"
        time.sleep(0.2)
    print(f"{what}: {time.monotonic() - start:.1f} s", flush=True)


def isolate() -> None:
    """Continues this program in new namespaces and an empty directory."""
    if os.environ.get("PODS_DIRECTORY") is None:
        with tempfile.TemporaryDirectory() as directory:
            env = {"PODS_DIRECTORY": directory, "HOME": directory}
            env["PATH"] = os.environ["PATH"] + ":/usr/sbin"
            env["OTTLA_TEST_DNS_SECONDS"] = str(DNS_CACHE_SECONDS)
            code = subprocess.call([*UNSHARE.split(), sys.executable, "-B", *sys.argv], env=env)
            if code != 0:
                for log in sorted(Path(directory).glob("*.log")):
                    print(f"== {log.name}", *log.read_text().splitlines()[-30:], sep="\n")
        sys.exit(code)
    os.chdir(os.environ["PODS_DIRECTORY"])
    for name, text in {"hosts": "127.0.0.1 localhost\n", "resolv.conf": ""}.items():
        Path(name).write_text(text)
        run("mount", "--bind", name, f"/etc/{name}")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    ip("link set lo up")
    # Otherwise the bridge takes the hardware address of one of the pods.
    ip("link add name pods address 02:00:00:00:00:01 up type bridge")
    ip(f"address add {SUBNET}.1/24 dev pods")


def ip(arguments: str) -> None:
    run("ip", *arguments.split())


class Dns:
    """A hosts file that learns each address late, like a cache."""

    def __init__(self) -> None:
        self.addresses = {"localhost": "127.0.0.1"}
        self.lock = threading.Lock()

    def publish(self, host: str, address: str) -> threading.Timer:
        def write() -> None:
            with self.lock, open("hosts", "r+") as file:
                self.addresses[host] = address
                for name, value in self.addresses.items():
                    service = name.partition(".")[2]
                    file.write(f"{value:15} {name} {service}\n")

        timer = threading.Timer(DNS_CACHE_SECONDS, write)
        timer.start()
        return timer


class Pod:
    numbers = itertools.count(2)
    dns = Dns()

    def __init__(self, binary: Path, manifest: Manifest, secrets: dict[str, Manifest]) -> None:
        self.metadata = manifest["metadata"]
        self.spec = manifest["spec"]
        [self.container] = self.spec["containers"]
        self.name = self.metadata["name"]
        namespace = self.metadata["namespace"]
        self.host = f"{self.name}.{self.spec['subdomain']}.{namespace}.svc.cluster.local"
        number = next(self.numbers)
        self.id = f"pod{number}"
        self.address = f"{SUBNET}.{number}"
        self.root = Path(self.id, "root").absolute()
        self.env = self.environment()
        self.create_network()
        self.create_root(binary, secrets)

    def field(self, source: Manifest) -> str:
        """Evaluates a reference of the downward API."""
        name, _, key = source["fieldRef"]["fieldPath"].removeprefix("metadata.").partition("[")
        return str(self.metadata[name][key.strip("']")] if key else self.metadata[name])

    def environment(self) -> dict[str, str]:
        dockerfile = (RELEASE / "Dockerfile").read_text()
        words = shlex.split(" ".join(re.findall(r"^ENV (.*)", dockerfile, re.MULTILINE)))
        env = {"PATH": "/usr/bin"} | dict(word.split("=", 1) for word in words)
        for entry in self.container["env"]:
            if "valueFrom" in entry:
                env[entry["name"]] = self.field(entry["valueFrom"])
            else:
                env[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda it: env[it[1]], entry["value"])
        return env

    def create_network(self) -> None:
        ip(f"netns add {self.id}")
        ip(f"link add name {self.id} master pods up type veth peer name eth0 netns {self.id}")
        self.ip(f"address add {self.address}/24 dev eth0")
        self.ip("link set eth0 up")
        self.ip("link set lo up")

    def ip(self, arguments: str) -> None:
        run("nsenter", f"--net=/run/netns/{self.id}", "ip", *arguments.split())

    def create_root(self, binary: Path, secrets: dict[str, Manifest]) -> None:
        libraries = re.findall(r"/\S+", run("ldd", binary))
        mounts = {path: Path(path) for path in [*libraries, "/proc", "/dev/urandom", "/etc/hosts"]}
        mounts["/usr/bin/ottla"] = binary
        for mount in self.container["volumeMounts"]:
            mounts[mount["mountPath"]] = self.volume(mount["name"], secrets)
        for path, source in mounts.items():
            target = Path(f"{self.root}{path}")
            (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
            target.touch()
        run("mount", "--bind", "--read-only", self.root, self.root)
        for path, source in mounts.items():
            run("mount", "--bind", source, f"{self.root}{path}")

    def volume(self, name: str, secrets: dict[str, Manifest]) -> Path:
        """Creates or updates a volume, and returns its directory."""
        [volume] = [it for it in self.spec["volumes"] if it["name"] == name]
        if "persistentVolumeClaim" in volume:
            directory = Path(volume["persistentVolumeClaim"]["claimName"])
            (directory / "lost+found").mkdir(parents=True, exist_ok=True)
            # Some storage drivers apply fsGroup at every mount.
            run("chmod", "-R", "g+rwX", directory)
            return directory
        items = volume.get("downwardAPI", {}).get("items", [])
        files = {item["path"]: self.field(item).encode() for item in items}
        if "secret" in volume:
            data = secrets[volume["secret"]["secretName"]]["data"]
            files = {key: base64.b64decode(value) for key, value in data.items()}
        # The kubelet replaces all files at once, through the link `..data`.
        directory = Path(self.id, name)
        version = directory / f"..{time.time_ns()}"
        version.mkdir(parents=True)
        for key, content in files.items():
            (version / key).write_bytes(content)
            if not (directory / key).is_symlink():
                (directory / key).symlink_to(f"..data/{key}")
        (directory / "..data_tmp").symlink_to(version.name)
        (directory / "..data_tmp").rename(directory / "..data")
        return directory

    def enter(self) -> list[str]:
        """The prefix that runs a command in this pod."""
        context = self.spec["securityContext"]
        user = [f"--map-user={context['runAsUser']}", f"--map-group={context['runAsGroup']}"]
        return ["nsenter", f"--net=/run/netns/{self.id}", "unshare", *user, f"--root={self.root}"]

    def start(self) -> None:
        command = [*self.enter(), *self.container["command"], *self.container["args"]]
        with open(f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(command, env=self.env, stdout=log, stderr=log)
        self.started = time.monotonic()
        self.publication = self.dns.publish(self.host, self.address)

    def stop(self) -> int:
        self.process.terminate()
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        ip(f"link delete {self.id}")
        return code

    def crash(self) -> None:
        """Ends the pod like a failed machine, which closes no connection."""
        ip(f"link delete {self.id}")
        self.process.kill()
        self.process.wait()

    def admin(self, arguments: str) -> str:
        config = ["--command-config", "/etc/ottla/config/admin.properties"]
        return run(*self.enter(), "ottla", *arguments.split(), *config, env=self.env)

    def status(self, port: int, path: str, host: str | None = None) -> int | None:
        connection = http.client.HTTPConnection(self.address, port, timeout=30)
        try:
            connection.request("GET", path, headers={"Host": host or self.address})
            return connection.getresponse().status
        except OSError:
            return None
        finally:
            connection.close()

    def passes(self, name: str) -> bool:
        probe = self.container[name]
        age = time.monotonic() - self.started
        if age < probe.get("initialDelaySeconds", 0):
            return False
        if age >= DNS_CACHE_SECONDS:
            self.publication.join()
        return self.status(probe["httpGet"]["port"], probe["httpGet"]["path"]) == 200

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"{self.name} has exited"
        return self.passes("readinessProbe")
