"""The rows of the matrix, as arguments of `ottla bench`, in the order in which they run."""

from typing import NamedTuple


class Scale(NamedTuple):
    """The durations, in seconds, and the sizes of a run."""

    seconds: float
    warmup: float
    first_load: float
    fill_bytes: float
    partitions: int
    connections: int


class Row(NamedTuple):
    """One load."""

    label: str
    command: str
    # How its least CPU time is computed if the bare server has no result: by the cost of an
    # "append", a "round trip" or "sendfile".
    floor: str = ""
    is_short: bool = False
    # An unmeasured load on the same broker.
    background: str = ""

    @property
    def is_for_bare(self) -> bool:
        """Whether the bare server, which serves no fetches, can bear it."""
        return self.label.startswith(("produce-", "single-", "rate-", "conns-"))


def rows(scale: Scale) -> list[Row]:
    """All rows. The first is measured before the warm-up."""
    time = f"--seconds {scale.seconds:g} --warmup {scale.warmup:g}"
    produce, fill = f"produce {time}", f"--keep --fill {scale.fill_bytes:.0f}"
    kilobyte = "--record-size 1000 --batch-records 16"
    megabyte = "--record-size 1000 --batch-records 1000 --in-flight 2"
    p16, p1000 = f"{produce} --partitions 16", f"{produce} --partitions 1000 --prime"
    single = "--batch-records 1 --connections"
    filled = f"--topic compare-p1 {fill} {kilobyte}"
    consume, four = f"consume {time} {filled}", "--connections 4 --threads 4"
    return [
        Row("rss-idle", "idle --after 1 --seconds 4", is_short=True),
        Row("produce-100Bx150-p1-acks1", produce, "append", True),
        Row("produce-100Bx150-p1-acksall", f"{produce} --acks all", "append"),
        Row("produce-100Bx150-p1-acks0", f"{produce} --acks 0", "append"),
        Row("produce-100Bx150-p16-acks1", p16, "append", True),
        Row("produce-100Bx150-p1000-acks1", p1000, "append"),
        Row("produce-1KBx16-p1-acks1", f"{produce} {kilobyte}", "append"),
        Row("produce-1KBx16-p16-acks1", f"{p16} {kilobyte}", "append", True),
        Row("produce-1KBx16-p16-acksall", f"{p16} {kilobyte} --acks all", "append"),
        Row("produce-1KBx16-p1000-acks1", f"{p1000} {kilobyte}", "append"),
        Row("produce-1KBx1000-p1-acks1", f"{produce} {megabyte}", "append"),
        Row("produce-1KBx1000-p16-acksall", f"{p16} {megabyte} --acks all", "append", True),
        Row("single-100B-64conn-sync", f"{p16} {single} 64 --in-flight 1", "round trip", True),
        Row("single-100B-64conn-pipelined", f"{p16} {single} 64 --in-flight 10", is_short=True),
        Row("single-100B-1conn-sync", f"{produce} {single} 1 --in-flight 1", "round trip"),
        Row(
            "rate-20MBs-1KBx16-p16",
            f"{p16} --in-flight 100 {kilobyte} --rate 20000",
            "append",
            True,
        ),
        Row(
            "rate-20MBs-100Bx150-p16-all",
            f"{p16} --in-flight 100 --acks all --rate 200000",
            "append",
        ),
        Row(
            "single-200-per-s-beside-390MBs",
            f"{produce} --partitions 8 --prime --batch-records 1 --rate 200",
            background=f"{produce} --partitions 2 --in-flight 2 --record-size 10000"
            " --batch-records 50 --rate 39000",
        ),
        Row(
            "fsync-100B-64conn",
            f"{produce} {single} 64 --in-flight 1 --acks all --topic-config flush.messages=1",
        ),
        Row(
            "application-30k-lz4-p12", f"application {time} --partitions 12 --compression-type lz4"
        ),
        Row("tail-1000-per-s", f"e2e {time} --rate 1000", is_short=True),
        Row("consume-1KBx16-p1-1conn", consume, "sendfile", True),
        Row("consume-1KBx16-p1-160KB", f"{consume} --max-partition-fetch-bytes 163840", "sendfile"),
        Row("consume-1KBx16-p1-16KB", f"{consume} --max-partition-fetch-bytes 16384", "sendfile"),
        Row("consume-1KBx16-p1-4conn", f"{consume} {four}", "sendfile"),
        Row("consume-1KBx16-p1-verify", f"consume {filled} --once --verify", "sendfile"),
        Row(
            "consume-100Bx150-p16-4conn",
            f"consume {time} --topic compare-p16 {fill} --partitions 16 {four}",
            "sendfile",
            True,
        ),
        Row(f"topics-{scale.partitions}", f"topics --partitions {scale.partitions}", is_short=True),
        Row(
            f"conns-{scale.connections}", f"conns --connections {scale.connections}", is_short=True
        ),
        Row("batching", "batching"),
        Row("rss-after", "idle --after 2 --seconds 4", is_short=True),
    ]


def jit_loads(scale: Scale) -> list[str]:
    """The further warm-up, without which Kafka reaches only a fraction of its rate on a slow CPU.

    The limited rates leave CPU time for the JIT compiler.
    """
    return [
        "produce --partitions 16 --rate 300000",
        "e2e --rate 1000",
        f"consume --fill {scale.fill_bytes / 10:.0f} --record-size 1000 --batch-records 16",
        "produce --partitions 16 --connections 64 --in-flight 1 --batch-records 1",
        "produce --partitions 16",
    ]
