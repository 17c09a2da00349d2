"""Reads what processes and the machine use from the kernel."""

import os
import re
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

# The CPU time of a JVM's compiler thread cannot be read once the thread has ended.
KEEP_JIT_THREADS = "-XX:-UseDynamicNumberOfCompilerThreads"


def field(file: str | Path, name: str) -> str:
    """The value of a `name: value` line in a file of /proc."""
    lines = (line.partition(":") for line in Path(file).read_text("utf-8").splitlines())
    return next((value.strip() for key, _, value in lines if key.strip() == name), "")


def cpu_seconds(*pids: int) -> float:
    """The CPU time of processes so far, including threads that have ended.

    JIT compilation is left out, because it ends in a long run. A JVM needs `KEEP_JIT_THREADS`.
    """
    # The id of another process's CPU clock, as clock_getcpuclockid(3) computes it.
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids) - jit_seconds(*pids)


def jit_seconds(*pids: int) -> float:
    """The CPU time of the compiler threads of JVMs so far."""
    nanoseconds = 0
    for thread in (it for pid in pids for it in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(OSError):
            if (thread / "comm").read_bytes().startswith((b"C1 Compiler", b"C2 Compiler")):
                nanoseconds += int((thread / "schedstat").read_text("ascii").split()[0])
    return nanoseconds / 1e9


def megabytes(pid: int, name: str = "VmHWM") -> float:
    """A memory figure of a process; by default its peak resident memory."""
    return int(field(f"/proc/{pid}/status", name).removesuffix("kB")) * 1024 / 1e6


def anonymous_megabytes(pid: int) -> float:
    """The resident memory of a process that is not a mapped file, now. Linux keeps no peak."""
    return megabytes(pid, "RssAnon")


def memory(pid: int) -> dict[str, float]:
    """The peak resident memory of a process, and its current anonymous memory."""
    return {"peak_mb": megabytes(pid), "anon_mb": anonymous_megabytes(pid)}


def disk_megabytes(*directories: Path) -> float:
    """The allocated size of the files in directories, which may change meanwhile."""
    blocks = 0
    for parent, _, names in (step for it in directories for step in os.walk(it)):
        for name in names:
            with suppress(FileNotFoundError):
                blocks += Path(parent, name).stat().st_blocks
    return blocks * 512 / 1e6


def descriptor_count(*pids: int) -> int:
    """The number of open descriptors of processes."""
    return sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids)


def descriptors(*pids: int) -> Counter[str]:
    """The open descriptors of processes: files by topic, and others by kind."""
    counts: Counter[str] = Counter()
    for link in (it for pid in pids for it in Path(f"/proc/{pid}/fd").iterdir()):
        with suppress(FileNotFoundError):
            target = link.readlink()
            counts[re.sub(r"(-\d|:).*", "", target.parent.name or target.name)] += 1
    return counts


def wakeups(*pids: int) -> Counter[Path]:
    """How often each live thread has gone to sleep, and so was woken."""
    counts: Counter[Path] = Counter()
    for status in (it for pid in pids for it in Path(f"/proc/{pid}/task").glob("*/status")):
        with suppress(OSError):
            counts[status] = int(field(status, "voluntary_ctxt_switches"))
    return counts


def stolen_seconds() -> float:
    """The CPU time that the host has withheld from this machine so far."""
    return int(Path("/proc/stat").read_text("ascii").split()[8]) / os.sysconf("SC_CLK_TCK")


def busy_seconds() -> float:
    """The CPU time that all processes and the kernel have used so far."""
    user, nice, system, _, _, irq, soft = Path("/proc/stat").read_text("ascii").split()[1:8]
    return sum(map(int, (user, nice, system, irq, soft))) / os.sysconf("SC_CLK_TCK")


def system_megabytes(name: str) -> float:
    """A figure of /proc/meminfo."""
    return int(field("/proc/meminfo", name).removesuffix("kB")) * 1024 / 1e6


def machine() -> str:
    """Describes the cores, the memory and the kernel."""
    memory = system_megabytes("MemTotal") / 1e3
    model = field("/proc/cpuinfo", "model name") or os.uname().machine
    cores = len(os.sched_getaffinity(0))
    return f"{cores} cores, {model}, {memory:.0f} GB, Linux {os.uname().release}"
