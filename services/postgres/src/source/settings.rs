//! The source's settings, under Debezium's names.

use ottla_connect::{Config, Problem, Properties, Setting};

use super::filter::{Filter, Patterns};
use super::mask::Mask;
use crate::connection::Connection;
use crate::endpoint::{Endpoint, SSL_MODES};
use crate::error::{DbResult, Unsupported, refuse};
use crate::placeholder;

/// A setting whose first value is its default.
const fn choice(name: &'static str, doc: &'static str, values: &'static [&'static str]) -> Setting {
    Setting::string(name, doc).one_of(values).default(values[0])
}

pub(super) const EVENT_TRIGGER: &str = "ottla.event.trigger";
pub(super) const NAMING: &str = "topic.naming.strategy";
pub(super) const UNICODE_NAMING: &str = "io.debezium.schema.SchemaUnicodeTopicNamingStrategy";
pub(super) const MIGRATIONS: &str = "ottla.migration.mode";
pub(super) const CHUNK_SIZE: &str = "ottla.snapshot.chunk.size";
pub(super) const SNAPSHOT_TRUNCATE: &str = "ottla.snapshot.truncate";
pub(super) const LOSSLESS_TYPES: &str = "ottla.lossless.types";
pub(super) const REQUEST: &str = "ottla.snapshot.request";
pub(super) const SIGNAL_TABLE: &str = "signal.data.collection";
pub(super) const SIGNAL_CHANNELS: &str = "signal.enabled.channels";

const DEFINITIONS: &str = "ottla.definitions";
const ADJUSTMENTS: &[&str] = &["none", "avro", "avro_unicode"];

