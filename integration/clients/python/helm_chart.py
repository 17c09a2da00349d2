"""Renders the Helm chart and runs its pods under confluent-kafka: helm_chart.py OTTLA SCENARIO"""

import base64
import copy
import json
import ssl
import sys
import threading
from pathlib import Path
from typing import Any

import yaml
from confluent_kafka import Consumer, Producer, TopicPartition
from pods import DNS_CACHE_SECONDS, RELEASE, Manifest, Pod, isolate, run, wait_for

BINARY = Path(sys.argv[1]).resolve()
BOOTSTRAP = "ottla-nodes.default.svc.cluster.local"
PARTITIONS = 3


def helm(command: str, **values: object) -> str:
    defaults = {"image": "ottla:test", "dnsCacheSeconds": DNS_CACHE_SECONDS}
    Path("values.json").write_text(json.dumps(defaults | values))
    return run("helm", *command.split(), "ottla", RELEASE / "helm", "-f", "values.json")


def assert_refused(reason: str, command: str, **values: object) -> None:
    try:
        helm(command, **values)
    except RuntimeError as error:
        assert reason in str(error), error
    else:
        raise AssertionError(f"accepted {values}")


def login(secret: Manifest) -> dict[str, str]:
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": base64.b64decode(secret["data"]["admin-password"]).decode(),
    }


def issue_certificate() -> Manifest:
    """Returns a Secret with a new certificate, for the names that the manual lists."""
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 90"
    if not Path("ca.crt").exists():
        run(*f"{request} -subj /CN=ca -keyout ca.key -out ca.crt".split())
    names = f"DNS:ottla.default.svc.cluster.local,DNS:{BOOTSTRAP},DNS:*.{BOOTSTRAP}"
    request += " -subj /CN=ottla -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key"
    run(*f"{request} -addext basicConstraints=CA:FALSE -addext subjectAltName={names}".split())
    files = ["ca.crt", "tls.crt", "tls.key"]
    return {"data": {name: base64.b64encode(Path(name).read_bytes()) for name in files}}


class Load:
    """Produces numbered records with acks=all until `verify` reads them back."""

    def __init__(self, pod: Pod, security: dict[str, str]) -> None:
        pod.admin(f"topics --create --topic load --partitions {PARTITIONS}")
        self.config: dict[str, Any] = {
            "bootstrap.servers": BOOTSTRAP,
            "socket.timeout.ms": 5000,
            "socket.connection.setup.timeout.ms": 5000,
            "reconnect.backoff.max.ms": 500,
            "log_level": 0,
            **security,
        }
        self.producer = Producer(self.config | {"enable.idempotence": True})
        self.sent = 0
        self.acknowledged: set[int] = set()
        self.errors: list[object] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.produce, daemon=True)
        self.thread.start()
        self.wait_for_progress()

    def produce(self) -> None:
        while not self.stopping.wait(0.1):
            partition = self.sent % PARTITIONS
            for _ in range(10):
                value = str(self.sent).ljust(1000)
                self.producer.produce("load", value, partition=partition, on_delivery=self.count)
                self.sent += 1
            self.producer.poll(0)

    def count(self, error: object, message: Any) -> None:
        if error:
            self.errors.append(error)
        self.acknowledged.add(int(message.value()))

    def wait_for_progress(self) -> None:
        coming = set(range(self.sent, self.sent + 10 * PARTITIONS))
        wait_for("all partitions accept writes", lambda: coming <= self.acknowledged)
        assert not self.errors, self.errors

    def verify(self) -> None:
        self.wait_for_progress()
        self.stopping.set()
        self.thread.join()
        assert self.producer.flush(120) == 0 and not self.errors, self.errors
        consumer = Consumer(self.config | {"group.id": "verify", "enable.auto.commit": False})
        consumer.assign([TopicPartition("load", index, 0) for index in range(PARTITIONS)])
        records: list[Any] = []

        def has_read_all() -> bool:
            records.extend(consumer.consume(100_000, 0.2))
            return len(records) >= self.sent

        wait_for(f"read {self.sent} records", has_read_all)
        consumer.close()
        assert sorted(int(record.value()) for record in records) == list(range(self.sent))


