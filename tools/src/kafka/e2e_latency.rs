//! `ottla e2e-latency`: measures producer-to-consumer latency, one record at a time.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::{
    Acks, ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, NewRecord, ProducerConfig, SeekTo,
};
use ottla_wire::base::TopicPartition;
use ottla_wire::record::Header;
use serde_json::{Value, json};

use crate::clients::producing::{configure, start};
use crate::kit::{Action, Kind, Out, ParsedArgs, Properties, Spec, Stop, Tool, block_on};

/// The definition of `ottla e2e-latency`, also run as `kafka-e2e-latency`.
pub const TOOL: Tool = Tool {
    name: "e2e-latency",
    about: "Measure end-to-end latency from producer to consumer",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The error message for an unsupported acks value.
const WRONG_ACKS: &str = "--producer-acks must be 1 or all: unacknowledged writes cannot be timed";
/// The arguments of the legacy positional form.
const POSITIONS: &str =
    "bootstrap-server topic num-records producer-acks record-size [command-config]";
/// How long to wait for each record to arrive.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

fn spec() -> Spec {
    let size = |spec: Spec, name, described, about: &'static str| {
        spec.value(name, Kind::Integer, described, about).optional().default("0")
    };
    let spec = Spec::joptsimple()
        .max_positionals(6)
        .positional_address()
        .example(
            "--topic t --num-records 10000 --producer-acks all --record-size 100 \
             --bootstrap-server localhost:9092",
        )
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic to use; created if it does not exist.")
        .required()
        .value("num-records", Kind::Integer, "count", "The number of records to send.")
        .required()
        .value(
            "producer-acks",
            Kind::Text,
            "all|1",
            "The producer's acks: all, or 1 for the leader only.",
        )
        .required()
        .value("record-size", Kind::Integer, "bytes", "The size of each record's value.")
        .required();
    let spec = size(spec, "record-key-size", "bytes", "The size of each record's key; 0 for none.");
    let spec = size(spec, "num-headers", "count", "The number of headers per record.");
    let spec = size(spec, "record-header-key-size", "bytes", "The size of each header's key.");
    size(spec, "record-header-size", "bytes", "The size of each header's value; -1 for none.")
        .command_config()
        .optional()
        .output()
}

/// The parameters of one run.
struct Run {
    brokers: String,
    topic: String,
    records: usize,
    acks: Acks,
    size: usize,
    key_size: usize,
    header_key_size: usize,
    header_size: Option<usize>,
    headers: usize,
    properties: Properties,
}

impl Run {
    fn new(given: &ParsedArgs) -> Result<Self, Stop> {
        if !given.positional().is_empty() {
            return Self::positional(given);
        }
        given.require(&[
            "bootstrap-server",
            "topic",
            "num-records",
            "producer-acks",
            "record-size",
        ])?;
        let acks = acks(given.value("producer-acks")?.unwrap_or_default())
            .ok_or_else(|| given.usage(WRONG_ACKS))?;
        let number = |name: &str| Ok::<i32, Stop>(given.number(name)?.unwrap_or(0));
        let size = |name: &str| {
            usize::try_from(number(name)?)
                .map_err(|_| given.usage(&format!("--{name} must be at least 0")))
        };
        if number("num-records")? <= 0 {
            return Err(given.usage("--num-records must be at least 1"));
        }
        let header_size = number("record-header-size")?;
        Ok(Self {
            brokers: given.value("bootstrap-server")?.unwrap_or_default().to_owned(),
            topic: given.value("topic")?.unwrap_or_default().to_owned(),
            records: size("num-records")?,
            acks,
            size: size("record-size")?,
            key_size: size("record-key-size")?,
            header_key_size: size("record-header-key-size")?,
            header_size: if header_size < -1 {
                return Err(given.usage("--record-header-size must be at least -1"));
            } else {
                usize::try_from(header_size).ok()
            },
            headers: size("num-headers")?,
            properties: given.properties()?,
        })
    }

