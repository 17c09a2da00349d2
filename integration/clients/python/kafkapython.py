"""kafka-python under test: `kafkapython.py HOST:PORT`."""

import sys
import threading
import time

from kafka import ConsumerRebalanceListener, KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka import OffsetAndMetadata, TopicPartition
from kafka.admin import NewTopic
from kafka.errors import KafkaConnectionError, KafkaError

from common import Delivery, Tally, asked_to_stop, emit, key_of, pause, serve, swallow_stop, value_of

BOOTSTRAP = sys.argv[1]


def create(command):
    admin = KafkaAdminClient(bootstrap_servers=BOOTSTRAP)
    topic = NewTopic(command["topic"], command["partitions"], 1)
    admin.create_topics([topic])
    admin.close()


def produce(command):
    codec = command["codec"]
    acks = command["acks"]
    producer = KafkaProducer(
        bootstrap_servers=BOOTSTRAP,
        acks=acks if acks == "all" else int(acks),
        compression_type=None if codec == "none" else codec,
        enable_idempotence=command["idempotence"],
        linger_ms=5,
        batch_size=65536,
    )
    first, base = command.get("first", 0), command.get("timestamp")
    futures = []
    for number in range(first, first + command["count"]):
        when = base + number if base else None
        value = value_of(number)
        futures.append(producer.send(command["topic"], value, key_of(number), timestamp_ms=when))
        if wait := pause(command, number):
            time.sleep(wait)
    producer.flush(60)
    for future in futures:
        future.get(30)
    producer.close()
    return {"acked": len(futures)}


def read(command):
    topic, place = command["topic"], command.get("from", {})
    client = KafkaConsumer(bootstrap_servers=BOOTSTRAP, enable_auto_commit=False, group_id=None)
    tally = Tally()
    try:
        partitions = [TopicPartition(topic, p) for p in sorted(client.partitions_for_topic(topic))]
        client.assign(partitions)
        ends = client.end_offsets(partitions)
        if "offset" in place:
            client.seek_to_end(*partitions)
            for p in partitions:
                client.seek(p, place["offset"])
        elif "timestamp" in place:
            found = client.offsets_for_times({p: place["timestamp"] for p in partitions})
            for p, at in found.items():
                client.seek(p, ends[p] if at is None else at.offset)
        else:
            client.seek_to_beginning(*partitions)
        while any(client.position(p) < ends[p] for p in partitions):
            for p, records in client.poll(500, max_records=10_000).items():
                for r in records:
                    tally.add(p.partition, r.offset, r.timestamp, r.key, r.value)
    finally:
        client.close()
    return tally.result()


class Assignments(ConsumerRebalanceListener):
    def on_partitions_revoked(self, revoked):
        pass

    def on_partitions_assigned(self, assigned):
        emit("assigned", partitions=[p.partition for p in assigned])


def member(command):
    client = KafkaConsumer(
        bootstrap_servers=BOOTSTRAP,
        group_id=command["group"],
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        session_timeout_ms=6000,
        heartbeat_interval_ms=500,
    )
    delivery = Delivery(command)
    client.subscribe([command["topic"]], listener=Assignments())
    while not asked_to_stop():
        # long: if a poll ends between the answers to its JoinGroup and SyncGroup, kafka-python 3.0
        # forgets to finish joining, sends no heartbeat and is put out of the group
        try:
            polled = client.poll(3000, max_records=1000)
        except KafkaConnectionError:
            continue  # the broker is between its stop and its start: poll says so, and tries again
        records = [(r.partition, r.offset, r.value) for part in polled.values() for r in part]
        if not records:
            continue
        if delivery.deliver(records):
            threading.Event().wait()
        try:
            client.commit()
            delivery.committed(records)
        except KafkaError:
            pass  # a rebalance came between: the records come again, to whoever has the partition
    swallow_stop()
    client.close()


PRODUCERS = {}


def transaction(command):
    """One step of a named transactional producer."""
    name, step = command["producer"], command["step"]
    if step == "init":
        PRODUCERS[name] = KafkaProducer(
            bootstrap_servers=BOOTSTRAP,
            transactional_id=command["id"],
            transaction_timeout_ms=command["timeout_ms"],
        )
    producer = PRODUCERS[name]
    try:
        match step:
            case "init":
                producer.init_transactions()
            case "begin":
                producer.begin_transaction()
            case "send":
                producer.send(command["topic"], command["value"].encode()).get(60)
            case "consume":
                return {"value": consume_in_transaction(producer, command)}
            case "commit":
                producer.commit_transaction()
            case "abort":
                producer.abort_transaction()
            case "close":
                PRODUCERS.pop(name).close(1)
    except KafkaError as error:
        return {"refused": repr(error)}


def reader(**more):
    return KafkaConsumer(
        bootstrap_servers=BOOTSTRAP,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        fetch_max_wait_ms=50,
        **more,
    )


def consume_in_transaction(producer, command):
    client = reader(group_id=command["group"])
    client.subscribe([command["topic"]])
    record = next(client)
    offsets = {TopicPartition(record.topic, 0): OffsetAndMetadata(record.offset + 1, "", -1)}
    producer.send_offsets_to_transaction(offsets, client.group_metadata())
    client.close()
    return record.value.decode()


def values(command):
    """Reads a topic's only partition until a poll has returned the value `last`."""
    client = reader(isolation_level=command["isolation"])
    client.assign([TopicPartition(command["topic"], 0)])
    found = []
    while command["last"] not in found:
        found += [r.value.decode() for part in client.poll(100).values() for r in part]
    client.close()
    return {"values": found}


serve({
    "create": create,
    "produce": produce,
    "read": read,
    "member": member,
    "transaction": transaction,
    "values": values,
})
