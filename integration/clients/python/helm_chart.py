"""Renders the Helm chart and runs its pods under confluent-kafka: helm_chart.py OTTLA SCENARIO"""

import base64
import copy
import json
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml
from confluent_kafka import Consumer, Producer, TopicPartition
from pods import (
    DNS_CACHE_SECONDS,
    MACHINE,
    RELEASE,
    Manifest,
    Pod,
    isolate,
    relay,
    run,
    secret,
    wait_for,
)

BINARY = Path(sys.argv[1]).resolve()
BOOTSTRAP = "ottla-nodes.default.svc.cluster.local"
PARTITIONS = 3
ZONE = "topology.kubernetes.io/zone"
# The names that the manual lists.
INTERNAL_NAMES = f"DNS:ottla.default.svc.cluster.local,DNS:{BOOTSTRAP},DNS:*.{BOOTSTRAP}"


def helm(command: str, **values: object) -> str:
    defaults = {"image": "ottla:test", "dnsCacheSeconds": DNS_CACHE_SECONDS}
    Path("values.json").write_text(json.dumps(defaults | values))
    return run("helm", *command.split(), "ottla", RELEASE / "helm", "-f", "values.json")


def failure(action: Callable[[], object]) -> str:
    try:
        action()
    except RuntimeError as error:
        return str(error)
    raise AssertionError("it has succeeded")


def assert_refused(reason: str, command: str, **values: object) -> None:
    error = failure(lambda: helm(command, **values))
    assert reason in error, error


def login(passwords: Manifest) -> dict[str, str]:
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": base64.b64decode(passwords["data"]["admin-password"]).decode(),
    }


