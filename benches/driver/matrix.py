"""Runs the loads of `ottla bench` on one broker each."""

import json
import mmap
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from . import charts, matrix_page, tools, usage
from .cluster import FLOOR, KAFKA, Cluster, Setup
from .matrix_rows import Row, Scale, jit_loads, rows
from .run import Figures, Run

# The book contains only the files below docs/.
CHARTS = tools.ROOT / "docs/reference/charts"
SETUP = Setup(settings="offsets.topic.num.partitions=8", is_standalone=True)


def figures_of(result: dict[str, Any]) -> Figures:
    """The numbers of a result that the page uses. A nested one has a name like `lat_us.p99`."""
    flat = dict(result)
    for group, inner in result.items():
        if isinstance(inner, dict):
            flat |= {f"{group}.{name}": value for name, value in inner.items()}
    return {name: flat[name] for name in matrix_page.FIGURES if flat.get(name) is not None}


def wait_until_quiet(longest: float) -> None:
    """Waits up to `longest` seconds until the machine is nearly idle and has few dirty pages."""
    deadline = time.monotonic() + longest
    while time.monotonic() < deadline:
        before = usage.busy_seconds()
        time.sleep(0.3)
        if usage.busy_seconds() - before < 0.06 and usage.system_megabytes("Dirty") < 300:
            return


def fault_in(megabytes: float) -> None:
    """Has the host of a virtual machine back the memory that the page cache is about to get.

    Its page faults take ten times as long as an append, and it takes free memory back in seconds.
    """
    size = int(min(megabytes, usage.system_megabytes("MemAvailable") / 3) * 1e6)
    mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()


def matrix(run: Run, short: bool = False, readme: bool = False, quiet: float = 20.0) -> None:
    """The bench actors on one broker each: Ottla, Kafka and the bare server.

    Also writes NAME.md with a table and charts, and the result of every run to NAME.jsonl.

    --short   takes two minutes, and never fails on a time
    --readme  also draws the manual's charts, into docs/ unless --out is given
    --quiet   is the longest wait for an idle machine before a run; at most 3 with --short
    """
    given, lines = run.given, []
    scale = Scale(run.seconds, 2, 20, 1e9, 1000, 2000)
    if short:
        scale, quiet = Scale(run.seconds, 0.5, 5, 2e8, 200, 500), min(quiet, 3)
        given.attempts = 1

    def bench(label: str, name: str, *words: object) -> Figures:
        result = json.loads(tools.call(run.ottla, "bench", "--output", "json", *words))
        lines.append({**result, "label": label, "broker_name": name})
        return figures_of(result)

    def start(name: str) -> Figures:
        with tempfile.TemporaryDirectory(dir=run.scratch) as root:
            cluster = Cluster(name, programs[name], run.ottla, Path(root), SETUP)
            words = ["startup", "--timeout", 120, "--bootstrap-server", cluster.address]
            return bench("startup", name, *words, "--", *cluster.command(0))

    def measure(row: Row, cluster: Cluster) -> Figures:
        wait_until_quiet(quiet)
        if row.floor == "append":
            fault_in(1500 if short else 8000)
        with ThreadPoolExecutor() as pool:
            beside = pool.map(cluster.call, [f"bench {row.background}"] if row.background else [])
            place = ["--bootstrap-server", cluster.address, "--pid", cluster.pids[0]]
            figures = bench(row.label, cluster.name, *row.command.split(), *place)
            # Raises the failure of the background load.
            list(beside)
            return figures

    def warm_up(cluster: Cluster) -> None:
        cluster.bench("produce --partitions 4", scale.first_load)
        if cluster.is_kafka and not (short and given.warmup is None):
            loads = jit_loads(scale)
            for load in loads:
                cluster.bench(load, run.warmup(cluster, 120) / len(loads), scale.warmup)

    programs = run.programs()
    fault_in(1500)
    floors = bench("floors", "", "floors", "--dir", run.scratch, "--seconds", 0.3 if short else 1)
    results = {Row("startup", ""): run.counted_turns("startup", programs, start)}
    with run.started(programs | {FLOOR: run.ottla}, SETUP) as clusters:
        brokers = [it for it in clusters if it.name != FLOOR]
        for index, row in enumerate(rows(scale)):
            if row.is_short or not short:
                sides = clusters if row.is_for_bare else brokers
                results[row] = run.counted_turns(row.label, sides, partial(measure, row))
            if index == 0:
                for cluster in brokers:
                    warm_up(cluster)

    def title(name: str) -> str:
        if name == KAFKA:
            return f"Apache Kafka {tools.KAFKA_VERSION}"
        return f"Ottla {tools.call(programs[name], '--version').split()[1]}"

    titles = {name: title(name) for name in programs}
    page = matrix_page.Page(titles, scale, floors, {row: it for row, it in results.items() if it})
    drawn = charts.of_page(page, given.name)
    files = {it.file: it.svg for it in drawn}
    files[f"{given.name}.md"] = page.text(given, {it.title: it.file for it in drawn})
    files[f"{given.name}.jsonl"] = "".join(f"{json.dumps(it)}\n" for it in lines)
    for file, text in files.items():
        (given.out / file).write_text(text, "utf-8")
    for chart in charts.of_manual(page) if readme else []:
        path = CHARTS / chart.file if given.out == tools.RESULTS else given.out / chart.file
        path.write_text(chart.svg, "utf-8")
    run.say(page.table())
    if short:
        run.disturbed.clear()