    /// Parses the positional form of older releases: broker list, topic, count, acks, size and an
    /// optional file.
    fn positional(given: &ParsedArgs) -> Result<Self, Stop> {
        let (brokers, topic, records, acknowledged, size, file) = match given.positional() {
            [a, b, c, d, e] => (a, b, c, d, e, None),
            [a, b, c, d, e, file] => (a, b, c, d, e, Some(file)),
            words => {
                return Err(Stop::error(format!(
                    "expected 5 or 6 positional arguments, not {}: {POSITIONS}",
                    words.len()
                )));
            }
        };
        eprintln!("WARNING: positional arguments are the legacy form; see --help for the options");
        let number = |text: &String| {
            text.parse().map_err(|_| {
                Stop::error(format!("'{text}' is not a number; the arguments are {POSITIONS}"))
            })
        };
        let mut properties = given.properties()?;
        if let Some(path) = file {
            properties.extend(Properties::file(path)?);
        }
        Ok(Self {
            brokers: brokers.clone(),
            topic: topic.clone(),
            records: number(records)?,
            acks: acks(acknowledged).ok_or_else(|| Stop::error(WRONG_ACKS))?,
            size: number(size)?,
            key_size: 0,
            header_key_size: 0,
            header_size: Some(0),
            headers: 0,
            properties,
        })
    }

    /// Builds the record with this sequence number. Its key, value and headers are filled with one
    /// letter, which changes from record to record.
    fn record(&self, number: usize) -> NewRecord {
        let letter = b'A' + u8::try_from(number % 26).unwrap_or(0);
        let bytes = |size: usize| Bytes::from(vec![letter; size]);
        let header =
            Header { key: bytes(self.header_key_size), value: self.header_size.map(bytes) };
        NewRecord {
            topic: self.topic.clone(),
            key: (self.key_size > 0).then(|| bytes(self.key_size)),
            value: Some(bytes(self.size)),
            headers: vec![header; self.headers],
            ..NewRecord::default()
        }
    }
}

fn acks(text: &str) -> Option<Acks> {
    match text {
        "1" => Some(Acks::Leader),
        "all" => Some(Acks::All),
        _ => None,
    }
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let run = Run::new(given)?;
    block_on(async {
        let mut client = ClientConfig::new(&run.brokers);
        run.properties.client(&mut client)?;
        let mut producing = configure(client.clone(), &run.properties)?;
        producing.acks = run.acks;
        producing.batching.linger_ms = 0;
        let mut reading = ConsumerConfig::new(&run.brokers);
        reading.client = producing.client.clone();
        reading.fetching.max_wait_ms = 0;
        let consumer = Consumer::start(reading)?;
        let partitions = partitions(&run, client, &consumer, out).await?;
        consumer.assign(&partitions);
        consumer.seek_to(&partitions, SeekTo::End).map_err(Stop::error)?;
        for partition in &partitions {
            consumer.position(partition).await.map_err(Stop::error)?;
        }
        let (figures, lines) = results(&mut measure(&run, &producing, &consumer, out).await?);
        given.report(&figures, &lines.join("\n"), out)
    })
}

/// Returns the topic's partitions, creating the topic if it does not exist.
async fn partitions(
    run: &Run,
    client: ClientConfig,
    consumer: &Consumer,
    out: &mut Out,
) -> Result<Vec<TopicPartition>, Stop> {
    let topics = consumer.list_topics().await.map_err(Stop::error)?;
    if !topics.contains_key(run.topic.as_str()) {
        out.line(format!("Topic \"{}\" does not exist; it is made now", run.topic))?;
        let admin = Admin::start(client)?;
        let made = admin.create_topics(&[NewTopic::new(&run.topic, 1)], false).await?;
        if let Some((_, Err(refusal))) = made.into_iter().next() {
            out.line(format!("Topic \"{}\" could not be made", run.topic))?;
            return Err(refusal.into());
        }
    }
    let found = consumer.partitions_for(&run.topic).await.map_err(Stop::error)?;
    Ok(found.into_iter().map(|index| TopicPartition::new(run.topic.as_str(), index)).collect())
}

async fn measure(
    run: &Run,
    config: &ProducerConfig,
    consumer: &Consumer,
    out: &mut Out,
) -> Result<Vec<Duration>, Stop> {
    let producer = start(config)?;
    let mut latencies = Vec::with_capacity(run.records.min(1 << 20));
    for number in 0..run.records {
        let record = run.record(number);
        let begun = Instant::now();
        let sent = match producer.send(record.clone()).await {
            Ok(delivery) => delivery.await.map(drop),
            Err(error) => Err(error),
        };
        sent.map_err(Stop::error)?;
        let found = consumer.poll(POLL_TIMEOUT).await.map_err(Stop::error)?;
        let elapsed = begun.elapsed();
        check(&record, &found).map_err(Stop::error)?;
        if number % 1000 == 0 {
            out.line(format!("{number}\t{:?}", elapsed.as_secs_f64() * 1000.0))?;
            std::io::Write::flush(out)?;
        }
        latencies.push(elapsed);
    }
    producer.close(Duration::MAX).await;
    Ok(latencies)
}

