"""Runs Kubernetes pods as processes, in place of a kubelet, a container runtime and DNS.

Each pod has a new address on a private bridge, and each container a read-only root with only its
programs and volumes. All of it is in namespaces that reach nothing else and end with the test.
"""

import base64
import contextlib
import ctypes
import http.client
import itertools
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

Manifest = dict[str, Any]
RELEASE = Path(__file__).resolve().parents[3] / "release"
SUBNET = "192.0.2"
MACHINE = f"{SUBNET}.1"
KUBECTL_IMAGE = "kubectl:test"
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
    ip(f"address add {MACHINE}/24 dev pods")


def ip(arguments: str) -> None:
    run("ip", *arguments.split())


def relay(
    listener: socket.socket,
    target: Callable[[], tuple[str, int]],
    is_open: Callable[[], bool] = lambda: True,
) -> None:
    """Passes each connection on to `target`, and drops it as soon as `is_open` is false."""

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and is_open():
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def serve(client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(target()) as server:
            threading.Thread(target=copy, args=(client, server), daemon=True).start()
            copy(server, client)

    def accept() -> None:
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()


def contents(source: Manifest) -> dict[str, bytes]:
    """The entries of a Secret or a ConfigMap."""
    if source.get("kind") == "ConfigMap":
        return {key: value.encode() for key, value in source["data"].items()}
    return {key: base64.b64decode(value) for key, value in source["data"].items()}


def secret(entries: dict[str, str]) -> Manifest:
    return {"data": {key: base64.b64encode(value.encode()) for key, value in entries.items()}}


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

    def __init__(self, binary: Path, manifest: Manifest, sources: dict[str, Manifest]) -> None:
        """`sources` has the Secrets and ConfigMaps by name, and the account's token as `token`."""
        self.sources = sources
        self.metadata = manifest["metadata"]
        self.spec = manifest["spec"]
        [self.container] = self.spec["containers"]
        self.name = self.metadata["name"]
        namespace = self.metadata["namespace"]
        self.host = f"{self.name}.{self.spec.get('subdomain')}.{namespace}.svc.cluster.local"
        number = next(self.numbers)
        self.id = f"pod{number}"
        self.address = f"{SUBNET}.{number}"
        self.create_network()
        self.volumes = {it["name"]: self.volume(it["name"]) for it in self.spec["volumes"]}
        self.init_containers = self.spec.get("initContainers", [])
        for container in [*self.init_containers, self.container]:
            self.create_root(binary, container)

    def field(self, source: Manifest) -> str:
        """Evaluates a reference of the downward API."""
        path, _, key = source["fieldRef"]["fieldPath"].partition("[")
        part, name = path.split(".")
        pod = {"metadata": self.metadata, "spec": self.spec, "status": {"hostIP": MACHINE}}
        return str(pod[part][name].get(key.strip("']"), "") if key else pod[part][name])

    def environment(self, container: Manifest) -> dict[str, str]:
        """Evaluates the variables, as the kubelet does at each start of a container."""
        dockerfile = (RELEASE.parent / "Dockerfile").read_text()
        words = shlex.split(" ".join(re.findall(r"^ENV (.*)", dockerfile, re.MULTILINE)))
        env = {"PATH": "/usr/bin"} | dict(word.split("=", 1) for word in words)
        env |= {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "6443"}
        for source in container.get("envFrom", []):
            entries = contents(self.sources[source["secretRef"]["name"]])
            env |= {key: value.decode() for key, value in entries.items()}
        for entry in container.get("env", []):
            if "value" in entry:
                env[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda it: env[it[1]], entry["value"])
            elif reference := entry["valueFrom"].get("configMapKeyRef"):
                env[entry["name"]] = self.sources[reference["name"]]["data"][reference["key"]]
            else:
                env[entry["name"]] = self.field(entry["valueFrom"])
        return env

    def create_network(self) -> None:
        ip(f"netns add {self.id}")
        ip(f"link add name {self.id} master pods up type veth peer name eth0 netns {self.id}")
        self.ip(f"address add {self.address}/24 dev eth0")
        self.ip("link set eth0 up")
        self.ip("link set lo up")

    def ip(self, arguments: str) -> None:
        run("nsenter", f"--net=/run/netns/{self.id}", "ip", *arguments.split())

    def share_port(self, port: int, is_open: Callable[[], bool] = lambda: True) -> None:
        """Lets the pod reach a server on the test's loopback address."""

        def listen() -> socket.socket:
            with open(f"/run/netns/{self.id}") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.create_server(("127.0.0.1", port))

        # Only that thread enters the pod's network.
        with ThreadPoolExecutor(1) as thread:
            relay(thread.submit(listen).result(), lambda: ("127.0.0.1", port), is_open)

    def root(self, container: Manifest) -> Path:
        return Path(self.id, "roots", container["name"]).absolute()

    def create_root(self, binary: Path, container: Manifest) -> None:
        mounts = {f"/usr/bin/{name}": Path("/bin", name) for name in ["sh", "bash"]}
        mounts["/usr/bin/ottla"] = binary
        libraries = re.findall(r"(/\S+) \(", run("ldd", *mounts.values()))
        if container["image"] == KUBECTL_IMAGE:
            kubectl = mounts["/usr/bin/kubectl"] = Path(str(shutil.which("kubectl")))
            # ldd fails for a static build.
            libraries += re.findall(r"(/\S+) \(", run("sh", "-c", 'ldd "$0" || true', kubectl))
        libraries.append("/etc/ld.so.cache")
        mounts |= {path: Path(path) for path in [*libraries, "/proc", "/dev/urandom", "/etc/hosts"]}
        mounts |= {it["mountPath"]: self.volumes[it["name"]] for it in container["volumeMounts"]}
        root = self.root(container)
        for path, source in mounts.items():
            target = Path(f"{root}{path}")
            (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
            target.touch()
        run("mount", "--bind", "--read-only", root, root)
        for path, source in mounts.items():
            run("mount", "--bind", source, f"{root}{path}")

    def volume(self, name: str) -> Path:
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
            files = contents(self.sources[volume["secret"]["secretName"]])
        for source in volume.get("projected", {}).get("sources", []):
            [(kind, reference)] = source.items()
            if kind == "serviceAccountToken":
                files[reference["path"]] = contents(self.sources["token"])["token"]
            else:
                entries = contents(self.sources[reference["name"]])
                files |= {item["path"]: entries[item["key"]] for item in reference["items"]}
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

    def enter(self, container: Manifest) -> list[str]:
        """The prefix that runs a command in a container of this pod."""
        context = self.spec["securityContext"]
        user = [f"--map-user={context['runAsUser']}", f"--map-group={context['runAsGroup']}"]
        root = f"--root={self.root(container)}"
        return ["nsenter", f"--net=/run/netns/{self.id}", "unshare", *user, root]

    def command(self, container: Manifest) -> list[str]:
        return [*self.enter(container), *container["command"], *container["args"]]

    def spawn(self, container: Manifest) -> subprocess.Popen[bytes]:
        env = self.environment(container)
        with open(f"{self.name}.log", "a") as log:
            return subprocess.Popen(self.command(container), env=env, stdout=log, stderr=log)

    def complete(self, container: Manifest) -> str:
        return run(*self.command(container), env=self.environment(container))

    def start(self) -> None:
        """Raises RuntimeError if an init container fails. It can then be repeated."""
        self.init_output = "".join(map(self.complete, self.init_containers))
        self.process = self.spawn(self.container)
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
        env = self.environment(self.container)
        return run(*self.enter(self.container), "ottla", *arguments.split(), *config, env=env)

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
