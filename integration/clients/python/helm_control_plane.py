"""Installs and upgrades the chart against Kubernetes' own API server and controllers.

    helm_control_plane.py OTTLA SCENARIO

This covers what `helm template` cannot: lookups, validation, the order of updates and evictions.
It is part of the full tier, and needs `.ci/setup --full`.
"""

import http.client
import json
import secrets
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

from helm_chart import BINARY, ZONE, Load, assert_refused, helm, login
from pods import KUBECTL_IMAGE, SUBNET, Manifest, Pod, isolate, run, secret, wait_for

TOKEN = secrets.token_hex()
NAMESPACE = "/api/v1/namespaces/default"
CERTIFICATE = "certs/apiserver.crt"
UPGRADE = "upgrade --install --wait"
NO_IMAGE = "ottla:mistyped"


def api(method: str, path: str, body: object = None) -> Any:
    context = ssl.create_default_context(cafile=CERTIFICATE)
    connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=context)
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
    connection.request(method, NAMESPACE + path, json.dumps(body) if body else None, headers)
    return json.load(connection.getresponse())


def kubectl(arguments: str) -> bool:
    command = ["kubectl", *arguments.split()]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def spawn(command: str) -> None:
    with open(f"{command.split()[0]}.log", "w") as log:
        subprocess.Popen(command.split(), stdout=log, stderr=log)


def start_control_plane() -> None:
    Path("tokens").write_text(f"{TOKEN},test,test,system:masters\n")
    run("openssl", "genrsa", "-out", "accounts.key")
    spawn("etcd --unsafe-no-fsync")
    spawn(
        "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=certs"
        f" --bind-address=127.0.0.1 --advertise-address={SUBNET}.1 --token-auth-file=tokens"
        " --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
        " --service-account-issuer=https://localhost --authorization-mode=RBAC"
    )
    server = f"--server=https://127.0.0.1:6443 --certificate-authority={CERTIFICATE}"
    assert kubectl(f"config set-cluster test {server}")
    assert kubectl(f"config set-credentials test --token={TOKEN}")
    assert kubectl("config set-context test --cluster=test --user=test")
    assert kubectl("config use-context test")
    label = "label namespace default pod-security.kubernetes.io/enforce=restricted"
    # The controller manager exits unless the API server is healthy within ten seconds.
    wait_for("the API server", lambda: kubectl("get --raw /healthz") and kubectl(label))
    spawn(
        "kube-controller-manager --kubeconfig=.kube/config --leader-elect=false --secure-port=0"
        " --controllers=statefulset,disruption,serviceaccount,garbagecollector,job,pvc-protection"
        f",root-ca-cert-publisher --root-ca-file={CERTIFICATE}"
    )


