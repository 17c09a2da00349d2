"""Makes ext4 file systems on loop devices, and reads the counters of their devices."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from .tools import call, require


class Counts(NamedTuple):
    """What a device has done so far. Linux counts a request that only flushes as a write too."""

    writes: int
    written_bytes: int
    flushes: int


def isolate_mounts() -> None:
    """Hides later mounts from other processes, and lets them end with ours, even after SIGKILL."""
    require(os.geteuid() == 0, "loop devices need root")
    os.unshare(os.CLONE_NEWNS)
    call("mount", "--make-rprivate", "/")


def make_image(image: Path, megabytes: int, is_sparse: bool = False) -> None:
    """Makes an ext4 file system with a journal, which has no lazy initialization left to do.

    Unless the image is sparse, it is written in advance, so that a flush of its device has no
    metadata of the outer file system to sync.
    """
    size = f"count=0 seek={megabytes}" if is_sparse else f"count={megabytes} oflag=direct"
    call("dd", "if=/dev/zero", f"of={image}", "bs=1M", *size.split())
    options = "-q -b 4096 -m 0 -J size=128 -E nodiscard,assume_storage_prezeroed=1"
    call("mkfs.ext4", *options.split(), image)


@contextmanager
def mounted(image: Path, directory: Path, is_direct: bool = True) -> Iterator[Path]:
    """Mounts an image through a loop device.

    Unless `is_direct`, the device's writes end in the image's page cache, and it gets no flushes.
    """
    directory.mkdir(exist_ok=True)
    device = call("losetup", "--find", "--show", *["--direct-io=on"] * is_direct, image).strip()
    try:
        call("mount", "-o", "barrier" if is_direct else "nobarrier", device, directory)
    finally:
        # A device that is in use is detached when it is unmounted.
        call("losetup", "--detach", device)
    try:
        yield directory
    finally:
        call("umount", directory)


def sync(directory: Path) -> None:
    """Writes back the file system of a directory."""
    call("sync", "--file-system", directory)


def counts(directory: Path) -> Counts:
    """The counters of the device that holds a directory."""
    device = directory.stat().st_dev
    stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text("ascii")
    fields = [int(it) for it in stat.split()]
    return Counts(writes=fields[4], written_bytes=fields[6] * 512, flushes=fields[15])