pub(super) const SETTINGS: &[Setting] = &[
    Setting::string("database.hostname", "The server's host").required(),
    Setting::int("database.port", "The server's port").range(1, 65_535).default("5432"),
    Setting::string("database.user", "A role with the REPLICATION attribute").required(),
    Setting::password("database.password", "The role's password"),
    Setting::string("database.dbname", "The database to capture").required(),
    Setting::string("database.sslmode", "TLS as in libpq; prefer if unset").one_of(SSL_MODES),
    Setting::path("database.sslrootcert", "The certificates of trusted CAs"),
    Setting::path("database.sslcert", "The client's certificate"),
    Setting::path("database.sslkey", "The client's private key"),
    Setting::password("database.sslpassword", "The private key's password"),
    Setting::string("topic.prefix", "Starts each topic's name")
        .required()
        .aliases(&["database.server.name"]),
    Setting::string("topic.delimiter", "Separates the parts of a topic's name").default("."),
    choice(
        NAMING,
        "Whether other characters become _ or _uXXXX",
        &["io.debezium.schema.SchemaTopicNamingStrategy", UNICODE_NAMING],
    ),
    choice("plugin.name", "The logical decoding plug-in", &["pgoutput"]),
    Setting::string("slot.name", "The connector's own replication slot").default("debezium"),
    Setting::boolean("slot.failover", "Lets standbys copy the slot").default("false"),
    Setting::string("publication.name", "The publication to read").default("dbz_publication"),
    choice(
        "publication.autocreate.mode",
        "Which tables the connector publishes",
        &["all_tables", "filtered", "no_tables", "disabled"],
    ),
    Setting::boolean(EVENT_TRIGGER, "Updates the publications inside DDL").default("true"),
    Setting::boolean("publish.via.partition.root", "One topic for all partitions").default("false"),
    Setting::string("schema.include.list", "Schemas to capture").aliases(&["schema.whitelist"]),
    Setting::string("schema.exclude.list", "Schemas to skip").aliases(&["schema.blacklist"]),
    Setting::string("table.include.list", "Tables to capture").aliases(&["table.whitelist"]),
    Setting::string("table.exclude.list", "Tables to skip").aliases(&["table.blacklist"]),
    Setting::string("column.include.list", "Columns to capture").aliases(&["column.whitelist"]),
    Setting::string("column.exclude.list", "Columns to skip").aliases(&["column.blacklist"]),
    Setting::string("message.prefix.include.list", "Logical decoding messages to capture"),
    Setting::string("message.prefix.exclude.list", "Logical decoding messages to skip"),
    Setting::string("message.key.columns", "Other keys: SCHEMA.TABLE:COLUMN,COLUMN;…"),
    Setting::string("column.propagate.source.type", "Columns whose schemas name their type"),
    Setting::string("datatype.propagate.source.type", "Types that schemas name"),
    choice(
        "snapshot.mode",
        "When existing rows are read",
        &["initial", "no_data", "never", "initial_only", "always", "when_needed", "exported"],
    ),
    Setting::string("snapshot.include.collection.list", "Tables whose existing rows are read"),
    choice(MIGRATIONS, "What follows DDL that changes rows", &["warn", "snapshot", "ignore"]),
    Setting::boolean(SNAPSHOT_TRUNCATE, "A truncate starts each snapshot").default("false"),
    Setting::int(CHUNK_SIZE, "The rows of a later snapshot between two turns of the stream")
        .range(1, 1 << 40)
        .default("100000"),
    Setting::string(REQUEST, "ID:TABLES reads these tables again, once for each new value"),
    Setting::list(SIGNAL_CHANNELS, "Where signals come from: source, kafka").default("source"),
    Setting::string(SIGNAL_TABLE, "The SCHEMA.TABLE whose inserts are signals"),
    Setting::string("signal.kafka.topic", "The topic of signals; PREFIX-signal if unset"),
    Setting::boolean(LOSSLESS_TYPES, "Sends text where Debezium's form would lose detail")
        .default("false"),
    Setting::boolean(
        DEFINITIONS,
        "Sends the tables' definitions; if unset, only for a copy's sink",
    ),
    choice("decimal.handling.mode", "The form of decimals", &["precise", "string", "double"]),
    choice(
        "time.precision.mode",
        "The form of dates and times",
        &[
            "adaptive",
            "adaptive_time_microseconds",
            "connect",
            "isostring",
            "microseconds",
            "nanoseconds",
        ],
    ),
    choice("interval.handling.mode", "The form of intervals", &["numeric", "string"]),
    choice("hstore.handling.mode", "The form of hstore", &["json", "map"]),
    choice(
        "binary.handling.mode",
        "The form of bytea",
        &["bytes", "base64", "base64-url-safe", "hex"],
    ),
    Setting::int("money.fraction.digits", "The scale of money").range(0, 10).default("2"),
    Setting::boolean("include.unknown.datatypes", "Captures other types as bytes").default("false"),
    choice("schema.name.adjustment.mode", "Makes schema names fit Avro", ADJUSTMENTS),
    choice("field.name.adjustment.mode", "Makes field names fit Avro", ADJUSTMENTS),
    Setting::boolean("tombstones.on.delete", "A tombstone follows a delete").default("true"),
    Setting::list("skipped.operations", "Any of c, u, d and t, or none").default("t"),
    Setting::boolean("skip.messages.without.change", "Skips idle updates").default("false"),
    Setting::boolean("provide.transaction.metadata", "Marks transactions").default("false"),
    Setting::string("topic.transaction", "Ends the transaction topic's name")
        .default("transaction"),
    Setting::int("heartbeat.interval.ms", "0 for no heartbeats").range(0, 1 << 31).default("0"),
    Setting::string("heartbeat.action.query", "A statement to run with each heartbeat"),
    Setting::string("topic.heartbeat.prefix", "Starts the heartbeat topic's name")
        .default("__debezium-heartbeat")
        .aliases(&["heartbeat.topics.prefix"]),
    placeholder::SETTING,
];

const NO_JAVA: &str = "Ottla runs no Java classes";
const CONFIRMS: &str = "the connector confirms what it has committed";

/// Debezium's settings that would change the result. Those that only tune Debezium are ignored.
const UNSUPPORTED: &[Unsupported] = &[
    ("converters", "", NO_JAVA),
    ("post.processors", "", NO_JAVA),
    ("sourceinfo.struct.maker", "", NO_JAVA),
    ("transaction.metadata.factory", "", NO_JAVA),
    ("notification.enabled.channels", "log", "the connector's status shows a snapshot's progress"),
    ("snapshot.select.statement.overrides", "", "give the publication a row filter"),
    ("snapshot.query.mode", "select_all", "give the publication a row filter"),
    ("replica.identity.autoset.values", "", "run ALTER TABLE … REPLICA IDENTITY"),
    ("database.initial.statements", "", "run ALTER ROLE … SET"),
    ("slot.drop.on.stop", "false", "use `ottla connect delete --purge` in the end"),
    ("slot.stream.params", "", "the connector sets the options of pgoutput"),
    ("flush.lsn.source", "true", CONFIRMS),
    ("include.schema.comments", "false", "schemas carry no comments"),
    ("sanitize.field.names", "false", "set field.name.adjustment.mode=avro"),
];