class Kubelet:
    """Runs the API server's pods, and reports their readiness."""

    def __init__(self) -> None:
        self.pods: dict[str, Pod] = {}
        self.ready: set[str] = set()
        self.fewest_ready = 0
        self.machines = 9
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        while True:
            for manifest in api("GET", "/pods")["items"]:
                self.reconcile(manifest["metadata"]["name"], manifest)
                self.fewest_ready = min(self.fewest_ready, len(self.ready))
            time.sleep(0.5)

    def reconcile(self, name: str, manifest: Manifest) -> None:
        if name not in self.pods:
            if "deletionTimestamp" not in manifest["metadata"] and self.can_start(manifest):
                self.start(name, manifest)
        elif "deletionTimestamp" in manifest["metadata"]:
            self.ready.discard(name)
            self.pods.pop(name).stop()
            api("DELETE", f"/pods/{name}?gracePeriodSeconds=0")
        elif manifest["spec"]["restartPolicy"] == "Never":
            if (code := self.pods[name].process.poll()) is not None:
                phase = "Succeeded" if code == 0 else "Failed"
                api("PATCH", f"/pods/{name}/status", {"status": {"phase": phase}})
        elif self.pods[name].passes("readinessProbe") != (name in self.ready):
            conditions = [{"type": "Ready", "status": str(name not in self.ready)}]
            status = {"phase": "Running", "conditions": conditions}
            api("PATCH", f"/pods/{name}/status", {"status": status})
            self.ready ^= {name}

    def can_start(self, manifest: Manifest) -> bool:
        index = int(manifest["metadata"]["labels"].get("apps.kubernetes.io/pod-index", "0"))
        return index < self.machines and manifest["spec"]["containers"][0]["image"] != NO_IMAGE

    def start(self, name: str, manifest: Manifest) -> None:
        index = manifest["metadata"]["labels"].get("apps.kubernetes.io/pod-index", "0")
        machine = manifest["spec"]["nodeName"] = f"machine-{index}"
        binding = {"metadata": {"name": name}, "target": {"name": machine}}
        api("POST", f"/pods/{name}/binding", binding)
        sources = api("GET", "/secrets")["items"]
        sources += [it | {"kind": "ConfigMap"} for it in api("GET", "/configmaps")["items"]]
        known = {it["metadata"]["name"]: it for it in sources}
        account = manifest["spec"]["serviceAccountName"]
        issued = api("POST", f"/serviceaccounts/{account}/token", {"spec": {}})
        known["token"] = secret({"token": issued["status"]["token"]})
        self.pods[name] = Pod(BINARY, manifest, known)
        self.pods[name].share_port(6443)
        self.pods[name].start()

    def wait_for_ready(self, count: int) -> None:
        wait_for(f"{count} pods are ready", lambda: len(self.ready) == count)


def may_evict(name: str) -> bool:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    response = api("POST", f"/pods/{name}/eviction?dryRun=All", eviction)
    assert response["code"] in (201, 429), response
    return bool(response["code"] == 201)


def updates() -> None:
    start_control_plane()
    kubelet = Kubelet()
    helm(UPGRADE, nodes=1)
    passwords = api("GET", "/secrets/ottla-auth")
    assert "cluster balance" in helm(UPGRADE)
    kubelet.wait_for_ready(3)
    first = kubelet.pods["ottla-0"]
    load = Load(first, login(passwords))

    print("A bad setting stops at one pod, and its correction replaces one pod at a time.")
    kubelet.fewest_ready = 3
    helm("upgrade", settings={"num.partitions": "many"})
    wait_for("the error", lambda: "num.partitions" in Path("ottla-2.log").read_text())
    load.wait_for_progress()
    helm(UPGRADE, settings={"num.partitions": 2})
    kubelet.wait_for_ready(3)
    assert kubelet.pods["ottla-0"] is not first
    assert kubelet.fewest_ready == 2
    load.wait_for_progress()

    print("Harmful changes are refused.")
    assert_refused("set nodes=3", "upgrade", nodes=1)
    assert_refused("cannot reach each other", "upgrade", auth={"enabled": False})
    assert_refused("Forbidden", "upgrade", storage={"size": "20Gi"})
    assert kubectl("create secret generic own --from-literal=admin-password=a,b")
    assert_refused("needs the key admin-password", "upgrade", auth={"existingSecret": "own"})
    helm("upgrade --dry-run=server", auth={"existingSecret": "ottla-auth"})
    Path("secret.yaml").write_text(helm("template --show-only templates/secret.yaml"))
    assert not kubectl("apply -f secret.yaml")
    wait_for("the budget allows an eviction", lambda: may_evict("ottla-1"))
    kubelet.pods["ottla-0"].process.kill()
    wait_for("the budget allows none", lambda: not may_evict("ottla-1"))
    assert_refused("ottla-0 is not ready", "upgrade")
    helm("upgrade --dry-run=server", allowOutage=True)
    load.wait_for_progress()

    print("Passwords and records outlive the release.")
    run("helm", "uninstall", "ottla")
    wait_for("all pods are gone", lambda: not api("GET", "/pods")["items"])
    helm(UPGRADE)
    assert api("GET", "/secrets/ottla-auth")["data"] == passwords["data"]
    load.verify()