class Release:
    """Creates the pods of the rendered StatefulSet as its controller would."""

    def __init__(self) -> None:
        self.secrets: dict[str, Manifest] = {}
        self.pods: dict[int, Pod] = {}

    def render(self, **values: object) -> None:
        manifests = filter(None, yaml.safe_load_all(helm("template", **values)))
        objects = {(it["kind"], it["metadata"]["name"]): it for it in manifests}
        self.secrets |= {name: it for (kind, name), it in objects.items() if kind == "Secret"}
        self.spec = objects["StatefulSet", "ottla"]["spec"]
        # Pods start and resolve here without being ready, which Kubernetes allows only with these.
        assert self.spec["podManagementPolicy"] == "Parallel"
        assert objects["Service", self.spec["serviceName"]]["spec"]["publishNotReadyAddresses"]

    def create(self, index: int) -> Pod:
        manifest = copy.deepcopy(self.spec["template"])
        manifest["metadata"] |= {"name": f"ottla-{index}", "namespace": "default"}
        manifest["metadata"]["labels"]["apps.kubernetes.io/pod-index"] = str(index)
        manifest["spec"]["subdomain"] = self.spec["serviceName"]
        for template in self.spec["volumeClaimTemplates"]:
            name = template["metadata"]["name"]
            claim = {"claimName": f"{name}-ottla-{index}"}
            manifest["spec"]["volumes"].append({"name": name, "persistentVolumeClaim": claim})
        self.pods[index] = Pod(BINARY, manifest, self.secrets)
        return self.pods[index]

    def start(self, *indexes: int) -> None:
        for index in indexes:
            self.create(index).start()
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        for pod in self.pods.values():
            wait_for(f"{pod.name} is ready", pod.is_ready)


def three_nodes() -> None:
    release = Release()
    release.secrets["tls"] = issue_certificate()
    tls = {"existingSecret": "tls"}
    settings = {"offsets.topic.num.partitions": 1}
    release.render(tls=tls, settings=settings)
    first = release.create(0)
    first.start()
    wait_for("a pod without a quorum is live", lambda: first.passes("livenessProbe"))
    assert not first.is_ready()
    release.start(1, 2)
    encryption = {"security.protocol": "SASL_SSL", "ssl.ca.location": "ca.crt"}
    load = Load(first, login(release.secrets["ottla-auth"]) | encryption)

    print("A renewed certificate needs no restart.")
    release.secrets["tls"] = issue_certificate()
    first.volume("tls", release.secrets)
    renewed = Path("tls.crt").read_text()
    wait_for("renewal", lambda: ssl.get_server_certificate((first.address, 8081)) == renewed)

    print("A rolling update waits for each pod to rejoin the ISR.")
    settings["log.retention.ms"] = 8_640_000_000
    release.render(tls=tls, settings=settings, auth={"existingSecret": "ottla-auth"})
    for index in [2, 1, 0]:
        assert release.pods[index].stop() == 0
        load.wait_for_progress()
        pod = release.create(index)
        start_with_late_replication(pod)
        wait_for(f"{pod.name} is ready", pod.is_ready)
    assert "retention.ms=8640000000" in pod.admin("configs --describe --all --topic load")

    print("After all machines have failed, two are enough.")
    for index in [0, 1, 2]:
        release.pods.pop(index).crash()
    release.start(1, 2)
    load.wait_for_progress()
    release.wait_until_ready()

    print("The third returns with an empty volume.")
    Path("data-ottla-0").rename("lost-volume")
    release.start(0)
    load.verify()


def start_with_late_replication(pod: Pod) -> None:
    rule = "ipproto tcp dport 9094 prohibit"
    pod.ip(f"rule add {rule}")
    pod.start()
    wait_for(f"{pod.name} serves", lambda: pod.status(9404, "/readyz") == 200)
    probe = pod.container["readinessProbe"]["httpGet"]
    assert pod.status(probe["port"], probe["path"]) == 503
    pod.ip(f"rule delete {rule}")


def one_node() -> None:
    release = Release()
    values = {"auth": {"enabled": False}, "settings": {"offsets.topic.num.partitions": 1}}
    release.render(nodes=1, **values)
    release.start(0)
    pod = release.pods[0]
    for host in ["ottla", "ottla.default", "ottla.default.svc.cluster.local", pod.host]:
        assert pod.status(8081, "/subjects", f"{host}:8081") == 200, host
    load = Load(pod, {})

    print("It grows to three nodes. The first pod is updated last.")
    release.render(nodes=3, **values)
    release.start(1, 2)
    assert pod.stop() == 0
    release.start(0)
    release.pods[0].admin("cluster balance --replication-factor 3 --execute")
    release.pods[0].admin("configs --alter --broker-defaults --add-config min.insync.replicas=2")
    assert release.pods[0].stop() == 0
    load.verify()


def bad_values() -> None:
    assert_refused("set image", "template", image="")
    assert_refused("nodes", "template", nodes=2)
    assert_refused("enabled", "template", tls={"enabled": True})
    assert_refused("needs auth.enabled", "template", auth={"enabled": False, "existingSecret": "a"})
    assert_refused("the chart sets it", "template", settings={"log.dirs": "/data"})


if __name__ == "__main__":
    isolate()
    {it.__name__: it for it in [three_nodes, one_node, bad_values]}[sys.argv[2]]()