/// An entry of `message.key.columns`.
pub(super) struct CustomKey {
    pub(super) table: Patterns,
    pub(super) columns: Vec<Patterns>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum MigrationMode {
    Snapshot,
    Warn,
    Ignore,
}

impl MigrationMode {
    fn of(config: &Config) -> Self {
        match config.get(MIGRATIONS) {
            Some("snapshot") => Self::Snapshot,
            Some("ignore") => Self::Ignore,
            // A webhook, an outbox or a sink that inserts would get each row a second time.
            _ => Self::Warn,
        }
    }
}

pub(super) struct Settings {
    pub(super) migration_mode: MigrationMode,
    pub(super) sends_definitions: bool,
    /// Whether a topic gets definitions only while a sink that applies them reads it.
    pub(super) definitions_need_sink: bool,
    pub(super) config: Config,
    pub(super) endpoint: Endpoint,
    /// Holds only characters that need no quoting.
    pub(super) slot: String,
    pub(super) columns: Filter,
    pub(super) messages: Filter,
    pub(super) masks: Vec<(Mask, Patterns)>,
    pub(super) keys: Vec<CustomKey>,
    /// Whether a unique index that allows nulls can be a key. The offsets decide this.
    pub(super) has_nullable_keys: bool,
    pub(super) described_columns: Patterns,
    pub(super) described_types: Patterns,
    pub(super) schemas: Filter,
    pub(super) tables: Filter,
    /// The tables that `ottla.snapshot.request` names.
    pub(super) requested: Patterns,
    /// `SCHEMA.TABLE`, if signals come from a table.
    pub(super) signal_table: Option<String>,
    snapshots: Patterns,
}

impl Settings {
    pub(super) fn new(config: &Config) -> Result<Self, Problem> {
        check(config)?;
        let mut masks = Vec::new();
        for (key, list) in config.iter() {
            if let Some(mask) = Mask::of(key)? {
                masks.push((mask, Patterns::new(key, list)?));
            }
        }
        let slot = match (config.string("slot.name"), config.string("snapshot.mode")) {
            // This slot is dropped at the end, so it must not be another connector's.
            (name, "initial_only") => format!("{name:.58}_once"),
            (name, _) => name.to_owned(),
        };
        let request = config.get(REQUEST).unwrap_or(":").split_once(':');
        let (_, requested) = request.ok_or_else(|| Problem::new(REQUEST, "expected ID:TABLES"))?;
        let signal_table =
            config.get(SIGNAL_TABLE).filter(|_| config.list(SIGNAL_CHANNELS).contains(&"source"));
        Ok(Self {
            migration_mode: MigrationMode::of(config),
            requested: Patterns::new(REQUEST, requested)?,
            signal_table: signal_table.map(|it| it.replace('"', "")),
            sends_definitions: sends_definitions(config),
            definitions_need_sink: config.get(DEFINITIONS).is_none(),
            config: config.clone(),
            endpoint: Endpoint::default().configure("", config, &["database.", "driver."])?,
            slot,
            columns: Filter::of(config, "column")?,
            messages: Filter::of(config, "message.prefix")?,
            masks,
            keys: custom_keys(config)?,
            has_nullable_keys: false,
            described_columns: Patterns::of(config, "column.propagate.source.type")?,
            described_types: Patterns::of(config, "datatype.propagate.source.type")?,
            schemas: Filter::of(config, "schema")?,
            tables: Filter::of(config, "table")?,
            snapshots: Patterns::of(config, "snapshot.include.collection.list")?,
        })
    }

    /// Connects without the timeouts that the role has for an application. The role is often a
    /// superuser, so no function of another user may stand in for one of the catalog.
    pub(super) async fn connect(&self, parameters: &[(&str, &str)]) -> DbResult<Connection> {
        let mut connection = Connection::open(&self.endpoint, parameters).await?;
        let mut settings = vec![
            ("search_path", "pg_catalog"),
            ("statement_timeout", "0"),
            ("lock_timeout", "0"),
            ("idle_in_transaction_session_timeout", "0"),
        ];
        settings.extend((connection.version >= 140_000).then_some(("idle_session_timeout", "0")));
        settings.extend((connection.version >= 170_000).then_some(("transaction_timeout", "0")));
        connection.configure(&settings).await?;
        Ok(connection)
    }