def issue_certificate(names: str = INTERNAL_NAMES) -> Manifest:
    """Returns a Secret with a new certificate."""
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 90"
    if not Path("ca.crt").exists():
        run(*f"{request} -subj /CN=ca -keyout ca.key -out ca.crt".split())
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
        self.read_back()

    def read_back(self) -> None:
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
        self.sources: dict[str, Manifest] = {}
        self.pods: dict[int, Pod] = {}

    def render(self, **values: object) -> None:
        manifests = filter(None, yaml.safe_load_all(helm("template", **values)))
        objects = {(it["kind"], it["metadata"]["name"]): it for it in manifests}
        self.objects = objects
        for (kind, name), manifest in objects.items():
            if kind in ["Secret", "ConfigMap"]:
                self.sources[name] = manifest
        self.spec = objects["StatefulSet", "ottla"]["spec"]
        # Pods start and resolve here without being ready, which Kubernetes allows only with these.
        assert self.spec["podManagementPolicy"] == "Parallel"
        assert objects["Service", self.spec["serviceName"]]["spec"]["publishNotReadyAddresses"]

    def create(self, index: int) -> Pod:
        manifest = copy.deepcopy(self.spec["template"])
        manifest["metadata"] |= {"name": f"ottla-{index}", "namespace": "default"}
        manifest["metadata"]["labels"]["apps.kubernetes.io/pod-index"] = str(index)
        manifest["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = f"ottla-{index}"
        manifest["metadata"]["labels"][ZONE] = f"zone-{index % 3}"
        manifest["spec"]["subdomain"] = self.spec["serviceName"]
        for template in self.spec["volumeClaimTemplates"]:
            name = template["metadata"]["name"]
            claim = {"claimName": f"{name}-ottla-{index}"}
            manifest["spec"]["volumes"].append({"name": name, "persistentVolumeClaim": claim})
        self.pods[index] = Pod(BINARY, manifest, self.sources)
        return self.pods[index]

    def start(self, *indexes: int) -> None:
        for index in indexes:
            self.create(index).start()
        self.wait_until_ready()

    def expose(self, service: str, address: str) -> None:
        """Routes a Service's node port, or else its port, to the first pod that it selects."""
        spec = self.objects["Service", service]["spec"]
        assert spec["publishNotReadyAddresses"]
        [port] = spec["ports"]

        def target() -> tuple[str, int]:
            wanted = spec["selector"].items()
            pod = next(it for it in self.pods.values() if wanted <= it.metadata["labels"].items())
            return pod.address, port["port"]

        relay(socket.create_server((address, port.get("nodePort", port["port"]))), target)

    def run_job(self, name: str) -> None:
        manifest = self.objects["Job", name]["spec"]["template"]
        manifest["metadata"] |= {"name": name, "namespace": "default"}
        pod = Pod(BINARY, manifest, self.sources)
        pod.complete(pod.container)

    def wait_until_ready(self) -> None:
        for pod in self.pods.values():
            wait_for(f"{pod.name} is ready", pod.is_ready)


def three_nodes() -> None:
    release = Release()
    release.sources["tls"] = issue_certificate()
    tls = {"existingSecret": "tls"}
    settings = {"offsets.topic.num.partitions": 1}
    release.render(tls=tls, settings=settings)
    first = release.create(0)
    first.start()
    wait_for("a pod without a quorum is live", lambda: first.passes("livenessProbe"))
    assert not first.is_ready()
    release.start(1, 2)
    encryption = {"security.protocol": "SASL_SSL", "ssl.ca.location": "ca.crt"}
    load = Load(first, login(release.sources["ottla-auth"]) | encryption)

    print("A renewed certificate needs no restart.")
    release.sources["tls"] = issue_certificate()
    first.volume("tls")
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
    assert release.pods[0].stop() == 0
    load.verify()


def five_nodes() -> None:
    release = Release()
    release.sources["public"] = issue_certificate("DNS:*.outside.test")
    plain = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="secret";'
    release.sources["users"] = secret({"jaas": plain})
    release.sources["auth"] = secret({"admin-password": "first", "node-password": "second"})
    public = {"type": "LoadBalancer", "port": 9095, "host": "kafka-{id}.outside.test"}
    values = {
        "auth": {"existingSecret": "auth", "mechanisms": ["SCRAM-SHA-256"]},
        "racks": {"enabled": True},
        "externalListeners": {
            "public": public | {"tlsSecret": "public", "mechanisms": ["PLAIN"]},
            "office": {"type": "NodePort", "port": 9096, "nodePort": 30090},
        },
        "settings": {"offsets.topic.num.partitions": 1, "super.users": "User:ops"},
        "secretSettings": {
            "listener.name.public.plain.sasl.jaas.config": {"name": "users", "key": "jaas"}
        },
    }
    release.render(nodes=5, **values)
    unlabelled = release.create(0)
    del unlabelled.metadata["labels"][ZONE]
    assert "set racks.kubectlImage" in failure(lambda: unlabelled.complete(unlabelled.container))
    for number, name in enumerate(["bootstrap", *"01234"], 1):
        release.expose(f"ottla-office-{name}", MACHINE)
        release.expose(f"ottla-public-{name}", f"127.0.1.{number}")
        Pod.dns.publish(f"kafka-{name}.outside.test", f"127.0.1.{number}")
    release.start(*range(5))
    first = release.pods[0]

    print("Outside clients get outside addresses, and each partition is in three zones.")
    first.admin("topics --create --topic wide --partitions 6")
    outside = {
        "bootstrap.servers": "kafka-bootstrap.outside.test:9095",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": "ca.crt",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "ops",
        "sasl.password": "secret",
    }
    load = Load(first, outside)
    metadata = load.producer.list_topics(timeout=60)
    hosts = {it.id: it.host for it in metadata.brokers.values()}
    assert hosts == {index: f"kafka-{index}.outside.test" for index in range(5)}, hosts
    placement = [it.replicas for it in metadata.topics["wide"].partitions.values()]
    assert all({node % 3 for node in it} == {0, 1, 2} for it in placement), placement
    assert any(4 in it for it in placement), placement
    office = {"bootstrap.servers": f"{MACHINE}:30090", "sasl.mechanism": "SCRAM-SHA-256"}
    brokers = Producer(login(release.sources["auth"]) | office).list_topics(timeout=60).brokers
    assert all((it.host, it.port) == (MACHINE, 30091 + it.id) for it in brokers.values())
    assert first.admin("cluster status").count("broker,controller") == 3

    print("Pods that are removed without a drain bring their records back.")
    first.admin("topics --create --topic stranded --replica-assignment 3:4")
    results: list[object] = []
    load.producer.produce("stranded", "kept", on_delivery=lambda error, _: results.append(error))
    wait_for("the record is acknowledged", lambda: results == [None])
    for index in [4, 3]:
        release.pods[index].process.terminate()
    for index in [4, 3]:
        assert release.pods[index].stop() == 0
    assert "stranded" in failure(lambda: first.admin("cluster decommission 4"))
    release.start(3, 4)
    read_first = "console-consumer --topic stranded --from-beginning --max-messages 1"
    assert "kept" in first.admin(f"{read_first} --timeout-ms 120000")
    load.wait_for_progress()

    print("It shrinks to three nodes, without a restart of those.")
    template = release.spec["template"]
    release.render(nodes=3, shrinkFrom=5, **values)
    assert release.spec["template"] == template
    release.run_job("ottla-drain")
    for index in [4, 3]:
        assert release.pods[index].stop() == 0
    release.run_job("ottla-unregister")
    assert "Status: healthy" in first.admin("cluster status")

    print("It grows again, onto a volume that was left.")
    release.render(nodes=4, **values)
    returned = release.create(3)
    returned.start()
    wait_for("ottla-3 is ready", returned.is_ready)
    first.admin("cluster balance --execute")
    load.config |= login(release.sources["auth"]) | office
    load.verify()


def pod_settings() -> None:
    release = Release()
    other = {"topologyKey": "shelf", "labelSelector": {"matchLabels": {"app": "database"}}}
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    release.render(
        affinity={"podAntiAffinity": {required: [other]}},
        podLabels={"team": "data"},
        priorityClassName="high",
        initContainers=[{"name": "prepare"}],
        extraContainers=[{"name": "agent"}],
        serviceAccount={"create": True, "annotations": {"role": "backup"}},
        serviceMonitor={"enabled": True, "endpoint": {"interval": "15s"}},
        settings={"super.users": "User:ops"},
        backup={"url": "s3://bucket/shop"},
    )
    metadata = release.spec["template"]["metadata"]
    assert "super.users=User:ops;User:admin" in metadata["annotations"]["ottla/server.properties"]
    pod = release.spec["template"]["spec"]
    terms = pod["affinity"]["podAntiAffinity"][required]
    assert [it["topologyKey"] for it in terms] == ["shelf", "kubernetes.io/hostname"]
    containers = pod["initContainers"] + pod["containers"]
    assert [it["name"] for it in containers] == ["prepare", "restore", "ottla", "agent"]
    assert pod["priorityClassName"] == "high"
    assert release.objects["ServiceAccount", pod["serviceAccountName"]]["metadata"]["annotations"]
    [endpoint] = release.objects["ServiceMonitor", "ottla"]["spec"]["endpoints"]
    assert (endpoint["port"], endpoint["interval"]) == ("metrics", "15s")

    print("The fields that Kubernetes cannot change are as in the first release.")
    labels = {"app.kubernetes.io/name": "ottla", "app.kubernetes.io/instance": "ottla"}
    assert metadata["labels"] == labels | {"team": "data"}
    assert release.spec["selector"] == {"matchLabels": labels}
    assert release.spec["serviceName"] == "ottla-nodes"
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    assert release.spec["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": claim}]


