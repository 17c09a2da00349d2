//! The sink's settings, under the names of Confluent's and Debezium's JDBC sinks.

use ottla_connect::{Config, Problem, Setting};

use super::encoding::Modes;
use crate::endpoint::Endpoint;
use crate::error::{Unsupported, refuse};
use crate::placeholder::{self, Placeholder};

pub(super) const URL: &str = "connection.url";
pub(super) const OFFSETS_TABLE: &str = "ottla.offsets.table";

pub(super) const SETTINGS: &[Setting] = &[
    Setting::string(URL, "jdbc:postgresql://HOST:PORT/DATABASE, or a libpq URL").required(),
    Setting::string("connection.user", "The role to log in as").aliases(&["connection.username"]),
    Setting::password("connection.password", "The role's password"),
    Setting::string("insert.mode", "The statement that writes a record")
        .one_of(&["insert", "upsert", "update"])
        .default("insert"),
    Setting::string("pk.mode", "Where a row's primary key comes from")
        .one_of(&["none", "kafka", "record_key", "record_value"])
        .default("none")
        .aliases(&["primary.key.mode"]),
    Setting::list("pk.fields", "The primary key's columns").aliases(&["primary.key.fields"]),
    Setting::boolean("delete.enabled", "Applies tombstones and delete events").default("false"),
    Setting::boolean("truncate.enabled", "Applies truncate events").default("false"),
    Setting::boolean("auto.create", "Creates missing tables").default("false"),
    Setting::boolean("auto.evolve", "Adds missing columns").default("false"),
    Setting::string("schema.evolution", "basic creates and extends tables; full mirrors them")
        .one_of(&["none", "basic", "full"])
        .default("none"),
    Setting::string("table.name.format", "The table's name, with placeholders")
        .default("${topic}")
        .aliases(&["collection.name.format"]),
    Setting::list("fields.whitelist", "The value's fields to write")
        .aliases(&["field.include.list"]),
    Setting::list("field.exclude.list", "The value's fields to leave out"),
    Setting::string("quote.sql.identifiers", "Whether names keep their case")
        .one_of(&["always", "never", "true", "false"])
        .aliases(&["quote.identifiers", "sql.quote.identifiers"]),
    Setting::string("db.timezone", "The zone of timestamps without one")
        .one_of(&["UTC", "Etc/UTC", "GMT"])
        .aliases(&["use.time.zone", "database.time_zone"]),
    Setting::string("dialect.name", "The kind of database").one_of(&["PostgreSqlDatabaseDialect"]),
    Setting::int("batch.size", "The most records in one transaction")
        .range(1, 1_000_000)
        .default("10000"),
    Setting::string(OFFSETS_TABLE, "The table for consumed offsets").default("ottla_sink_offsets"),
    Setting::string("time.precision.mode", "The unit of times without a schema; as in the source")
        .one_of(&[
            "adaptive",
            "adaptive_time_microseconds",
            "connect",
            "isostring",
            "microseconds",
            "nanoseconds",
            "seconds",
        ]),
    Setting::string("binary.handling.mode", "The source's setting, for bytes that come as text")
        .one_of(&["bytes", "base64", "base64-url-safe", "hex"]),
    Setting::string("decimal.handling.mode", "The source's setting, for records without schemas")
        .one_of(&["precise", "string", "double"]),
    placeholder::SETTING,
];

