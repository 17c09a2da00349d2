"""What a mirror costs beside MirrorMaker 2, and how long a promotion takes."""

import base64
import json
import random
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from . import tools, usage
from .cluster import KAFKA_OPTIONS, Cluster, Setup
from .run import Figures, Run
from .tools import require, wait

MIRROR_MAKER = "mirrormaker"
RECORD_BYTES = 1000
# The batches of a tuned producer; the default size is a quarter of this.
PRODUCER = "--command-property batch.size=65536 --command-property linger.ms=20"


def records(cluster: Cluster) -> int:
    """The number of records in the topic."""
    lines = cluster.call("get-offsets --topic load").split()
    return sum(int(line.rpartition(":")[2]) for line in lines)


@contextmanager
def mirror_maker(source: Cluster, target: Cluster) -> Iterator[int]:
    """Runs MirrorMaker 2 with its defaults, and yields its process id."""
    settings = f"""clusters=old,new old->new.enabled=true old->new.topics=load
        old.bootstrap.servers={source.address} new.bootstrap.servers={target.address}
        replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
        sync.group.offsets.enabled=true new->old.emit.heartbeats.enabled=false
        plugin.discovery=service_load replication.factor=1""".split()
    for topic in ("offset-syncs", "checkpoints", "heartbeats"):
        settings.append(f"{topic}.topic.replication.factor=1")
    for store in ("config", "offset", "status"):
        settings.append(f"{store}.storage.replication.factor=1")
    file = target.root / "mm2.properties"
    file.write_text("\n".join(settings), "utf-8")
    jars = tools.jars("mirror-maker", "mirror-maker")
    java = [tools.JAVA, *KAFKA_OPTIONS.split(), usage.KEEP_JIT_THREADS, "-cp", f"{jars}/*"]
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    with tools.process(*java, main, file, stdout=subprocess.DEVNULL) as child:
        yield child.pid


class Pipeline:
    """A source, a target, and whatever copies between them."""

    def __init__(self, name: str, run: Run, stack: ExitStack) -> None:
        self.name = name
        self.source = stack.enter_context(run.cluster(Setup()))
        self.target = stack.enter_context(run.cluster(Setup()))
        self.source.call("topics create load --partitions 8")
        # The process that copies. For a mirror, that is the whole target broker.
        self.pid = self.target.pids[0]
        if name == MIRROR_MAKER:
            self.pid = stack.enter_context(mirror_maker(self.source, self.target))
        else:
            self.target.call(f"mirror create old --from {self.source.address}")
        # Each record is half random, so that lz4 halves it.
        texts = (base64.b64encode(random.randbytes(RECORD_BYTES * 3 // 8)) for _ in range(5000))
        self.payloads = self.source.root / "payloads"
        self.payloads.write_bytes(b"\n".join(it.ljust(RECORD_BYTES, b"-") for it in texts))

    def copy(self, megabytes: int, codec: str) -> Figures:
        """Writes to the source at full speed, and waits until the target has it all."""
        both = {self.pid, *self.target.pids}
        copier_before = usage.cpu_seconds(self.pid)
        both_before = usage.cpu_seconds(*both)
        self.source.call(
            f"producer-perf-test --topic load --num-records {megabytes * 10**6 // RECORD_BYTES} "
            f"--throughput -1 --payload-file {self.payloads} {PRODUCER} "
            f"--command-property compression.type={codec}"
        )
        written = records(self.source)
        wait(self.name, lambda: records(self.target) == written, pause=0.25)
        return {
            "cpu_ms_per_mb": (usage.cpu_seconds(self.pid) - copier_before) * 1e3 / megabytes,
            "with_target_ms_per_mb": (usage.cpu_seconds(*both) - both_before) * 1e3 / megabytes,
            "peak_rss_mb": usage.megabytes(self.pid),
            "anon_mb": usage.anonymous_megabytes(self.pid),
        }


def promotion(run: Run, partitions: int, nodes: int, _: str) -> Figures:
    """Promotes a mirror that has caught up, and then writes to all its partitions."""
    with run.cluster(Setup()) as source, run.cluster(Setup(nodes=nodes)) as target:
        count = partitions * 20
        lines = "".join(f"{key}:value\n" for key in range(count))
        source.call(f"topics create load --partitions {partitions}")
        source.call("produce load --key-separator :", lines)
        source.call(f"consume load --group readers --max-messages {count}")
        target.call(f"mirror create old --from {source.address} --replication-factor {nodes}")

        def has_caught_up() -> bool:
            status = json.loads(target.call("mirror status old --output json"))
            return status["lag"] == 0 and status["group_offsets_age_seconds"] is not None

        wait("the mirror", has_caught_up, pause=0.5)
        began = time.monotonic()
        target.call("mirror promote old")
        figures = {"seconds": time.monotonic() - began}
        target.call("produce load --key-separator :", lines)
        figures["until_written_seconds"] = time.monotonic() - began
        require(records(target) == 2 * count, "records are missing after the promotion")
        return figures


def mirror(run: Run, megabytes: int = 200, warmups: int = 4, partitions: int = 1000) -> None:
    """The CPU time and memory to copy --megabytes, and the time to promote --partitions.

    All brokers are Ottla. `cpu_ms_per_mb` is MirrorMaker's process alone, but for a mirror the
    whole target broker, which also stores the records. MirrorMaker first copies --warmups rounds.
    """
    codecs = [it for it in ("lz4", "none") if run.wants(f"copy, compression {it}")]
    names = ["ottla"] if run.given.without_kafka else ["ottla", MIRROR_MAKER]
    with ExitStack() as stack:
        sides = [Pipeline(name, run, stack) for name in names if codecs]
        for side in sides:
            for at in range(warmups if side.name == MIRROR_MAKER else 1):
                codec = codecs[at % len(codecs)]
                run.show("warmup", side.name, codec, side.copy(megabytes, codec))
        for codec in codecs:
            measure = partial(Pipeline.copy, megabytes=megabytes, codec=codec)
            run.turns(f"copy, compression {codec}", sides, measure)
    for nodes in (1, 3):
        row = f"promote {partitions} partitions, {nodes} nodes"
        run.turns(row, ["ottla"], partial(promotion, run, partitions, nodes), rounds=1)