def bad_values() -> None:
    assert_refused("set image", "template", image="")
    assert_refused("nodes", "template", nodes=2)
    assert_refused("enabled", "template", tls={"enabled": True})
    assert_refused("needs auth.enabled", "template", auth={"enabled": False, "existingSecret": "a"})
    assert_refused("the chart sets it", "template", settings={"log.dirs": "/data"})
    assert_refused("below its three voters", "template", nodes=1, shrinkFrom=3)
    assert_refused("need backup.url", "template", backup={"restore": "--confirm 1"})
    assert_refused("set ingress.host", "template", ingress={"enabled": True})
    ingress = {"enabled": True, "host": "kafka.outside.test"}
    assert_refused("full access", "template", ingress=ingress, auth={"enabled": False})
    assert_refused("ingress.allowPlaintext", "template", ingress=ingress)
    relative = {"url": "s3://bucket/shop", "restore": "--confirm 1 --time 10m"}
    assert_refused("write backup.restore", "template", backup=relative)
    listener = {"type": "LoadBalancer", "port": 9095, "host": "kafka-{id}.outside.test"}
    changes: dict[str, Manifest] = {
        "port is taken": {"port": 9094},
        "its own address": {"host": "kafka.outside.test"},
        "set nodePort": {"type": "NodePort"},
        "full access": {},
    }
    for reason, change in changes.items():
        listeners = {"public": listener | change}
        assert_refused(reason, "template", externalListeners=listeners, auth={"enabled": False})
    assert_refused("allowPlaintext", "template", externalListeners={"public": listener})


if __name__ == "__main__":
    isolate()
    scenarios = [three_nodes, one_node, five_nodes, pod_settings, bad_values]
    {it.__name__: it for it in scenarios}[sys.argv[2]]()
