//! The options of `producer-perf-test`.

use std::time::Duration;

use ottla_client::{ProducerConfig, TransactionConfig};

use super::payload::{self, Payload};
use super::random::SplittableRandom;
use crate::clients::producing::configure;
use crate::kit::{Kind, Out, ParsedArgs, Properties, Spec, Stop, absolute};

/// Deprecated option names and their replacements.
const RENAMED: [(&str, &str); 2] =
    [("producer-props", "command-property"), ("producer.config", "command-config")];

/// The default payload delimiter, as written on the command line.
const NEW_LINE: &str = "\\n";

/// How long a transaction lasts without `--transaction-duration-ms`.
const TRANSACTION_MS: i64 = 3_000;

pub(super) fn spec() -> Spec {
    let spec = Spec::argparse4j()
        .example(
            "--topic t --num-records 1000000 --throughput -1 --record-size 100 \
             --bootstrap-server localhost:9092",
        )
        .bootstrap()
        .value("topic", Kind::Text, "name", "The topic to produce to.")
        .required()
        .value("num-records", Kind::Long, "count", "The number of records to produce.")
        .required()
        .value(
            "throughput",
            Kind::Double,
            "count",
            "The maximum records per second; -1 for no limit.",
        )
        .required();
    payloads(spec)
        .value(
            "warmup-records",
            Kind::Long,
            "count",
            "Exclude this many initial records from an extra, steady-state summary line.",
        )
        .default("0")
        .value("reporting-interval", Kind::Long, "ms", "How often to print statistics.")
        .default("5000")
        .flag("print-metrics", "Print the producer's metrics at the end.")
        .value("transactional-id", Kind::Text, "id", "Produce in transactions, with this id.")
        .value(
            "transaction-duration-ms",
            Kind::Long,
            "ms",
            "Produce in transactions, and commit each after this long (default: 3000).",
        )
        .output()
        .command_config()
        .command_property(PROPERTY)
        .many()
        .old_name("producer-props", Kind::Text, "command-property")
        .many()
        .old_name("producer.config", Kind::File, "command-config")
}

const PROPERTY: &str = "Producer properties, such as linger.ms=10 batch.size=32768.";

/// Adds the options that select the payload.
fn payloads(spec: Spec) -> Spec {
    spec.value("record-size", Kind::Integer, "bytes", "Produce values of this many random letters.")
        .group(1)
        .value(
            "payload-file",
            Kind::File,
            "file",
            "Or produce lines of this file, picked at random.",
        )
        .group(1)
        .flag("payload-monotonic", "Or produce the numbers 0, 1, 2 and so on.")
        .group(1)
        .value("payload-delimiter", Kind::Text, "text", "The record delimiter in --payload-file.")
        .default(NEW_LINE)
}

/// The parameters of one run.
pub(super) struct Run {
    pub(super) topic: String,
    pub(super) records: u64,
    pub(super) warm_up: u64,
    pub(super) throughput: f64,
    pub(super) interval_ms: i64,
    pub(super) payload: Payload,
    pub(super) metrics: bool,
    pub(super) producer: ProducerConfig,
    pub(super) transactions: Option<TransactionConfig>,
    pub(super) transaction_ms: i64,
}

impl Run {
    /// Builds the run from the command line, printing the same preamble as Kafka's tool.
    pub(super) fn new(given: &ParsedArgs, out: &mut Out) -> Result<Self, Stop> {
        let number = |name| Ok::<i64, Stop>(given.number(name)?.unwrap_or(0));
        let (records, warm_up) = (number("num-records")?, number("warmup-records")?);
        check(given, records, warm_up)?;
        let payload = payload(given, out)?;
        given.renamed(&RENAMED, out)?;
        let properties = properties(given)?;
        let transactions = transactions(given, &properties)?;
        Ok(Self {
            topic: given.value("topic")?.unwrap_or_default().to_owned(),
            records: records.unsigned_abs(),
            warm_up: u64::try_from(warm_up).unwrap_or(0),
            throughput: given.number("throughput")?.unwrap_or(-1.0),
            interval_ms: number("reporting-interval")?,
            payload,
            metrics: given.has("print-metrics"),
            producer: configure(given.client_with(&properties)?, &properties)?,
            transactions,
            transaction_ms: given.number("transaction-duration-ms")?.unwrap_or(TRANSACTION_MS),
        })
    }
}

/// Validates the options as Kafka's tool does, in the same order.
fn check(given: &ParsedArgs, records: i64, warm_up: i64) -> Result<(), Stop> {
    let sources = [
        "bootstrap-server",
        "command-property",
        "producer-props",
        "producer.config",
        "command-config",
    ];
    let small = |name| Ok::<_, Stop>(given.number::<i64>(name)?.is_some_and(|number| number <= 0));
    let wrong = if records <= 0 {
        "--num-records must be at least 1"
    } else if warm_up >= records {
        "--warmup-records must be less than --num-records"
    } else if small("record-size")? {
        "--record-size must be at least 1"
    } else if !sources.iter().any(|name| given.has(name)) {
        "--bootstrap-server is missing"
    } else if small("transaction-duration-ms")? {
        "--transaction-duration-ms must be at least 1"
    } else if small("reporting-interval")? {
        "--reporting-interval must be at least 1"
    } else {
        return RENAMED.iter().try_for_each(|(old, new)| given.exclude(old, &[new]));
    };
    Err(given.usage(wrong))
}

fn payload(given: &ParsedArgs, out: &mut Out) -> Result<Payload, Stop> {
    let random = SplittableRandom::new(0);
    if let Some(path) = given.value("payload-file")? {
        out.line(format!("Reading payloads from: {}", absolute(path).display()))?;
        let delimiter = given.value("payload-delimiter")?.unwrap_or(NEW_LINE);
        let delimiter = if delimiter == NEW_LINE { "\n" } else { delimiter };
        let values = payload::read(path, delimiter)?;
        out.line(format!("Number of records read: {}", values.len()))?;
        return Ok(Payload::Listed(values, random));
    }
    Ok(match given.number("record-size")? {
        Some(size) => Payload::Random(size, random),
        None => Payload::Monotonic,
    })
}

fn properties(given: &ParsedArgs) -> Result<Properties, Stop> {
    let mut properties = given.properties()?;
    let words = given.values("producer-props").into_iter().chain(given.values("command-property"));
    for word in words {
        let value = word.split_once('=').map(|(_, value)| value);
        if value.is_none_or(|value| value.is_empty() || value.contains('=')) {
            return Err(given.usage(&format!("invalid property '{word}': write key=value")));
        }
    }
    if properties.get("client.id").is_none() {
        properties.set("client.id", "perf-producer-client");
    }
    Ok(properties)
}

/// Returns the transaction settings, if an option or a property asks for transactions.
fn transactions(
    given: &ParsedArgs,
    properties: &Properties,
) -> Result<Option<TransactionConfig>, Stop> {
    let id = match given.value("transactional-id")?.or(properties.get("transactional.id")) {
        Some(id) => id.to_owned(),
        None if given.has("transaction-duration-ms") => {
            format!("performance-producer-{}", uuid::Uuid::new_v4().simple())
        }
        None => return Ok(None),
    };
    let mut config = TransactionConfig::new(id);
    if let Some(ms) = properties.number("transaction.timeout.ms")? {
        config.timeout = Duration::from_millis(ms);
    }
    Ok(Some(config))
}
