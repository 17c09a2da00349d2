"""Tests with a broker each. Install Ottla's wheel and requirements.txt, then run `pytest`."""

import json
from urllib.request import urlopen

import pytest
from confluent_kafka import Consumer, Producer
from ottla import Broker, StartError


@pytest.mark.parametrize("table", range(50))
def test_billing_sees_only_the_order_of_this_test(ottla: Broker, table: int) -> None:
    order = f"one espresso for table {table}".encode()
    address = {"bootstrap.servers": ottla.bootstrap_servers}
    producer = Producer(address)
    producer.produce("orders", order)
    assert producer.flush(30) == 0

    with Consumer({**address, "group.id": "billing", "auto.offset.reset": "earliest"}) as consumer:
        consumer.subscribe(["orders"])
        record = consumer.poll(30)
        assert record is not None
        assert (record.offset(), record.value()) == (0, order)


@pytest.mark.ottla({"num.partitions": 3})
def test_a_marker_changes_settings(ottla: Broker) -> None:
    producer = Producer({"bootstrap.servers": ottla.bootstrap_servers})
    producer.produce("orders", b"one espresso")
    assert producer.flush(30) == 0
    assert len(producer.list_topics(timeout=30).topics["orders"].partitions) == 3


def test_the_schema_registry_starts_empty(ottla: Broker) -> None:
    with urlopen(f"{ottla.http_url}/subjects") as response:
        assert json.load(response) == []


def test_an_invalid_setting_is_named() -> None:
    with pytest.raises(StartError, match="num.partitions"):
        Broker({"num.partitions": "many"})