/// Checks that the consumed record equals the produced one.
fn check(sent: &NewRecord, found: &[ConsumerRecord]) -> Result<(), String> {
    let text = |bytes: Option<&Bytes>| match bytes {
        Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        None => "null".to_owned(),
    };
    let Some(first) = found.first() else {
        return Err(format!("the record was not received within {POLL_TIMEOUT:?}"));
    };
    for (what, sent, found) in
        [("value", &sent.value, &first.value), ("key", &sent.key, &first.key)]
    {
        if sent != found {
            let (sent, found) = (text(sent.as_ref()), text(found.as_ref()));
            return Err(format!("{what} mismatch: sent {sent}, received {found}"));
        }
    }
    if first.headers != sent.headers {
        return Err("the received record has different headers".to_owned());
    }
    match found.len() {
        1 => Ok(()),
        several => Err(format!(
            "received {several} records instead of one: another producer is writing to the topic"
        )),
    }
}

/// Returns the result as JSON and as text lines.
#[expect(clippy::cast_precision_loss, reason = "a count of one run")]
fn results(latencies: &mut [Duration]) -> (Value, [String; 2]) {
    let total: Duration = latencies.iter().sum();
    let average = total.as_secs_f64() * 1000.0 / latencies.len().max(1) as f64;
    latencies.sort_unstable();
    let percentiles = [500, 990, 999].map(|part| {
        let at = latencies.len() * part / 1000;
        latencies.get(at).copied().unwrap_or_default()
    });
    let [p50, p99, p999] = percentiles.map(|latency| latency.as_secs_f64() * 1000.0);
    let in_ms = json!({"mean": average, "p50": p50, "p99": p99, "p999": p999});
    let [p50, p99, p999] = percentiles.map(|latency| latency.as_millis());
    let lines = [
        format!("Avg latency: {average:.4} ms"),
        format!("Percentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}"),
    ];
    (json!({"records": latencies.len(), "latencyMs": in_ms}), lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Run, Stop> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Run::new(&TOOL.parse("e2e-latency", &words)?)
    }

    #[test]
    fn options_and_the_old_positions_mean_the_same() {
        let named = "--bootstrap-server a:1 --topic t --num-records 5 --producer-acks all \
                     --record-size 20 --record-key-size 3 --num-headers 2 \
                     --record-header-key-size 1";
        let run = parsed(named).expect("understood");
        let record = run.record(1);
        assert_eq!(record.value.as_deref(), Some(&[b'B'; 20][..]));
        assert_eq!((record.key.as_deref(), record.headers.len()), (Some(&b"BBB"[..]), 2));
        let old = parsed("a:1 t 5 1 20").expect("understood");
        assert_eq!((old.records, old.acks, old.size), (5, Acks::Leader, 20));
        assert_eq!(old.record(0).key, None);
        let few = parsed("a:1 t 5").err().expect("refused");
        assert!(few.message().is_some_and(|text| text.contains("not 3")), "{few:?}");
        let said = |line: &str| {
            let stop = parsed(line).err().expect("refused");
            stop.message().and_then(|text| text.lines().next()).unwrap_or_default().to_owned()
        };
        let base = "--bootstrap-server a:1 --topic t --record-size 20";
        let wrong = said(&format!("{base} --num-records 5 --producer-acks 0"));
        assert_eq!(wrong, WRONG_ACKS);
        let wrong = said(&format!("{base} --num-records 0 --producer-acks 1"));
        assert_eq!(wrong, "--num-records must be at least 1");
    }

    #[test]
    fn results_are_kafkas_lines() {
        let mut latencies: Vec<_> = (1..=4).map(Duration::from_millis).collect();
        let wanted = ["Avg latency: 2.5000 ms", "Percentiles: 50th = 3, 99th = 4, 99.9th = 4"];
        assert_eq!(results(&mut latencies).1, wanted);
    }
}