/// Settings of the other sinks that would change the result or protect data.
const UNSUPPORTED: &[Unsupported] = &[
    ("trim.sensitive.log", "false", "PostgreSQL's errors can quote a rejected value"),
    ("csfle.enabled", "false", "Ottla does not decrypt fields"),
    ("topics.to.tables.mapping", "", "use RegexRouter"),
    ("table.name.normalize", "false", "use RegexRouter"),
];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum InsertMode {
    Insert,
    Upsert,
    Update,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum KeyMode {
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

pub(super) struct Settings {
    pub(super) endpoint: Endpoint,
    pub(super) insert_mode: InsertMode,
    pub(super) key_mode: KeyMode,
    pub(super) key_fields: Vec<String>,
    pub(super) deletes: bool,
    pub(super) truncates: bool,
    pub(super) creates: bool,
    pub(super) evolves: bool,
    /// Whether tables get exactly the captured tables' columns, types and keys.
    pub(super) mirrors: bool,
    /// Whether each captured table has a mirror of its own, to which its definition applies.
    pub(super) takes_definitions: bool,
    pub(super) modes: Modes,
    pub(super) table_format: String,
    /// Debezium's sink turns a topic's dots into underscores; in Confluent's they qualify the name.
    pub(super) replaces_dots: bool,
    pub(super) keeps_case: bool,
    pub(super) batch_size: usize,
    pub(super) placeholder: Placeholder,
    included: Vec<String>,
    excluded: Vec<String>,
}

impl Settings {
    pub(super) fn new(config: &Config) -> Result<Self, Problem> {
        let list = |key| config.list(key).into_iter().map(str::to_owned).collect();
        let is_debezium = config.string("connector.class").starts_with("io.debezium");
        let evolution = config.string("schema.evolution");
        let quotes = config.get("quote.sql.identifiers");
        let mut settings = Self {
            endpoint: endpoint(config)?,
            insert_mode: match config.string("insert.mode") {
                "upsert" => InsertMode::Upsert,
                "update" => InsertMode::Update,
                _ => InsertMode::Insert,
            },
            key_mode: match config.string("pk.mode") {
                "kafka" => KeyMode::Kafka,
                "record_key" => KeyMode::RecordKey,
                "record_value" => KeyMode::RecordValue,
                _ => KeyMode::None,
            },
            key_fields: list("pk.fields"),
            deletes: config.boolean("delete.enabled"),
            truncates: config.boolean("truncate.enabled"),
            creates: evolution != "none" || config.boolean("auto.create"),
            evolves: evolution != "none" || config.boolean("auto.evolve"),
            mirrors: evolution == "full",
            takes_definitions: evolution == "full"
                && config.get("transforms").is_none()
                && ["${topic}", "${source.table}"]
                    .iter()
                    .any(|it| config.string("table.name.format").contains(it)),
            modes: Modes::new(config),
            table_format: config.string("table.name.format").to_owned(),
            replaces_dots: is_debezium,
            keeps_case: quotes.map_or(!is_debezium, |it| it == "always" || it == "true"),
            batch_size: config.int("batch.size") as usize,
            placeholder: Placeholder::new(config.string(placeholder::KEY)),
            included: list("fields.whitelist"),
            excluded: list("field.exclude.list"),
        };
        if settings.key_mode == KeyMode::Kafka && settings.key_fields.is_empty() {
            let parts = ["topic", "partition", "offset"];
            settings.key_fields = parts.map(|it| format!("__connect_{it}")).into();
        }
        settings.check(config).map(|()| settings)
    }

    fn check(&self, config: &Config) -> Result<(), Problem> {
        refuse(config, UNSUPPORTED)?;
        let has_own_key = matches!(self.key_mode, KeyMode::RecordKey | KeyMode::RecordValue);
        let is_class = |(key, value): &(&str, &str)| {
            key.ends_with(".naming.strategy") && !value.contains(".naming.Default")
        };
        let known = ["${topic}", "${source.db}", "${source.schema}", "${source.table}"];
        let rest = known.iter().fold(self.table_format.clone(), |rest, it| rest.replace(it, ""));
        Err(if self.key_mode == KeyMode::None && self.insert_mode != InsertMode::Insert {
            Problem::new("pk.mode", "this insert.mode needs a key: use record_key or record_value")
        } else if self.deletes && !has_own_key {
            Problem::new("pk.mode", "delete.enabled needs a key: use record_key")
        } else if self.key_mode == KeyMode::Kafka && self.key_fields.len() != 3 {
            Problem::new("pk.fields", "name three columns: for the topic, partition and offset")
        } else if self.mirrors && !self.truncates {
            Problem::new("truncate.enabled", "schema.evolution=full empties tables: set it to true")
        } else if rest.contains("${") {
            Problem::new("table.name.format", format!("use only {}", known.join(", ")))
        } else if let Some((key, _)) = config.iter().find(is_class) {
            Problem::new(key, "Ottla runs no Java classes: use table.name.format or ReplaceField")
        } else {
            return Ok(());
        })
    }

    /// Whether a field of the value is written. A list's entry is `field` or `topic:field`.
    pub(super) fn writes(&self, topic: &str, field: &str) -> bool {
        let names =
            |entry: &String| entry == field || entry.split_once(':') == Some((topic, field));
        let applies = |entry: &String| entry.split_once(':').is_none_or(|it| it.0 == topic);
        (!self.included.iter().any(applies) || self.included.iter().any(names))
            && !self.excludes(topic, field)
    }

    /// Whether `field.exclude.list` names a field in any case, as a column would.
    pub(super) fn excludes(&self, topic: &str, field: &str) -> bool {
        self.excluded.iter().any(|entry| {
            let name = entry.strip_prefix(topic).and_then(|it| it.strip_prefix(':'));
            name.unwrap_or(entry).eq_ignore_ascii_case(field)
        })
    }
}

fn endpoint(config: &Config) -> Result<Endpoint, Problem> {
    let url = Endpoint::from_url(config.string(URL)).map_err(|it| Problem::new(URL, it))?;
    // The other sinks pass all of these to the driver, such as `connection.sslmode`.
    let endpoint = url.configure(URL, config, &["connection.", "hibernate.connection."])?;
    match endpoint.get("user") {
        "" => Err(Problem::new("connection.user", "name the role to log in as")),
        _ => Ok(endpoint),
    }
}
