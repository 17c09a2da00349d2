//! A database, and a broker that runs connectors.

use std::fs;
use std::path::PathBuf;

use ottla_integration::cluster::free_ports;
use ottla_integration::tools::kcat;
use ottla_integration::{OttlaOptions, OttlaProcess};
use serde_json::{Value, json};

use super::database::{Database, eventually};
use crate::connectors::rig::Rest;

pub(super) struct Rig {
    pub(super) broker: OttlaProcess,
    pub(super) db: Database,
    pub(super) rest: Rest,
}

pub(super) fn with(mut config: Value, extra: &Value) -> Value {
    config.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    config
}

pub(super) fn source(db: &Database, extra: &Value) -> Value {
    let config = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1", "database.port": db.port, "database.user": "postgres",
        "database.dbname": "postgres", "topic.prefix": "db", "schema.include.list": "public",
        "ottla.migration.mode": "snapshot",
        "key.converter.schemas.enable": false, "value.converter.schemas.enable": false,
    });
    with(config, extra)
}

pub(super) fn sink(db: &Database, extra: &Value) -> Value {
    let config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        "connection.url": format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres", db.port),
    });
    with(config, extra)
}

/// A sink that keeps copies of the captured `tables` in `schema`.
pub(super) fn replica(db: &Database, schema: &str, tables: &[&str]) -> Value {
    let topics: Vec<_> = tables.iter().map(|it| format!("db.public.{it}")).collect();
    let extra = json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "topics": topics.join(","), "insert.mode": "upsert", "primary.key.mode": "record_key",
        "delete.enabled": true, "truncate.enabled": true, "schema.evolution": "basic",
        "collection.name.format": format!("{schema}.${{source.table}}"),
    });
    sink(db, &extra)
}

impl Rig {
    pub(super) fn start() -> Self {
        Self::on(Database::start())
    }

    pub(super) fn on(db: Database) -> Self {
        Self::with_options(db, OttlaOptions::default())
    }

    pub(super) fn of_release(db: Database, binary: PathBuf) -> Self {
        Self::with_options(db, OttlaOptions::default().binary(binary))
    }

    fn with_options(db: Database, options: OttlaOptions) -> Self {
        let http = format!("127.0.0.1:{}", free_ports(1)[0]);
        let broker = options
            .set("ottla.http.listener", &http)
            .set("ottla.connect.allowed.paths", db.dir().display())
            .set("offsets.topic.num.partitions", 1)
            .set("group.initial.rebalance.delay.ms", 0)
            .set("group.min.session.timeout.ms", 1000)
            .set("transaction.state.log.num.partitions", 1)
            .start();
        Self { broker, db, rest: Rest(http) }
    }

    /// Starts the connector `source`, and waits until its snapshot is over.
    pub(super) fn capture(&self, extra: &Value) {
        self.rest.create("source", &source(&self.db, extra));
        self.db.wait_for("SELECT state FROM pg_stat_replication", "streaming");
    }

    pub(super) fn control(&self, name: &str, verb: &str) {
        let (status, body) =
            self.rest.call("PUT", &format!("/connectors/{name}/{verb}"), &Value::Null);
        assert!(status < 300, "{body}");
    }

    /// Stops the connector `source`, and waits until its slot is free.
    pub(super) fn stop_capture(&self) {
        self.control("source", "stop");
        self.db.wait_for("SELECT count(*) FROM pg_replication_slots WHERE active", "0");
    }

    #[track_caller]
    pub(super) fn assert_refused(&self, config: &Value, words: &[&str]) {
        let (status, body) = self.rest.call("PUT", "/connectors/refused/config", config);
        let message = body["message"].as_str().unwrap_or_default();
        assert!(status == 400 && words.iter().all(|it| message.contains(it)), "{words:?}: {body}");
    }

    /// Runs `ottla connect`, and returns all that it prints.
    pub(super) fn printed_by(&self, arguments: &str) -> String {
        let mut command = std::process::Command::new(ottla_integration::binary::ottla());
        command.arg("connect").args(arguments.split(' ')).args(["--url", &self.rest.0]);
        let output = command.output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Waits until the status of the connector `source` contains `words`.
    #[track_caller]
    pub(super) fn assert_status(&self, words: &str) {
        let status = || self.rest.task("source").to_string();
        eventually(|| status().contains(words));
        assert!(status().contains(words), "{}", status());
    }

    /// Produces lines of `KEY|VALUE`, where an empty value is a tombstone.
    pub(super) fn produce(&self, topic: &str, lines: &str) {
        let path = self.db.dir().join("input");
        fs::write(&path, lines).unwrap();
        let mut kcat = kcat();
        kcat.args(["-PZ", "-K|", "-b", &self.broker.bootstrap(), "-t", topic, "-l"]).arg(path);
        assert!(kcat.status().unwrap().success());
    }

    /// The committed values of a topic without tombstones, once there are at least `count`.
    pub(super) fn values(&self, topic: &str, count: usize) -> Vec<Value> {
        let mut values = Vec::new();
        eventually(|| {
            let mut kcat = kcat();
            kcat.args([
                "-Ceq",
                "-Xfetch.wait.max.ms=10",
                "-b",
                &self.broker.bootstrap(),
                "-t",
                topic,
            ]);
            let output = kcat.output().unwrap().stdout;
            values = serde_json::Deserializer::from_slice(&output)
                .into_iter()
                .map(Result::unwrap)
                .collect();
            values.len() >= count
        });
        values
    }

    /// Checks a table's events, each written as its operation and its row's `id`.
    #[track_caller]
    pub(super) fn assert_events(&self, table: &str, expected: &str) {
        let events = self.values(&format!("db.public.{table}"), expected.split(' ').count());
        let brief = |event: &Value| {
            let row = if event["op"] == "d" { "before" } else { "after" };
            format!("{}{}", event["op"].as_str().unwrap(), event[row]["id"])
        };
        let actual = events.iter().map(brief).collect::<Vec<_>>().join(" ");
        assert_eq!(actual, expected, "{table}: {}", self.rest.task("source"));
    }
}
