"""Work that an operator does while a node stays down."""

import shutil

from applications import new_key
from audit import read
from cluster import Node, eventually, expect, kill
from procedures import procedure
from shop import Shop


def start_again(node: Node) -> None:
    node.launch()
    eventually(node.expect_started)


@procedure(sizes=(3,), is_seeded=False)
def trim_beside_a_stopped_node(shop: Shop) -> None:
    """The trim is not confirmed while the node may still lead, and is repeated when it is back."""
    cluster, topic = shop.cluster, f"scratch{next(shop.numbers)}"
    leader, follower = cluster.nodes[:2]
    replicas = "--replica-assignment 1:2 --config min.insync.replicas=2"
    cluster.run(f"topics --create --topic {topic} {replicas}")
    clients = shop.clients()
    keys = [new_key(topic) for _ in range(5)]
    clients.send(clients.producer(), topic, keys)
    follower.stop()
    unconfirmed = cluster.attempt(f"trim {topic} --offset 3")
    assert unconfirmed.returncode != 0, unconfirmed
    assert "not yet on every replica" in leader.log.read_text(), "the leader does not log the trim"
    start_again(follower)
    cluster.run(f"trim {topic} --offset 3")
    leader.stop()
    eventually(lambda: expect(len(read(clients, [topic])[topic]) == 2, "trimmed records are back"))
    start_again(leader)
    cluster.run(f"topics --delete --topic {topic}")


@procedure(sizes=(3,), is_seeded=False)
def replacement_gets_a_new_id(shop: Shop) -> None:
    """A voter's replacement has its address but a new id. It gets no vote, and is set right."""
    node = shop.cluster.nodes[2]
    kill(node.process)
    shutil.rmtree(node.data)
    file = shop.host.home / node.file
    settings = file.read_text()
    file.write_text(settings.replace("node.id=3", "node.id=4").replace(",3@", ",4@"))
    node.launch()

    def expect_warning() -> None:
        logs = "".join(it.log.read_text() for it in shop.cluster.nodes[:2])
        expect("another voter has its address" in logs, "no controller names the slip")

    eventually(expect_warning)
    shop.work()
    kill(node.process)
    shutil.rmtree(node.data)
    file.write_text(settings)
    start_again(node)
    shop.cluster.run("cluster decommission 4")