def scaling() -> None:
    start_control_plane()
    for index in range(4):
        metadata = {"name": f"machine-{index}", "labels": {ZONE: f"zone-{index % 3}"}}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": metadata}
        Path("node.json").write_text(json.dumps(node))
        assert kubectl("create -f node.json")
    kubelet = Kubelet()
    values = {
        "racks": {"enabled": True, "kubectlImage": KUBECTL_IMAGE},
        "serviceAccount": {"create": True},
        "externalListeners": {"office": {"type": "NodePort", "port": 9095, "nodePort": 30090}},
        "settings": {"offsets.topic.num.partitions": 1},
    }
    helm(UPGRADE, nodes=3, **values)
    kubelet.wait_for_ready(3)
    first = kubelet.pods["ottla-0"]
    assert "broker.rack=zone-2" in first.admin("configs --describe --all --broker 2")
    assert "cluster balance" in helm(UPGRADE, nodes=4, **values)
    kubelet.wait_for_ready(4)
    load = Load(first, login(api("GET", "/secrets/ottla-auth")))

    print("A broker stays while its replicas have nowhere to go.")
    first.admin("topics --create --topic wide --replication-factor 4")
    assert_refused("pre-upgrade", UPGRADE, nodes=3, **values)
    assert "deletionTimestamp" not in api("GET", "/pods/ottla-3")["metadata"]
    first.admin("topics --delete --topic wide")
    helm(UPGRADE, nodes=3, **values)
    kubelet.wait_for_ready(3)
    assert kubelet.pods["ottla-0"] is first
    status = first.admin("cluster status")
    assert "ottla-3" not in status and "Status: healthy" in status, status
    load.verify()


def wait_for_pods(count: int) -> None:
    wait_for(f"{count} pods exist", lambda: len(api("GET", "/pods")["items"]) == count)


def corrections() -> None:
    start_control_plane()
    kubelet = Kubelet()

    print("A mistyped image and storage class, and too many nodes, are mended by one upgrade.")
    helm("install", image=NO_IMAGE, nodes=4, storage={"className": "mistyped"})
    wait_for_pods(4)
    ingress = {"enabled": True, "host": "kafka.example.com", "tlsSecret": "public"}
    helm(UPGRADE, ingress=ingress)
    kubelet.wait_for_ready(3)
    assert "storageClassName" not in api("GET", "/persistentvolumeclaims/data-ottla-0")["spec"]
    assert kubectl("get ingress ottla")

    print("So is an outage after a forced update, without loss.")
    load = Load(kubelet.pods["ottla-0"], login(api("GET", "/secrets/ottla-auth")))
    load.wait_for_progress()
    claim = api("GET", "/persistentvolumeclaims/data-ottla-0")["metadata"]["uid"]
    helm("upgrade", image=NO_IMAGE)
    assert kubectl("delete pods --all")
    kubelet.wait_for_ready(0)
    helm(UPGRADE)
    kubelet.wait_for_ready(3)
    assert api("GET", "/persistentvolumeclaims/data-ottla-0")["metadata"]["uid"] == claim
    load.verify()


def laptop() -> None:
    start_control_plane()
    kubelet = Kubelet()
    kubelet.machines = 1
    helm("install")
    wait_for_pods(3)
    wait_for("the first node", lambda: Path("data-ottla-0/data").exists())
    # The storage class of a laptop may bind a claim before its pod has a machine.
    api("PATCH", "/persistentvolumeclaims/data-ottla-1", {"spec": {"volumeName": "local-1"}})
    helm(UPGRADE, nodes=1)
    kubelet.wait_for_ready(1)
    kubelet.pods["ottla-0"].admin("topics --create --topic orders")
    helm("upgrade --dry-run=server", nodes=1)

    print("Without its pod, a bound claim may hold anything.")
    run("helm", "uninstall", "ottla")
    wait_for_pods(0)
    assert_refused("delete the claims", "install", nodes=1)
    assert kubectl("delete pvc data-ottla-1")
    helm(UPGRADE, nodes=1)
    kubelet.wait_for_ready(1)
    assert "orders" in kubelet.pods["ottla-0"].admin("topics --list")


if __name__ == "__main__":
    isolate()
    {it.__name__: it for it in [updates, scaling, corrections, laptop]}[sys.argv[2]]()