    /// Whether a field without a value gets its default. Kafka's JSON converter does that for
    /// Debezium, and for a column's real null as well, which Ottla's keeps.
    pub(super) fn fills_defaults(&self) -> bool {
        !is_off(&self.config, "value.converter.replace.null.with.default")
    }

    pub(super) fn hides_columns(&self) -> bool {
        self.columns.is_set() || !self.masks.is_empty()
    }

    /// How well `SCHEMA.TABLE.COLUMN` is hidden: 0 not at all, 1 by truncation, 2 entirely.
    pub(super) fn secrecy(&self, column: &str) -> u8 {
        let masks = self.masks.iter().filter(|it| it.1.matches(column));
        let levels = masks.map(|it| if matches!(it.0, Mask::Truncate(_)) { 1 } else { 2 });
        if self.columns.allows(column) { levels.max().unwrap_or(0) } else { 2 }
    }

    pub(super) fn prefix(&self) -> &str {
        self.config.string("topic.prefix")
    }

    pub(super) fn snapshot_mode(&self) -> &str {
        self.config.string("snapshot.mode")
    }

    pub(super) fn is_signal_table(&self, schema: &str, table: &str) -> bool {
        self.signal_table.as_ref().is_some_and(|it| it.split_once('.') == Some((schema, table)))
    }

    pub(super) fn follows_migrations(&self, schema: &str, table: &str) -> bool {
        self.migration_mode == MigrationMode::Snapshot && self.snapshots(schema, table)
    }

    pub(super) fn captures(&self, schema: &str, table: &str) -> bool {
        if self.is_signal_table(schema, table) {
            return true;
        }
        // Capturing a sink's offsets could feed that sink for ever. The other table is PostGIS's.
        !["ottla_sink_offsets", "spatial_ref_sys"].contains(&table)
            && self.schemas.allows(schema)
            && self.tables.allows(&format!("{schema}.{table}"))
    }

    /// Whether the existing rows of a captured table are wanted.
    pub(super) fn snapshots(&self, schema: &str, table: &str) -> bool {
        !["no_data", "never"].contains(&self.snapshot_mode())
            && !self.is_signal_table(schema, table)
            && self.snapshots.allows(&format!("{schema}.{table}"))
    }

    pub(super) fn topic(&self, parts: &[&str]) -> String {
        parts.join(self.config.string("topic.delimiter")).replace(|c| !fits_topic(c), "_")
    }

    pub(super) fn table_topic(&self, schema: &str, table: &str) -> String {
        let parts = [self.prefix(), schema, table];
        if self.config.string(NAMING) != UNICODE_NAMING {
            return self.topic(&parts);
        }
        let escape = |unit: u16| match char::from_u32(unit.into()) {
            Some(c) if fits_topic(c) && c != '_' => c.to_string(),
            _ => format!("_u{unit:04x}"),
        };
        parts.join(self.config.string("topic.delimiter")).encode_utf16().map(escape).collect()
    }

