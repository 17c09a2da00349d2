"""Backs the chart's pods up over HTTPS, loses their volumes and restores: helm_restore.py OTTLA"""

import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from helm_chart import Load, Release, failure, login
from pods import RELEASE, Pod, isolate, secret, wait_for


class BackedUpRelease(Release):
    """A release with a bucket in SeaweedFS."""

    def __init__(self) -> None:
        super().__init__()
        # SeaweedFS names sockets in /tmp after its ports, which tests in other networks use too.
        # Its own /tmp could hide the checkout, so it runs from this test's /run.
        Path("/run/store").mkdir()
        script = shutil.copy(RELEASE.parent / "integration/scripts/seaweed", "/run/store")
        line = f"cd /run/store && mount -t tmpfs tmpfs /tmp && exec {script} --tls ."
        command = ["unshare", "--mount", "sh", "-c", line]
        self.store = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.store.stdout
        variables = dict(it.split("=", 1) for it in self.store.stdout.readline().decode().split())
        self.port = int(variables["AWS_ENDPOINT_URL"].rpartition(":")[2])
        self.sources["ca"] = secret({"ca.crt": Path(variables["AWS_CA_BUNDLE"]).read_text()})
        self.sources["bucket"] = secret(variables | {"AWS_CA_BUNDLE": "/etc/store/ca.crt"})
        self.sources["auth"] = secret({"admin-password": "first", "node-password": "second"})
        self.is_store_reachable: Callable[[], bool] = lambda: True

    def configure(self, restore: str) -> None:
        self.render(
            nodes=5,
            auth={"existingSecret": "auth"},
            backup={"url": "s3://ottla/shop", "existingSecret": "bucket", "restore": restore},
            settings={"offsets.topic.num.partitions": 1},
            extraVolumes=[{"name": "ca", "secret": {"secretName": "ca"}}],
            extraVolumeMounts=[{"name": "ca", "mountPath": "/etc/store"}],
        )

    def create(self, index: int) -> Pod:
        pod = super().create(index)
        pod.share_port(self.port, self.reaches_store)
        return pod

    def reaches_store(self) -> bool:
        return self.is_store_reachable()

    def lose(self, *indexes: int) -> None:
        for index in indexes:
            self.pods.pop(index).crash()
            shutil.rmtree(f"data-ottla-{index}")


def asked_confirmation(pod: Pod) -> str:
    error = failure(pod.start)
    found = re.search(r"`(--confirm \d+)`", error)
    assert found, error
    return found[1]


def take_point(pod: Pod) -> str:
    return str(re.findall(r"\d{4}-\S+Z", pod.admin("backup now"))[-1])


def interrupt_restore(release: BackedUpRelease, pod: Pod) -> None:
    mark = Path(f"data-{pod.name}/data/ottla.restoring")
    release.is_store_reachable = lambda: not mark.exists()
    process = pod.spawn(pod.init_containers[0])
    wait_for("the restore has begun", mark.exists)
    process.kill()
    process.wait()
    assert mark.exists()
    release.is_store_reachable = lambda: True


def main() -> None:
    release = BackedUpRelease()
    release.configure(restore="")
    release.start(0, 1, 2, 3)
    first = release.pods[0]
    # The restored cluster can take no point until node 3 is back.
    first.admin("topics --create --topic lonely --replica-assignment 3")
    load = Load(first, login(release.sources["auth"]))
    load.producer.produce("lonely", "the only copy")
    load.verify()
    time = take_point(first)
    first.admin("topics --create --topic mistake")
    take_point(first)

    print("Without their volumes, the pods wait. The confirmation reaches the same pods.")
    release.lose(0, 1, 2, 3)
    voters = [release.create(index) for index in range(3)]
    confirmation = [asked_confirmation(pod) for pod in voters][-1]
    template = release.spec["template"]
    release.configure(restore=f"{confirmation} --time {time}")
    assert release.spec["template"] == template
    interrupt_restore(release, voters[0])
    for pod in voters:
        pod.start()
        assert f"to {time}" in pod.init_output, pod.init_output
        pod.publication.join()
    release.wait_until_ready()

    print("A replaced pod and a new one replicate, also before the first new point.")
    voters[0].admin("topics --create --topic later")
    release.lose(2)
    release.start(2, 4)
    for index in [2, 4]:
        assert "its cluster is running" in release.pods[index].init_output

    print("A late pod gets the point of the others, even without the value.")
    release.configure(restore="")
    release.start(3)
    assert f"to {time}" in release.pods[3].init_output
    load.read_back()
    assert "lonely:0:1" in voters[0].admin("get-offsets --topic lonely")
    assert "mistake" not in voters[0].admin("topics --list")
    take_point(voters[0])

    print("A value that is left set changes no volume, and does not repeat the restore.")
    release.configure(restore=f"{confirmation} --time {time}")
    release.pods.pop(0).crash()
    release.lose(1, 2, 3, 4)
    survivor = release.create(0)
    release.is_store_reachable = lambda: False
    assert "it has its data" in survivor.complete(survivor.init_containers[0])
    release.is_store_reachable = lambda: True
    shutil.rmtree("data-ottla-0")
    renewed = asked_confirmation(release.create(0))
    assert renewed != confirmation

    print("A new confirmation restores the newest point.")
    release.configure(restore=renewed)
    release.start(0, 1, 2)
    assert "later" in release.pods[0].admin("topics --list")
    load.read_back()


if __name__ == "__main__":
    isolate()
    main()
