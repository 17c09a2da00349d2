"""What a cluster holds over time, and which nodes, topics and kinds of file hold it."""

import os
import re
import subprocess
from collections import Counter, defaultdict
from functools import lru_cache
from pathlib import Path

from . import usage
from .cluster import Cluster
from .run import Figures, Run
from .tools import process, require

# The smallest change of a part that is reported, in megabytes or files.
NOTABLE = {"memory_mb": 0.0, "disk_mb": 0.02, "disk_files": 3, "bucket_mb": 0.2, "bucket_files": 3}


def file_sizes(*directories: Path) -> list[tuple[str, float]]:
    """The relative path and allocated megabytes of each file. Files may be deleted meanwhile."""
    # A walk in Python would compete with the clients for the interpreter lock at every file.
    command = ["find", *directories, "-type", "f", "-printf", r"%b %P\n"]
    pipes = dict.fromkeys(["stdout", "stderr"], subprocess.PIPE)
    with process(*command, **pipes, env={**os.environ, "LC_ALL": "C"}) as find:
        output, errors = find.communicate()
    require(all("No such file" in it for it in errors.splitlines()), errors)
    lines = (line.partition(" ") for line in output.splitlines())
    return [(path, int(blocks) * 512 / 1e6) for blocks, _, path in lines]


@lru_cache(maxsize=20_000)
def kind_of(path: str) -> str:
    """A path with a star for each id, partition and offset, such as `events-*/*.log`."""
    return re.sub(r"(?=[\w-]*[A-Z])[\w-]{22,}|[0-9a-f]{16,}|\d+", "*", path)


def low_percentile(readings: list[Figures]) -> Figures:
    """The 10th percentile of each figure, which a leak raises and a backup round does not."""
    return {key: sorted(it[key] for it in readings)[len(readings) // 10] for key in readings[0]}


class Footprint:
    """The readings of one period."""

    def __init__(self, cluster: Cluster, bucket: Path) -> None:
        self.cluster = cluster
        self.bucket = bucket
        self.readings: list[Figures] = []
        # The sum over all readings, by figure and part.
        self.sums: dict[tuple[str, str], float] = defaultdict(float)

    def read_files(self, place: str, *directories: Path) -> Figures:
        """Adds the files in directories to the sums, and returns their megabytes by kind."""
        sizes: Figures = defaultdict(float)
        counts: Counter[str] = Counter()
        for path, megabytes in file_sizes(*directories):
            kind = kind_of(path)
            sizes[kind] += megabytes
            counts[kind] += 1
        for kind, megabytes in sizes.items():
            self.sums[f"{place}_mb", kind] += megabytes
            self.sums[f"{place}_files", kind] += counts[kind]
        return sizes

    def read(self) -> Figures:
        """Adds and returns what all brokers hold together. Memory leaves out mapped files."""
        pids = self.cluster.pids
        memory = [usage.megabytes(pid, "RssAnon") for pid in pids]
        for node, megabytes in enumerate(memory):
            self.sums["memory_mb", f"node {node}"] += megabytes
        disk = self.read_files("disk", *(self.cluster.root / str(it) for it in self.cluster.nodes))
        reading = {
            "memory_mb": sum(memory),
            # Not judged, because workers come and go, but each one holds memory.
            "threads": sum(int(usage.field(f"/proc/{it}/status", "Threads")) for it in pids),
            "descriptors": usage.descriptor_count(*pids),
            "disk_mb": sum(disk.values()),
            # Not judged, because these logs shrink a segment at a time.
            "internal_disk_mb": sum(size for kind, size in disk.items() if kind.startswith("_")),
            "bucket_mb": sum(self.read_files("bucket", self.bucket).values()),
        }
        self.readings.append(reading)
        return reading

    def mean(self, figure: str, part: str) -> float:
        """The mean size of a part. Unlike percentiles, the parts' means add up to the whole's."""
        return self.sums.get((figure, part), 0) / len(self.readings)


def show_growth(run: Run, quarters: list[Footprint]) -> None:
    """Adds each part that changed from the second quarter to the last, the largest growth first."""
    for figure, notable in NOTABLE.items():
        parts = {part for it in quarters for name, part in it.sums if name == figure}
        means = {part: [it.mean(figure, part) for it in quarters] for part in parts}
        means["total"] = [sum(it.mean(figure, part) for part in parts) for it in quarters]
        changes = {part: sizes[-1] - sizes[1] for part, sizes in means.items()}
        for part, change in sorted(changes.items(), key=lambda it: -it[1]):
            if abs(change) >= notable or part == "total":
                sizes = {f"quarter_{index}": size for index, size in enumerate(means[part], 1)}
                run.show("mean", "ottla", f"{figure} of {part}", {"change": change} | sizes)
