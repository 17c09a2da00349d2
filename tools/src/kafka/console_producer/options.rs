//! The console producer's options, and the producer configuration built from them.

use std::collections::BTreeMap;

use ottla_client::{Header, ProducerConfig};

use crate::clients::producing::configure;
use crate::kit::{Kind, Out, ParsedArgs, Properties, Spec, Stop};

const NO_ADDRESS: &str = "--bootstrap-server must be host:port, such as localhost:9092";

/// Kafka's built-in line reader, the only one supported.
const READER: &str = "org.apache.kafka.tools.LineMessageReader";

const PROPERTY: &str = "A reader property; repeatable. With parse.key=true and key.separator=:, \
     the line k:v has key k and value v. With parse.headers=true, headers come first, as \
     h1:v1,h2:v2 and a tab. Separators: key.separator, headers.delimiter (both a tab), \
     headers.separator (a comma), headers.key.separator (a colon). null.marker is the text that \
     stands for a null key or value. ignore.error=true treats a line without a separator as a \
     value.";

pub(super) fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--topic orders --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic to produce to.")
        .required()
        .value("reader-property", Kind::Text, "key=value", PROPERTY)
        .old_name("property", Kind::Text, "reader-property")
        .value("reader-config", Kind::File, "file", "Reader properties, as a file.")
        .value("line-reader", Kind::Text, "class", "The line reader, by its Kafka class name.")
        .default(READER)
        .flag("sync", "Wait for each acknowledgement before sending the next record.")
        .value(
            "compression-codec",
            Kind::Text,
            "codec",
            "Compress with gzip (if no codec is given), snappy, lz4 or zstd.",
        )
        .optional();
    batching(spec)
        .command_config()
        .command_property("Set a producer property.")
        .old_name("producer-property", Kind::Text, "command-property")
        .old_name("producer.config", Kind::File, "command-config")
}

/// Adds the options that are aliases of producer settings.
fn batching(spec: Spec) -> Spec {
    let setting = |spec: Spec, option, kind, described, key: &str, default| {
        spec.value(option, kind, described, format!("Sets {key}.")).default(default)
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
    let no_effect = "No effect: the operating system sizes the socket buffers.";
    let spec = spec.value("socket-buffer-size", int, "bytes", no_effect).default("102400");
    spec.old_name("max-partition-memory-bytes", int, "batch-size").default("16384")
}

/// Rejects conflicting options and warns about deprecated ones, in the same order as Kafka's tool.
pub(super) fn check(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["topic"])?;
    given.renamed(
        &[
            ("producer-property", "command-property"),
            ("producer.config", "command-config"),
            ("property", "reader-property"),
        ],
        out,
    )?;
    // `--max-partition-memory-bytes` may be given together with `--batch-size`, and then wins, as
    // in Kafka's tool. So it only gets a warning.
    if given.has("max-partition-memory-bytes") {
        out.line("Warning: --max-partition-memory-bytes is the old name of --batch-size")?;
    }
    check_addresses(given)
}

fn check_addresses(given: &ParsedArgs) -> Result<(), Stop> {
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

/// Collects the line reader's properties.
pub(super) fn reader(given: &ParsedArgs) -> Result<BTreeMap<String, String>, Stop> {
    let class = given.value("line-reader")?.unwrap_or(READER);
    if class != READER {
        return Err(given.usage(&format!("--line-reader {class}: only {READER} is supported")));
    }
    let mut properties = match given.value("reader-config")? {
        Some(path) => Properties::file(path)?,
        None => Properties::default(),
    };
    properties.pairs(given.values("property"));
    properties.pairs(given.values("reader-property"));
    Ok(properties.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// The headers that `ottla produce` adds to each record.
pub(super) fn headers(given: &ParsedArgs) -> Result<Vec<Header>, Stop> {
    let headers = given.values("header").into_iter().map(|text| {
        let wrong = || given.usage(&format!("--header must be name=value, not '{text}'"));
        let (name, value) = text.split_once('=').ok_or_else(wrong)?;
        Ok(Header { key: name.to_owned().into(), value: Some(value.to_owned().into()) })
    });
    headers.collect()
}

/// Builds the producer configuration from the command line.
pub(super) fn producer(given: &ParsedArgs, is_load: bool) -> Result<ProducerConfig, Stop> {
    let mut properties = given.properties()?;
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
        ("buffer.memory", "max-memory-bytes"),
        ("batch.size", "batch-size"),
        ("batch.size", "max-partition-memory-bytes"),
        ("metadata.max.age.ms", "metadata-expiry-ms"),
        ("max.block.ms", "max-block-ms"),
    ] {
        // Kafka's tool gives up within seconds, which would end a load at a change of leader.
        let has_default = !(is_load && matches!(key, "retries" | "request.timeout.ms"));
        // The command line overrides files, and files override the tool's defaults.
        if given.has(option) || has_default && properties.get(key).is_none() {
            properties.set(key, given.value(option)?.unwrap_or_default());
        }
    }
    let addresses = given.value("bootstrap-server")?.unwrap_or_default();
    properties.set("bootstrap.servers", addresses);
    configure(given.client_with(&properties)?, &properties)
}
