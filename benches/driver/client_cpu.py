"""The CPU time per record of ottla::client and of librdkafka, against one broker."""

import itertools
import os
import resource
from functools import partial
from statistics import mean

from .cluster import Setup
from .run import Figures, Run
from .tools import call

APPLICATION = "application --partitions 12 --rate 0"


def cpu_seconds_of(*command: object) -> float:
    """Runs a program, and returns its user and system time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    call(*command)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def client_cpu(run: Run, records: int = 1_000_000) -> None:
    """Both clients write keyed JSON events of 300 bytes as fast as they can, and read them.

    They use 12 partitions, idempotence, acks=all and a group, and check CRCs. librdkafka runs in
    kcat, which reads --records at a time from a file and prints nothing.
    """
    with run.cluster(Setup(settings="num.partitions=12")) as cluster:
        kcat, events = ["kcat", "-b", cluster.address], run.scratch / "events"
        # kcat gets the same events, from a topic that the other side has written.
        cluster.bench(f"{APPLICATION} --topic events --keep", 0.5)
        some = call(*kcat, "-Ceq", "-t", "events", "-K|", "-c", 20_000).splitlines(keepends=True)
        with events.open("w", encoding="utf-8") as file:
            file.writelines(itertools.islice(itertools.cycle(some), records))

        def measure(codec: str, client: str) -> Figures:
            if client == "ottla":
                result = cluster.bench(f"{APPLICATION} --compression-type {codec}", run.seconds)
                return {key: result[key] for key in ("producer_cpu_us", "consumer_cpu_us")}
            produced, consumed = [], []
            for _ in run.lasting():
                topic = f"kcat-{os.urandom(4).hex()}"
                write = ["-P", "-t", topic, "-K|", "-z", codec, "-Xenable.idempotence=true", "-l"]
                produced.append(cpu_seconds_of(*kcat, *write, events) * 1e6 / records)
                read = ["-G", topic, "-obeginning", "-Xcheck.crcs=true", "-qf", "", "-c", records]
                consumed.append(cpu_seconds_of(*kcat, *read, topic) * 1e6 / records)
                cluster.call(f"topics --delete --topic {topic}")
            return {"producer_cpu_us": mean(produced), "consumer_cpu_us": mean(consumed)}

        for codec in ("none", "lz4"):
            run.turns(codec, ["ottla", "librdkafka"], partial(measure, codec))
