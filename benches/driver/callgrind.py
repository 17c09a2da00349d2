"""Counts a broker's instructions with callgrind. CPU steal does not change such counts."""

import json
import re
import shlex
from collections import Counter
from contextlib import suppress
from functools import partial

from confluent_kafka import admin

from .cluster import Cluster, Setup
from .run import Figures, Run, median
from .tools import Failure, call, require, wait

CALLGRIND = "--quiet --tool=callgrind --demangle=no --instr-atstart=no --compress-strings=no"
ALLOCATORS = ("mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned")
APPLICATION = "application --partitions 12 --rate"
ONE_AT_A_TIME = "produce --connections 1 --in-flight 1"
LOADS = {
    1: [
        f"{APPLICATION} 1000",
        f"{APPLICATION} 3000 --compression-type lz4",
        f"{ONE_AT_A_TIME} --batch-records 1",
        f"{ONE_AT_A_TIME} --batch-records 150",
        "produce --connections 4 --in-flight 10 --batch-records 1 --partitions 2",
        "consume --fill 2e7 --record-size 1000 --batch-records 16"
        + " --max-partition-fetch-bytes 16384",
    ],
    3: [f"{APPLICATION} 300 --replication-factor 3"],
}
TOPIC = "team-0042.orders.created-v1"
AUTHORIZER = """authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    allow.everyone.if.no.acl.found=true"""
# The fetches come first, so that they find the same records on every broker.
ACL_LOADS = {
    "fetch-16KB": "consume --fill 2e6 --fetch-max-bytes 17000",
    "produce-100Bx1": f"{ONE_AT_A_TIME} --batch-records 1",
    "produce-100Bx150": ONE_AT_A_TIME,
}


def under(valgrind: str, nodes: int, settings: str) -> Setup:
    """A cluster whose first node runs under callgrind."""
    return Setup(nodes, settings, [*shlex.split(valgrind), *CALLGRIND.split()])


def control(cluster: Cluster, option: str) -> None:
    """Sends a command to callgrind."""
    call("callgrind_control", option, cluster.pids[0])


def profile(run: Run, cluster: Cluster, load: str) -> Figures:
    """The counts of a load: per record of an application, and otherwise per request."""
    control(cluster, "--zero")
    result = cluster.bench(load, run.seconds)
    control(cluster, "--dump")
    dump = max(cluster.root.glob("callgrind.out.*.*"), key=lambda it: int(it.suffix[1:]))
    text = dump.read_text("utf-8")
    calls: Counter[str] = Counter()
    for name, number in re.findall(r"^cfn=([^'\n]+).*\ncalls=(\d+)", text, re.MULTILINE):
        calls[name] += int(number)
    count = (
        result.get("sent") or (result.get("req_per_s") or result["fetch_per_s"]) * result["secs"]
    )
    figures = {"instructions": int(re.findall(r"^totals: (\d+)", text, re.MULTILINE)[0]) / count}
    # The allocator's functions have no names in a binary without symbols.
    if allocations := sum(calls[name] for name in ALLOCATORS):
        figures["allocations"] = allocations / count
    return figures


def counts(run: Run, valgrind: str = "valgrind") -> None:
    """Instructions and allocations of one broker, alone and as one of three. Needs valgrind.

    They are per record of an application, and otherwise per request. Counts are steadier than
    times, though a broker this slow gets larger batches. It runs on one core, so that a count does
    not depend on which core a connection gets. Each run also creates a topic, which adds a tenth
    to a thousand requests: choose --seconds for many more.
    """
    for nodes, loads in LOADS.items():
        if wanted := list(filter(run.wants, loads)):
            setup = under(valgrind, nodes, "ottla.cores=1 offsets.topic.num.partitions=1")
            with run.started(run.builds(), setup) as clusters:
                for cluster in clusters:
                    wait("the first load", partial(cluster.bench, loads[0], 0.1))
                    control(cluster, "--instr=on")
                    # Callgrind translates code when it first runs, which would stall a load.
                    with suppress(Failure):
                        cluster.bench(loads[0], 1)
                for load in wanted:
                    run.turns(load, clusters, partial(profile, run, load=load))


def add_acls(cluster: Cluster, count: int) -> None:
    """Adds ACLs until there are `count`. Half are prefixed, with 40 lengths of prefix."""

    def allow(name: str, user: str, *, is_prefix: bool) -> admin.AclBinding:
        patterns = admin.ResourcePatternType
        resource = (
            admin.ResourceType.TOPIC,
            name,
            patterns.PREFIXED if is_prefix else patterns.LITERAL,
        )
        right = (admin.AclOperation.ALL, admin.AclPermissionType.ALLOW)
        return admin.AclBinding(*resource, f"User:{user}", "*", *right)

    rules = [allow("team-0042.", "ANONYMOUS", is_prefix=True), allow("*", "ops", is_prefix=False)]
    for index in range(count - len(rules)):
        name = f"team-{index % 1000:04}.orders.created-v1.with-a-long-suffix"
        name = name[: 5 + index // 2 % 40] if index % 2 else name[: len(TOPIC)]
        rules.append(allow(name, f"u{index}", is_prefix=index % 2 == 1))
    client = admin.AdminClient(cluster.client)
    for created in client.create_acls(rules, request_timeout=300).values():
        created.result()
    require(len(json.loads(cluster.call("acls --list --output json"))) == count, "ACLs are missing")


def acls(run: Run, many: int = 10_000, valgrind: str = "valgrind") -> None:
    """Instructions per request without an authorizer, with 4 ACLs and --many. Needs valgrind."""
    baseline: Figures = {}
    for count in (0, 4, many):
        with run.cluster(
            under(valgrind, 1, f"ottla.cores=1 {AUTHORIZER * bool(count)}")
        ) as cluster:
            cluster.call(f"topics --create --topic {TOPIC}")
            if count:
                add_acls(cluster, count)
            control(cluster, "--instr=on")
            for row in filter(run.wants, ACL_LOADS):
                load, runs = f"{ACL_LOADS[row]} --topic {TOPIC} --keep", []
                # The first run fills the topic and makes callgrind translate the code.
                cluster.bench(load, 1)
                for _ in range(run.given.rounds):
                    runs.append(profile(run, cluster, load))
                    run.show("run", f"acls-{count}", row, runs[-1])
                figures = median(runs)
                ratio = figures["instructions"] / baseline.setdefault(row, figures["instructions"])
                run.show(
                    "median", f"acls-{count}", row, figures | {"change_pct": 100 * (ratio - 1)}
                )
