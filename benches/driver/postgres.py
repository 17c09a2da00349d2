"""The PostgreSQL source beside Debezium, and the sink beside COPY."""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from . import tools, usage
from .cluster import Cluster, Setup, free_port
from .run import Figures, Run
from .tools import call, process, require

# The options of Kafka's connect-distributed.sh.
JAVA = "-Xms256M -Xmx2G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
SETTINGS = "offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1"
COLUMNS = "(id bigint PRIMARY KEY, customer int, amount numeric(12,2), at timestamptz, note text)"
ROWS = (
    "SELECT n, n % 1000, n / 100.0, now(), repeat(md5(n::text), 3) FROM generate_series({}, {}) n"
)
WARM_UP_BATCHES = 3
wait = partial(tools.wait, limit=900, pause=0.3)


class Rig:
    """A database and one worker at a time, around a running broker."""

    def __init__(self, run: Run, cluster: Cluster) -> None:
        self.run, self.cluster, self.root = run, cluster, run.scratch
        found = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
        require(found, "PostgreSQL's server is not installed")
        self.programs, self.port, self.rest_port = found[-1], free_port(), free_port()

    @contextmanager
    def database(self) -> Iterator[None]:
        """Runs PostgreSQL, which refuses to be root."""
        data = self.root / "postgres"
        data.mkdir()
        options: dict[str, Any] = {"cwd": data}
        if os.getuid() == 0:
            self.root.chmod(0o711)
            shutil.chown(data, "nobody")
            options["user"] = "nobody"
        initdb = "-D. -Upostgres -Atrust -N -EUTF8 --locale=C"
        call(self.programs / "initdb", *initdb.split(), **options)
        settings = f"""-D. -h127.0.0.1 -p{self.port} --unix_socket_directories= --wal_level=logical
            --fsync=off --autovacuum=off --track_commit_timestamp=on"""
        server = [self.programs / "postgres", *settings.split()]
        with process(*server, stderr=subprocess.DEVNULL, **options) as child:
            try:
                tools.wait("PostgreSQL", lambda: self.sql("SELECT 1"))
                yield
            finally:
                # SIGKILL would leave the server's own processes running.
                child.send_signal(signal.SIGQUIT)
                child.wait()

    def sql(self, text: str) -> str:
        """Runs each statement in a transaction of its own."""
        options = f"-XqAt -vON_ERROR_STOP=1 -h127.0.0.1 -p{self.port} -Upostgres"
        return call(self.programs / "psql", *options.split(), feed=text).strip()

    def kcat(self, *arguments: object) -> str:
        """Runs kcat, which reads only committed records."""
        return call("kcat", "-b", self.cluster.address, *arguments)

    @contextmanager
    def worker(self, engine: str, name: str, config: object, schemas: bool) -> Iterator[int]:
        """Runs a new worker, with a new connector if there is a config, and yields its process id."""
        text = f"""bootstrap.servers={self.cluster.address} group.id={name}
            listeners=http://127.0.0.1:{self.rest_port} plugin.discovery=service_load"""
        for part in ("key", "value"):
            text += f" {part}.converter=org.apache.kafka.connect.json.JsonConverter"
            text += f" {part}.converter.schemas.enable={json.dumps(schemas)}"
        for store in ("config", "offset", "status"):
            text += f" {store}.storage.topic={name}-{store} {store}.storage.replication.factor=1"
        file = self.root / "worker.properties"
        file.write_text("\n".join(text.split()), "utf-8")
        command = [self.run.ottla, "connect-distributed"]
        if engine == "debezium":
            classes = f"{tools.jars('debezium', 'bench-debezium')}/*"
            command = [tools.JAVA, *JAVA.split(), usage.KEEP_JIT_THREADS, "-cp", classes]
            command += ["org.apache.kafka.connect.cli.ConnectDistributed"]
        with process(*command, file, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as child:
            put = partial(tools.request, self.rest_port, f"PUT /connectors/{name}/config", config)
            health = partial(tools.request, self.rest_port, "GET /health")
            tools.wait(f"the worker of {engine}", put if config else health)
            yield child.pid

    def insert(self, table: str, starts: range) -> None:
        """Inserts one transaction for each step, and waits until the last row is in the topic."""
        ranges = (ROWS.format(it + 1, it + starts.step) for it in starts)
        self.sql(";".join(f"INSERT INTO {table} {it}" for it in ranges))
        tail = ["-Ceq", "-Xfetch.wait.max.ms=10", "-t", f"db.public.{table}", "-o-3", "-c3", "-f%k"]
        wait("the last row", lambda: f'{{"id":{starts.stop}}}' in self.kcat(*tail))

    def source(self, batch: int, transaction: int, schemas: bool, engine: str) -> Figures:
        """Captures batches of inserts into a new table, or a single batch of one transaction."""
        name = f"{engine}_{os.urandom(4).hex()}"
        self.sql(f"CREATE TABLE {name} {COLUMNS}")
        config = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1",
            "database.port": self.port,
            "database.user": "postgres",
            "database.dbname": "postgres",
            "topic.prefix": "db",
            "slot.name": name,
            "publication.name": name,
            "publication.autocreate.mode": "filtered",
            "table.include.list": f"public.{name}",
        }
        with self.worker(engine, name, config, schemas) as pid:
            streaming = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
            wait("the replication", lambda: self.sql(streaming))
            first = rows = 0 if transaction == batch else WARM_UP_BATCHES * batch
            if first:
                self.insert(name, range(0, first, transaction))
            before = usage.cpu_seconds(pid)
            for _ in self.run.lasting() if first else [1]:
                self.insert(name, range(rows, rows + batch, transaction))
                rows += batch
            cost = (usage.cpu_seconds(pid) - before) * 1e6 / (rows - first)
            figures = {"cpu_us": cost, **usage.memory(pid)}
        count = len(self.kcat("-Ceq", "-t", f"db.public.{name}", "-f."))
        require(count == rows, f"{engine} captured {count} of {rows} rows")
        drop = f"SELECT 1, pg_drop_replication_slot('{name}'); DROP TABLE {name}"
        wait("the release of the slot", lambda: self.sql(drop))
        return figures

    def sink(self, rows: int, mode: str) -> Figures:
        """Fills a table with a primary key. A sink is timed from its first commit to its last."""
        text, lines = self.root / "rows.txt", self.root / "rows.json"
        if not text.exists():
            self.sql(f"CREATE TABLE sunk {COLUMNS}; INSERT INTO sunk {ROWS.format(1, rows)}")
            self.sql(
                f"\\copy sunk TO '{text}'\n\\copy (SELECT row_to_json(sunk) FROM sunk) TO '{lines}'"
            )
            self.kcat("-P", "-t", "sunk", "-l", lines)
        self.sql("CHECKPOINT" if mode == "upsert-existing" else "TRUNCATE sunk; CHECKPOINT")
        if mode == "copy":
            began = time.monotonic()
            self.sql(f"\\copy sunk FROM '{text}'")
            return {"rows_per_s": rows / (time.monotonic() - began)}
        config = {
            "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
            "connection.url": f"jdbc:postgresql://127.0.0.1:{self.port}/postgres?user=postgres",
            "topics": "sunk",
            "insert.mode": mode.split("-")[0],
            "pk.mode": "record_value",
            "pk.fields": "id",
        }
        with self.worker("ottla", f"sink-{os.urandom(4).hex()}", config, False) as pid:
            wait(
                "the sink",
                lambda: self.sql("SELECT max(next_offset) FROM ottla_sink_offsets") == str(rows),
            )
            figures = {"cpu_us": usage.cpu_seconds(pid) * 1e6 / rows, **usage.memory(pid)}
        rate = self.sql(f"""
            DROP TABLE ottla_sink_offsets;
            WITH c AS (SELECT pg_xact_commit_timestamp(xmin) AS at, count(*) AS n
                FROM sunk GROUP BY xmin)
            SELECT sum(n) FILTER (WHERE at > (SELECT min(at) FROM c))
                / extract(epoch FROM max(at) - min(at))
            FROM c HAVING sum(n) = {rows}""")
        require(rate, f"{mode}: rows are missing, or came in one commit")
        return {"rows_per_s": float(rate), **figures}

    def verify(self, rows: int, against: str) -> Figures:
        """Copies a table, plants one wrong row, and lets an otherwise idle worker find it."""
        name = f"verify_{os.urandom(4).hex()}"
        self.sql(f"CREATE TABLE {name} {COLUMNS}; INSERT INTO {name} {ROWS.format(1, rows)}")
        self.sql(f"CREATE DATABASE {name}")
        url = f"postgres://postgres@127.0.0.1:{self.port}"
        connect = [str(self.run.ottla), "connect", f"--url=127.0.0.1:{self.rest_port}"]
        with self.worker("ottla", name, None, True):
            options = f"--name={name} --table={name} --copy-to={url}/{name}"
            call(*connect, "postgres", f"{url}/postgres", *options.split(), "--no-wait")
            count = f"\\c {name}\nSELECT count(*) FROM {name} WHERE id = {rows}"
            wait("the copy", lambda: self.sql(count) == "1")
            if against == "topic":
                produce = ["-b", self.cluster.address, "-PZ", "-K|", "-t", f"{name}.public.{name}"]
                call("kcat", *produce, feed='{"schema":null,"payload":{"id":7}}|\n')
            else:
                self.sql(f"\\c {name}\nUPDATE {name} SET amount = 0 WHERE id = 7")
        with self.worker("ottla", name, None, True) as pid:
            call(*connect, "wait", name)
            names = [name] if against == "topic" else [name, f"{name}-copy"]
            began = time.monotonic()
            command = [*connect, "verify", "--output=json", *names]
            output = subprocess.run(command, capture_output=True, check=False).stdout
            figures = {"seconds": time.monotonic() - began, **usage.memory(pid)}
        [report] = json.loads(output)["tables"]
        keys = [it["key"] for it in report["differences"]]
        require(keys == ["id=7"] and not report["problem"], f"verify reported {report}")
        drop = f"SELECT 1, pg_drop_replication_slot('ottla_{name}')"
        wait("the release of the slot", lambda: self.sql(drop))
        return figures


def postgres(run: Run, schemas: bool = False, scale: float = 1.0) -> None:
    """The connectors' workers, each its own process on one Ottla broker. Every row must arrive.

    Rows: `source` (transactions of 100 inserts), `large` (one of 5 million), `sink` and `verify` (a
    million rows). Needs PostgreSQL's server and kcat. --without-kafka leaves Debezium out.

    --schemas  puts its schema into each change event of `source`
    --scale    multiplies all sizes
    """
    batch = 100 * max(round(1000 * scale), 2)
    with run.cluster(Setup(settings=SETTINGS)) as cluster, (rig := Rig(run, cluster)).database():
        engines = ["ottla"] if run.given.without_kafka else ["ottla", "debezium"]
        run.turns("source", engines, partial(rig.source, batch, 100, schemas), rounds=1)
        run.turns("large", ["ottla"], partial(rig.source, 50 * batch, 50 * batch, False), rounds=1)
        modes = ["copy", "insert", "upsert-new", "upsert-existing"]
        run.turns("sink", modes, partial(rig.sink, 10 * batch), rounds=1)
        run.turns("verify", ["table", "topic"], partial(rig.verify, 10 * batch), rounds=1)
