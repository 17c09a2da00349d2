"""The broker's CPU time for the schema registry and for the console's topic list."""

import json
import statistics
import time
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection

from .cluster import Cluster, Setup
from .run import Figures, Run
from .tools import require

FIELDS = {f"field{it}": ("long", "string")[it % 2] for it in range(10)}
LOOKUPS = [
    "GET /schemas/ids/{}",
    "GET /subjects/t{}-value/versions/latest",
    "POST /subjects/t{}-value",
]
VALIDATIONS = [
    "confluent.value.schema.validation=false",
    "confluent.value.schema.validation=true",
    "ottla.value.payload.validation=true",
]


def schema(number: int) -> dict[str, str]:
    """The body that registers or looks up a schema."""
    fields = [{"name": name, "type": kind} for name, kind in FIELDS.items()]
    return {"schema": json.dumps({"type": "record", "name": f"R{number}", "fields": fields})}


def schemas(run: Run, subjects: int = 1000, records: int = 200_000) -> None:
    """Lookups among Avro schemas of ten fields, and the validation of records of about 110 bytes.

    Each connection keeps one request in flight. A producer writes --records at a time.
    """

    def look_up(route: str, connections: int, cluster: Cluster) -> Figures:
        (method, path), before, count = route.split(), cluster.cpu_seconds(), 0
        with ExitStack() as stack:
            links = (HTTPConnection("127.0.0.1", cluster.http_ports[0]) for _ in range(connections))
            pool = [stack.enter_context(closing(it)) for it in links]
            for _ in run.lasting():
                for link in pool:
                    count, number = count + 1, count % subjects + 1
                    body = json.dumps(schema(number)).encode() if method == "POST" else None
                    link.request(method, path.format(number), body)
                for response in (link.getresponse() for link in pool):
                    require(response.status == 200, response.read().decode())
        return {"cpu_us": (cluster.cpu_seconds() - before) * 1e6 / count}

    def validate(topic: str, cluster: Cluster) -> Figures:
        value = {name: 10**9 if kind == "long" else "x" * 15 for name, kind in FIELDS.items()}
        lines, before = f"{json.dumps(value)}\n" * records, cluster.cpu_seconds()
        calls = [cluster.call(f"produce {topic} --schema latest", lines) for _ in run.lasting()]
        return {"cpu_us": (cluster.cpu_seconds() - before) * 1e6 / (len(calls) * records)}

    with run.cluster(Setup(http=True)) as cluster:
        for number in range(1, max(subjects, len(VALIDATIONS)) + 1):
            cluster.request(f"POST /subjects/t{number}-value/versions", schema(number))
        for route in LOOKUPS:
            for count in (1, 16):
                run.turns(f"{route}, {count} at once", [cluster], partial(look_up, route, count))
        for number, setting in enumerate(VALIDATIONS, 1):
            cluster.call(f"topics --create --topic t{number} --partitions 1 --config {setting}")
            run.turns(setting, [cluster], partial(validate, f"t{number}"))


def topic_list(run: Run, partitions: int = 10_000) -> None:
    """The console's list of empty topics with --partitions in all, with their offsets and sizes."""

    def measure(topics: int, cluster: Cluster) -> Figures:
        times, before = [], cluster.cpu_seconds()
        for _ in run.lasting():
            began = time.monotonic()
            rows = cluster.request("GET /api/topics")
            times.append(1e3 * (time.monotonic() - began))
            require(
                [(it["records"], it["bytes"]) for it in rows] == [(0, 0)] * topics, "wrong list"
            )
        cpu = 1e3 * (cluster.cpu_seconds() - before) / len(times)
        return {"first_ms": times[0], "ms": statistics.median(times), "cpu_ms": cpu}

    for each in (100, 4):
        with run.cluster(Setup(http=True)) as cluster:
            for index in range(topics := max(partitions // each, 1)):
                cluster.request("POST /api/topics", {"name": f"topic-{index}", "partitions": each})
            run.turns(f"{topics}-topics", [cluster], partial(measure, topics))