    /// A name under `schema.name.adjustment.mode` or `field.name.adjustment.mode`.
    pub(super) fn adjusted(&self, subject: &str, name: &str) -> String {
        let mode = self.config.string(&format!("{subject}.name.adjustment.mode"));
        let adjust = |(index, c): (usize, char)| match mode {
            _ if c.is_ascii_alphabetic() || (index > 0 && c.is_ascii_digit()) => c.to_string(),
            _ if c == '.' && subject == "schema" => c.to_string(),
            "avro" if c.is_ascii_digit() => format!("_{c}"),
            "avro" => "_".to_owned(),
            "avro_unicode" => format!("_u{:04x}", u32::from(c)),
            _ => c.to_string(),
        };
        name.char_indices().map(adjust).collect()
    }
}

/// Whether a converter's boolean, which is true by default, is false. The converter normalises
/// only its own copy of the value.
fn is_off(config: &Config, key: &str) -> bool {
    config.string(key).trim().eq_ignore_ascii_case("false")
}

/// Asks for the definitions in the settings of a new copy's source, unless they decide that already
/// or do not allow it. The source would otherwise begin without them, until its sink exists.
pub fn request_definitions(source: &mut Properties) {
    if sends_definitions(&Config::new(SETTINGS, &*source)) {
        source.entry(DEFINITIONS.to_owned()).or_insert_with(|| "true".to_owned());
    }
}

/// By default only for the settings of a copy.
fn sends_definitions(config: &Config) -> bool {
    if config.get(DEFINITIONS).is_some() {
        return config.boolean(DEFINITIONS);
    }
    config.boolean(SNAPSHOT_TRUNCATE)
        && config.boolean(LOSSLESS_TYPES)
        && MigrationMode::of(config) == MigrationMode::Snapshot
        && !config.list("skipped.operations").contains(&"t")
        && config.get("transforms").is_none()
        && !is_off(config, "value.converter.schemas.enable")
}

fn fits_topic(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

fn check(config: &Config) -> Result<(), Problem> {
    refuse(config, UNSUPPORTED)?;
    let is_name = |key| (1..64).contains(&config.string(key).len());
    let fits_slot = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let is_operation = |it: &&str| ["c", "u", "d", "t", "none"].contains(it);
    Err(if !is_name("slot.name") || !config.string("slot.name").chars().all(fits_slot) {
        Problem::new("slot.name", "use 1 to 63 lowercase letters, digits and underscores")
    } else if !is_name("publication.name") {
        Problem::new("publication.name", "use 1 to 63 bytes")
    } else if !config.string("topic.prefix").chars().all(fits_topic) {
        Problem::new("topic.prefix", "use only letters, digits, dots, hyphens and underscores")
    } else if !config.list("skipped.operations").iter().all(is_operation) {
        Problem::new("skipped.operations", "list any of c, u, d and t, or none")
    } else if config.string("lsn.flush.mode").eq_ignore_ascii_case("manual") {
        Problem::new("lsn.flush.mode", format!("manual is not supported: {CONFIRMS}"))
    } else if config.string(placeholder::KEY).starts_with("hex:") {
        Problem::new(placeholder::KEY, "hex: is not supported: write the text itself")
    } else {
        return Ok(());
    })
}

fn custom_keys(config: &Config) -> Result<Vec<CustomKey>, Problem> {
    let key = "message.key.columns";
    let parse = |entry: &str| {
        let malformed = || Problem::new(key, "expected SCHEMA.TABLE:COLUMN,COLUMN;…");
        let (table, columns) = entry.rsplit_once(':').ok_or_else(malformed)?;
        let columns = columns.split(',').map(|it| Patterns::new(key, it));
        Ok(CustomKey {
            table: Patterns::new(key, table)?,
            columns: columns.collect::<Result<_, _>>()?,
        })
    };
    config.string(key).split_terminator(';').map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_repeats_rows_only_on_request() {
        for (mode, is_repeated) in [("", false), ("snapshot", true)] {
            let pairs = [(MIGRATIONS, mode)];
            let settings = Settings::new(&Config::new(SETTINGS, pairs)).unwrap();
            assert_eq!(settings.follows_migrations("public", "outbox"), is_repeated);
        }
    }

    const COPY: [(&str, &str); 4] = [
        (SNAPSHOT_TRUNCATE, "true"),
        (LOSSLESS_TYPES, "true"),
        (MIGRATIONS, "snapshot"),
        ("skipped.operations", "none"),
    ];

    fn copy(extra: (&str, &str)) -> Settings {
        Settings::new(&Config::new(SETTINGS, COPY.into_iter().chain([extra]))).unwrap()
    }

    #[test]
    fn a_copy_sends_definitions_only_for_a_sink_unless_it_has_chosen() {
        for (choice, sends, needs_sink) in
            [("", true, true), ("true", true, false), ("false", false, false)]
        {
            let it = copy((DEFINITIONS, choice));
            assert_eq!((it.sends_definitions, it.definitions_need_sink), (sends, needs_sink));
        }
    }

    #[test]
    fn a_converters_boolean_is_read_as_the_converter_reads_it() {
        let with = |key| copy((key, "False "));
        assert!(!with("value.converter.schemas.enable").sends_definitions);
        assert!(!with("value.converter.replace.null.with.default").fills_defaults());
    }

    #[test]
    fn unicode_topic_names_keep_tables_apart() {
        let config = Config::new(SETTINGS, [("topic.prefix", "db"), (NAMING, UNICODE_NAMING)]);
        let topic = Settings::new(&config).unwrap().table_topic("public", "订单_a");
        assert_eq!(topic, "db.public._u8ba2_u5355_u005fa");
    }
}
