//! What the console producer can be told, and what that makes of a producer.

use std::collections::BTreeMap;

use ottla_client::ProducerConfig;

use crate::clients::producing::configure;
use crate::kit::{Given, Kind, Out, Properties, Spec, Stop};

const NO_ADDRESS: &str = "--bootstrap-server takes host:port, as localhost:9092";

/// Kafka's own reader, the only one there is.
const READER: &str = "org.apache.kafka.tools.LineMessageReader";

const PROPERTY: &str = "How a line is read, once for each: parse.key=true and key.separator=: make \
key k and value v of k:v. With parse.headers=true headers stand in front, as h1:v1,h2:v2 and a \
tab. Separators: key.separator, headers.delimiter (both a tab), headers.separator (a comma), \
headers.key.separator (a colon). null.marker is a text that stands for no key or no value. \
ignore.error=true takes lines that lack a separator as a value.";

pub(super) fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--topic orders --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "Where the records go.")
        .required()
        .value("reader-property", Kind::Text, "key=value", PROPERTY)
        .old_name("property", Kind::Text, "reader-property")
        .value("reader-config", Kind::File, "file", "The same as a property file.")
        .value("line-reader", Kind::Text, "class", "What makes records of lines, by Kafka's name.")
        .default(READER)
        .flag("sync", "Wait for each record before the next is sent.")
        .value(
            "compression-codec",
            Kind::Text,
            "codec",
            "Compress with gzip (also without a word behind it), snappy, lz4 or zstd.",
        )
        .optional();
    batching(spec)
        .command_config()
        .value("command-property", Kind::Text, "key=value", "One setting of the producer.")
        .old_name("producer-property", Kind::Text, "command-property")
        .old_name("producer.config", Kind::File, "command-config")
}

/// Options that are settings of the producer under other names.
fn batching(spec: Spec) -> Spec {
    let setting = |spec: Spec, option, kind, described, key: &str, default| {
        spec.value(option, kind, described, format!("The setting {key}.")).default(default)
    };
    let (int, long) = (Kind::Integer, Kind::Long);
    let spec = setting(spec, "request-required-acks", Kind::Text, "all|1|0", "acks", "-1");
    let spec = setting(spec, "request-timeout-ms", int, "ms", "request.timeout.ms", "1500");
    let spec = setting(spec, "message-send-max-retries", int, "count", "retries", "3");
    let spec = setting(spec, "retry-backoff-ms", long, "ms", "retry.backoff.ms", "100");
    let spec = setting(spec, "timeout", long, "ms", "linger.ms", "1000");
    let spec = setting(spec, "batch-size", int, "bytes", "batch.size", "16384");
    let spec = setting(spec, "max-memory-bytes", long, "bytes", "buffer.memory", "33554432");
    let spec = setting(spec, "max-block-ms", long, "ms", "max.block.ms", "60000");
    let spec = setting(spec, "metadata-expiry-ms", long, "ms", "metadata.max.age.ms", "300000");
    let spec = setting(spec, "socket-buffer-size", int, "bytes", "send.buffer.bytes", "102400");
    spec.old_name("max-partition-memory-bytes", int, "batch-size").default("16384")
}

/// Refuses what does not go together, and warns of what is old, in Kafka's order.
pub(super) fn check(given: &Given, out: &mut Out) -> Result<(), Stop> {
    given.require(&["topic"])?;
    given.renamed(
        &[
            ("producer-property", "command-property"),
            ("producer.config", "command-config"),
            ("property", "reader-property"),
        ],
        out,
    )?;
    // Kafka's tool takes both, and the old one wins
    if given.has("max-partition-memory-bytes") {
        out.line("Warning: --max-partition-memory-bytes is the old name of --batch-size")?;
    }
    check_addresses(given)
}

fn check_addresses(given: &Given) -> Result<(), Stop> {
    given.require(&["bootstrap-server"])?;
    let addresses = given.value("bootstrap-server")?.unwrap_or_default();
    let has_port = |address: &str| {
        let port = address.rsplit_once(':').map(|(_, port)| port.trim());
        port.is_some_and(|port| !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()))
    };
    if addresses.split(',').all(has_port) {
        return Ok(());
    }
    Err(given.usage(NO_ADDRESS))
}

/// What the reader is told.
pub(super) fn reader(given: &Given) -> Result<BTreeMap<String, String>, Stop> {
    let class = given.value("line-reader")?.unwrap_or(READER);
    if class != READER {
        return Err(given.usage(&format!("--line-reader {class}: there is {READER} only")));
    }
    let mut properties = match given.value("reader-config")? {
        Some(path) => Properties::file(path)?,
        None => Properties::default(),
    };
    properties.pairs(given.values("property"));
    properties.pairs(given.values("reader-property"));
    Ok(properties.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// The producer that the command line asks for.
pub(super) fn producer(given: &Given) -> Result<ProducerConfig, Stop> {
    let mut properties = given.properties("command-config")?;
    if let Some(path) = given.value("producer.config")? {
        properties.extend(Properties::file(path)?);
    }
    properties.pairs(given.values("producer-property"));
    properties.pairs(given.values("command-property"));
    let codec = match given.value("compression-codec")? {
        _ if !given.has("compression-codec") => "none",
        None | Some("") => "gzip",
        Some(codec) => codec,
    };
    properties.set("compression.type", codec);
    if properties.get("client.id").is_none() {
        properties.set("client.id", "console-producer");
    }
    for (key, option) in [
        ("linger.ms", "timeout"),
        ("acks", "request-required-acks"),
        ("request.timeout.ms", "request-timeout-ms"),
        ("retries", "message-send-max-retries"),
        ("retry.backoff.ms", "retry-backoff-ms"),
        ("send.buffer.bytes", "socket-buffer-size"),
        ("buffer.memory", "max-memory-bytes"),
        ("batch.size", "batch-size"),
        ("batch.size", "max-partition-memory-bytes"),
        ("metadata.max.age.ms", "metadata-expiry-ms"),
        ("max.block.ms", "max-block-ms"),
    ] {
        // the command line wins over files, files win over the tool's defaults
        if given.has(option) || properties.get(key).is_none() {
            properties.set(key, given.value(option)?.unwrap_or_default());
        }
    }
    let addresses = given.value("bootstrap-server")?.unwrap_or_default();
    properties.set("bootstrap.servers", addresses);
    configure(given.client_with(&properties)?, &properties)
}
