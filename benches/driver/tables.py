"""The time and the memory that `ottla produce` takes to load a table."""

import itertools
import os
import time
from contextlib import suppress
from functools import partial

from . import tools, usage
from .cluster import Cluster, Setup
from .run import Figures, Run


def load_csv(run: Run, rows: int = 1_000_000) -> None:
    """Loads --rows of five columns into six partitions by key, and then ten times as many.

    CPU time and peak memory are those of the command.
    """
    file = run.scratch / "table.csv"
    numbers = itertools.count()

    def measure(count: int, cluster: Cluster) -> Figures:
        topic = f"table-{next(numbers)}"
        cluster.call(f"topics --create --topic {topic} --partitions 6")
        options = ["--file", file, "--key-field", "id", "-b", cluster.address]
        peak = 0.0
        before = os.times()
        began = time.monotonic()
        with tools.process(run.ottla, "produce", topic, *options) as child:
            # The peak in a child's resource usage would include that of this process.
            while (status := child.poll()) is None:
                # A process that has just ended has no memory figures.
                with suppress(ValueError):
                    peak = usage.megabytes(child.pid)
                time.sleep(0.02)
        after = os.times()
        seconds = time.monotonic() - began
        ends = cluster.call(f"get-offsets --topic {topic}").split()
        stored = sum(int(it.rpartition(":")[2]) for it in ends)
        tools.require(status == 0 and stored == count, f"{stored} of {count} rows were loaded")
        cluster.call(f"topics --delete --topic {topic} --yes")
        cpu = after.children_user - before.children_user
        cpu += after.children_system - before.children_system
        return {"seconds": seconds, "cpu_s": cpu, "peak_mb": peak}

    with run.cluster(Setup()) as cluster:
        for count in (it for it in (rows, 10 * rows) if run.wants(f"{it}-rows")):
            with file.open("w", encoding="utf-8") as table:
                table.write("id,name,city,amount,day\n")
                table.writelines(
                    f'{n:08},"Lee, Ann {n % 997}",Köln,{n % 9973}.50,2027-01-31\n'
                    for n in range(count)
                )
            run.turns(f"{count}-rows", [cluster], partial(measure, count))
