"""Serves librdkafka consumers to the scenarios in ../go/groups; see library_test.go there."""

import json
import os
import socketserver
import sys
import threading
import time
from functools import partial
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)

POLL_SECONDS = 0.25
COMMIT_ATTEMPTS = 5
LOCAL_FAILURES = (KafkaError._TIMED_OUT, KafkaError._TRANSPORT)
Json = dict[str, Any]


class Member(socketserver.StreamRequestHandler):
    """One consumer, which lives as long as its connection."""

    def handle(self) -> None:
        for line in self.rfile:
            request = json.loads(line)
            self.reply: Json = {"Changes": []}
            try:
                getattr(self, request["Do"])(request)
            except KafkaException as error:
                self.reply["Error"] = str(error)
            self.wfile.write(json.dumps(self.reply).encode() + b"\n")

    def open(self, request: Json) -> None:
        config = request["Config"]
        if "share.acknowledgement.mode" in config:
            self.consumer = ShareConsumer(config)
            self.consumer.subscribe([request["Topic"]])
            return
        if name := config.pop("transactional.id", None):
            servers = config["bootstrap.servers"]
            self.producer = Producer({"bootstrap.servers": servers, "transactional.id": name})
            self.producer.init_transactions()
        self.consumer = Consumer(config)
        self.consumer.subscribe(
            [request["Topic"]],
            on_assign=partial(self.report, "assigned"),
            on_revoke=partial(self.report, "revoked"),
            on_lost=partial(self.report, "lost"),
        )

    def report(self, kind: str, _: Consumer, partitions: list[TopicPartition]) -> None:
        now = time.time_ns() // 1000
        self.reply["Changes"] += [
            {"Kind": kind, "Partition": f"{it.topic}-{it.partition}", "Micros": now}
            for it in partitions
        ]

    def poll(self, _: Json) -> None:
        if isinstance(self.consumer, ShareConsumer):
            messages = list(self.consumer.poll(POLL_SECONDS))
        else:
            messages = self.consumer.consume(500, POLL_SECONDS)
        self.polled = [it for it in messages if not it.error()]
        self.reply["Error"] = "".join(str(it.error()) for it in messages if it.error())
        self.reply["Records"] = [
            {"Partition": it.partition(), "ID": int(it.value()), "Count": it.delivery_count()}
            for it in self.polled
        ]

    def next_offsets(self) -> list[TopicPartition]:
        ends = {(it.topic(), it.partition()): it.offset() + 1 for it in self.polled}
        return [TopicPartition(*partition, end) for partition, end in ends.items()]

    def commit(self, _: Json) -> None:
        # A late heartbeat response makes librdkafka reconnect, which times out a commit in flight.
        for retries_left in reversed(range(COMMIT_ATTEMPTS)):
            try:
                self.consumer.commit(offsets=self.next_offsets(), asynchronous=False)
                return
            except KafkaException as error:
                if error.args[0].code() not in LOCAL_FAILURES or not retries_left:
                    raise

    def copy(self, request: Json) -> None:
        self.producer.begin_transaction()
        for message in self.polled:
            self.producer.produce(request["Topic"], message.value())
        group = self.consumer.consumer_group_metadata()
        self.producer.send_offsets_to_transaction(self.next_offsets(), group)
        self.producer.commit_transaction()

    def acknowledge(self, request: Json) -> None:
        for message, verdict in zip(self.polled, request["Verdicts"], strict=True):
            self.consumer.acknowledge(message, verdict)
        self.reply["Codes"] = {
            it.partition: error.args[0].code() if error else 0
            for it, error in self.consumer.commit_sync().items()
        }

    def close(self, _: Json) -> None:
        self.consumer.close()


socketserver.ThreadingTCPServer.request_queue_size = 128
server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Member)
print(server.server_address[1], flush=True)
threading.Thread(target=server.serve_forever).start()
sys.stdin.read()
os._exit(0)
