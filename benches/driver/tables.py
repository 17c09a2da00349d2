"""The time and the memory that `ottla produce` takes to load a table, and `consume` to export it."""

import itertools
import os
import time
from contextlib import suppress
from functools import partial
from typing import IO

from . import tools, usage
from .cluster import Cluster, Setup
from .run import Figures, Run


def run_command(run: Run, *arguments: object, output: IO[bytes] | None = None) -> Figures:
    """Runs a command, which must succeed, and returns its time, CPU time and peak memory."""
    peak = 0.0
    before = os.times()
    began = time.monotonic()
    with tools.process(run.ottla, *arguments, stdout=output) as child:
        # The peak in a child's resource usage would include that of this process.
        while (status := child.poll()) is None:
            # A process that has just ended has no memory figures.
            with suppress(ValueError):
                peak = usage.megabytes(child.pid)
            time.sleep(0.02)
    after = os.times()
    seconds = time.monotonic() - began
    tools.require(status == 0, f"ottla {arguments[0]} has failed")
    cpu = after.children_user - before.children_user
    cpu += after.children_system - before.children_system
    return {"seconds": seconds, "cpu_s": cpu, "peak_mb": peak}


def load_csv(run: Run, rows: int = 1_000_000) -> None:
    """Loads --rows of five columns into six partitions by key, and then ten times as many.

    Each topic is then exported as a flat table. CPU time and peak memory are those of the command.
    """
    file = run.scratch / "table.csv"
    numbers = itertools.count()

    def measure(count: int, cluster: Cluster) -> Figures:
        topic = f"table-{next(numbers)}"
        cluster.call(f"topics --create --topic {topic} --partitions 6")
        options = ["--file", file, "--key-field", "id", "-b", cluster.address]
        load = run_command(run, "produce", topic, *options)
        ends = cluster.call(f"get-offsets --topic {topic}").split()
        stored = sum(int(it.rpartition(":")[2]) for it in ends)
        tools.require(stored == count, f"{stored} of {count} rows were loaded")
        with (run.scratch / "export.csv").open("w+b") as flat:
            options = ["--output", "csv", "-b", cluster.address]
            export = run_command(run, "consume", topic, *options, output=flat)
            flat.seek(0)
            exported = sum(1 for _ in flat) - 1
        tools.require(exported == count, f"{exported} of {count} rows were exported")
        cluster.call(f"topics --delete --topic {topic} --yes")
        return {**load, **{f"export_{name}": figure for name, figure in export.items()}}

    with run.cluster(Setup()) as cluster:
        for count in (it for it in (rows, 10 * rows) if run.wants(f"{it}-rows")):
            with file.open("w", encoding="utf-8") as table:
                table.write("id,name,city,amount,day\n")
                table.writelines(
                    f'{n:08},"Lee, Ann {n % 997}",Köln,{n % 9973}.50,2027-01-31\n'
                    for n in range(count)
                )
            run.turns(f"{count}-rows", [cluster], partial(measure, count))
