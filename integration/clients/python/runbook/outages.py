"""Faults that refuse producers. `cluster status` must fail, and `doctor` must name the cause."""

from contextlib import suppress

from applications import new_key
from cluster import eventually, expect, kill
from confluent_kafka import KafkaException
from procedures import procedure
from shop import SESSION_SECONDS, Shop


def check_reported(shop: Shop, cause: str) -> None:
    """Waits until a producer has been refused for two session timeouts, and then asks once."""
    clients = shop.clients()

    def expect_refused() -> None:
        with suppress(KafkaException):
            clients.send(clients.producer(2 * SESSION_SECONDS), "orders", [new_key("refused")])
            expect(False, "the cluster still accepts records")

    eventually(expect_refused)
    status = shop.cluster.attempt("cluster status")
    assert status.returncode != 0, status
    errors = [it for it in shop.cluster.complaints() if it.startswith("error")]
    assert any(cause in it for it in errors), errors


@procedure(is_seeded=False)
def another_program_fills_the_disks(shop: Shop) -> None:
    assert shop.host.is_strict, "this needs small disks"
    ballast = [node.data / "ballast" for node in shop.cluster.nodes]
    for path in ballast:
        with path.open("wb", buffering=0) as file, suppress(OSError):
            while file.write(bytes(1 << 20)):
                pass
    check_reported(shop, "disk full")
    for path in ballast:
        path.unlink()


@procedure(sizes=(3,), is_seeded=False)
def most_controllers_are_lost(shop: Shop) -> None:
    lost = (shop.cluster.controllers or shop.cluster.nodes)[1:]
    for node in lost:
        kill(node.process)
    check_reported(shop, "quorum lost")
    for node in lost:
        node.launch()
    for node in lost:
        eventually(node.expect_started)
