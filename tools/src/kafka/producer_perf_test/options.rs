//! What a run can be told.

use ottla_client::ProducerConfig;

use super::payload::{self, Payload};
use super::random::SplittableRandom;
use crate::clients::producing::configure;
use crate::kit::{Given, Kind, Out, Properties, Spec, Stop, absolute};

/// Options that have another name now.
const RENAMED: [(&str, &str); 2] =
    [("producer-props", "command-property"), ("producer.config", "command-config")];

/// How the delimiter of a payload file is written on the command line by default.
const NEW_LINE: &str = "\\n";

pub(super) fn spec() -> Spec {
    let spec = Spec::argparse4j()
        .example(
            "--topic t --num-records 1000000 --throughput -1 --record-size 100 \
             --bootstrap-server localhost:9092",
        )
        .bootstrap()
        .value("topic", Kind::Text, "name", "Where the records go.")
        .required()
        .value("num-records", Kind::Long, "count", "How many records to write.")
        .required()
        .value("throughput", Kind::Double, "count", "Records a second at most; -1 for no limit.")
        .required();
    payloads(spec)
        .value("warmup-records", Kind::Long, "count", "Leave the first so many out of a last line.")
        .default("0")
        .value("reporting-interval", Kind::Long, "ms", "How often a line is printed.")
        .default("5000")
        .flag("print-metrics", "Print what the producer counted, at the end.")
        .output()
        .command_config()
        .value("command-property", Kind::Text, "key=value", PROPERTY)
        .many()
        .old_name("producer-props", Kind::Text, "command-property")
        .many()
        .old_name("producer.config", Kind::File, "command-config")
}

const PROPERTY: &str = "Settings of the producer: linger.ms=10 batch.size=32768.";

/// Where the records come from.
fn payloads(spec: Spec) -> Spec {
    spec.value(
        "record-size",
        Kind::Integer,
        "bytes",
        "Write random letters, so many in each record.",
    )
    .group(1)
    .value("payload-file", Kind::File, "file", "Or write lines of this file, picked at random.")
    .group(1)
    .flag("payload-monotonic", "Or write numbers: 0, 1, 2 and so on.")
    .group(1)
    .value("payload-delimiter", Kind::Text, "text", "What ends a record in --payload-file.")
    .default(NEW_LINE)
}

/// One run.
pub(super) struct Run {
    pub(super) topic: String,
    pub(super) records: u64,
    pub(super) warm_up: u64,
    pub(super) throughput: f64,
    pub(super) interval_ms: i64,
    pub(super) payload: Payload,
    pub(super) metrics: bool,
    pub(super) producer: ProducerConfig,
}

impl Run {
    /// What the command line asks for; says what Kafka's tool says before it begins.
    pub(super) fn new(given: &Given, out: &mut Out) -> Result<Self, Stop> {
        let number = |name| Ok::<i64, Stop>(given.number(name)?.unwrap_or(0));
        let (records, warm_up) = (number("num-records")?, number("warmup-records")?);
        check(given, records, warm_up)?;
        let payload = payload(given, out)?;
        given.renamed(&RENAMED, out)?;
        Ok(Self {
            topic: given.value("topic")?.unwrap_or_default().to_owned(),
            records: records.unsigned_abs(),
            warm_up: u64::try_from(warm_up).unwrap_or(0),
            throughput: given.number("throughput")?.unwrap_or(-1.0),
            interval_ms: number("reporting-interval")?,
            payload,
            metrics: given.has("print-metrics"),
            producer: producer(given)?,
        })
    }
}

/// What Kafka's tool checks, in its order.
fn check(given: &Given, records: i64, warm_up: i64) -> Result<(), Stop> {
    let sources = [
        "bootstrap-server",
        "command-property",
        "producer-props",
        "producer.config",
        "command-config",
    ];
    let small = |name| Ok::<_, Stop>(given.number::<i64>(name)?.is_some_and(|number| number <= 0));
    let wrong = if records <= 0 {
        "--num-records is 1 at least"
    } else if warm_up >= records {
        "--warmup-records has to be less than --num-records"
    } else if small("record-size")? {
        "--record-size is 1 at least"
    } else if !sources.iter().any(|name| given.has(name)) {
        "--bootstrap-server is missing"
    } else if small("reporting-interval")? {
        "--reporting-interval is 1 at least"
    } else {
        return RENAMED.iter().try_for_each(|(old, new)| given.exclude(old, &[new]));
    };
    Err(given.usage(wrong))
}

fn payload(given: &Given, out: &mut Out) -> Result<Payload, Stop> {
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

fn producer(given: &Given) -> Result<ProducerConfig, Stop> {
    let mut properties = given.properties("command-config")?;
    if let Some(path) = given.value("producer.config")? {
        properties.extend(Properties::file(path)?);
    }
    let words = given.values("producer-props").into_iter().chain(given.values("command-property"));
    for word in words {
        match word.split_once('=') {
            Some((key, value)) if !value.is_empty() && !value.contains('=') => {
                properties.set(key, value);
            }
            _ => return Err(given.usage(&format!("'{word}' sets nothing: write key=value"))),
        }
    }
    if properties.get("client.id").is_none() {
        properties.set("client.id", "perf-producer-client");
    }
    configure(given.client_with(&properties)?, &properties)
}
