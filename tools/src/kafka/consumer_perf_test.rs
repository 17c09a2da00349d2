//! `ottla consumer-perf-test`: measures consumer throughput.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, ready};
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::{Consumer, ConsumerConfig, ConsumerRecord, GroupProtocol, Partitions};
use parking_lot::Mutex;

use crate::clients::consuming;
use crate::clients::producing::{now_ms, number};
use crate::kit::times::date;
use crate::kit::{
    Action, Kind, Out, ParsedArgs, Progress, Spec, Stop, Tool, block_on, interrupted,
};

/// The definition of `ottla consumer-perf-test`, also run as `kafka-consumer-perf-test`.
pub const TOOL: Tool = Tool {
    name: "consumer-perf-test",
    about: "Measure consumer throughput",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The exit code after Ctrl-C, as a shell reports SIGINT.
const INTERRUPTED: u8 = 130;
pub(super) const MIB: f64 = 1024.0 * 1024.0;

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--topic orders --num-records 1000000 --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .zookeeper()
        .value("topic", Kind::Text, "name", "The topic to consume.")
        .value("include", Kind::Text, "regex", "Consume every topic whose full name matches.")
        .value("num-records", Kind::Long, "count", "The number of records to consume. Required.")
        .old_name("messages", Kind::Long, "num-records")
        .value("timeout", Kind::Long, "ms", "Stop when no record has arrived for this long.")
        .optional()
        .default("10000")
        .value("group", Kind::Text, "id", "The consumer group; a new one by default.")
        .flag("from-latest", "Start a new group at the latest offset instead of the earliest.")
        .value("fetch-size", Kind::Integer, "bytes", "Sets max.partition.fetch.bytes.")
        .default("1048576")
        .value(
            "socket-buffer-size",
            Kind::Integer,
            "bytes",
            "No effect: the operating system sizes the socket buffers.",
        )
        .default("2097152")
        .obsolete("new-consumer", Kind::Flag)
        .obsolete("threads", Kind::Integer)
        .obsolete("num-fetch-threads", Kind::Integer);
    reporting(spec).command_config().command_property("Set a consumer property.").old_name(
        "consumer.config",
        Kind::File,
        "command-config",
    )
}

pub(super) fn reporting(spec: Spec) -> Spec {
    spec.flag("show-detailed-stats", "Print statistics per interval instead of a summary.")
        .value("reporting-interval", Kind::Long, "ms", "The length of a reporting interval.")
        .default("5000")
        .value("date-format", Kind::Text, "pattern", "The format of timestamps.")
        .default("yyyy-MM-dd HH:mm:ss:SSS")
        .flag("hide-header", "Omit the header line.")
        .output()
}

/// The parameters of one run.
struct Run {
    topic: Option<String>,
    include: Option<regex::Regex>,
    records: i64,
    timeout_ms: i64,
    interval_ms: i64,
    detailed: bool,
    header: bool,
    dates: String,
    consumer: (ConsumerConfig, GroupProtocol),
}

impl Run {
    fn new(given: &ParsedArgs, out: &mut Out) -> Result<Self, Stop> {
        given.require(&["bootstrap-server"])?;
        given.require_one(&["topic", "include"])?;
        given.require_one(&["num-records", "messages"])?;
        let renamed = [("messages", "num-records"), ("consumer.config", "command-config")];
        given.renamed(&renamed, out)?;
        let number = |name| Ok::<i64, Stop>(given.number(name)?.unwrap_or(0));
        let interval_ms = number("reporting-interval")?;
        if interval_ms <= 0 {
            return Err(given.usage("--reporting-interval must be at least 1"));
        }
        let include = given.value("include")?.map(|pattern| {
            let whole = format!("^(?:{pattern})$");
            regex::Regex::new(&whole).map_err(|error| Stop::error(error.to_string()))
        });
        Ok(Self {
            topic: given.value("topic")?.map(str::to_owned),
            include: include.transpose()?,
            records: number("messages")?.max(number("num-records")?),
            timeout_ms: number("timeout")?,
            interval_ms,
            detailed: given.has("show-detailed-stats"),
            header: !given.has("hide-header"),
            dates: given.value("date-format")?.unwrap_or_default().to_owned(),
            consumer: consumer(given)?,
        })
    }
}

fn consumer(given: &ParsedArgs) -> Result<(ConsumerConfig, GroupProtocol), Stop> {
    let mut properties = given.properties()?;
    let group = match given.value("group")? {
        Some(group) => group.to_owned(),
        // Without `--group`, generate a group id. The current time is random enough for its suffix.
        None => format!("perf-consumer-{}", now_ms().rem_euclid(100_000)),
    };
    properties.set("group.id", &group);
    properties.set("max.partition.fetch.bytes", given.value("fetch-size")?.unwrap_or_default());
    let reset = if given.has("from-latest") { "latest" } else { "earliest" };
    properties.set("auto.offset.reset", reset);
    properties.set("check.crcs", "false");
    if properties.get("client.id").is_none() {
        properties.set("client.id", "perf-consumer-client");
    }
    let config = consuming::configure(given.client_with(&properties)?, &properties)?;
    let protocol = properties.group_protocol()?;
    properties.warn_of_unused();
    Ok((config, protocol))
}

/// The time spent waiting for a partition assignment.
#[derive(Debug)]
struct RebalanceTimes {
    begun_ms: i64,
    held: usize,
    total_ms: i64,
    round_ms: i64,
}

/// Measures the time spent waiting for a partition assignment.
struct Listener(Arc<Mutex<RebalanceTimes>>);

impl RebalanceListener for Listener {
    fn assigned<'a>(
        &'a mut self,
        _: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        let mut joining = self.0.lock();
        if joining.held == 0 {
            let elapsed = now_ms() - joining.begun_ms;
            joining.total_ms += elapsed;
            joining.round_ms += elapsed;
        }
        joining.held += partitions.len();
        Box::pin(ready(()))
    }

    fn revoked<'a>(
        &'a mut self,
        _: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        let mut joining = self.0.lock();
        joining.held = joining.held.saturating_sub(partitions.len());
        if joining.held == 0 {
            joining.begun_ms = now_ms();
        }
        Box::pin(ready(()))
    }
}

/// The totals consumed up to a point in time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Consumed {
    pub(super) records: i64,
    pub(super) bytes: u64,
    pub(super) at_ms: i64,
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let run = Run::new(given, out)?;
    if run.header {
        let times = if run.detailed { "time, threadId" } else { "start.time, end.time" };
        out.line(format!(
            "{times}, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
             rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec"
        ))?;
        out.flush()?;
    }
    block_on(async {
        let begun_ms = now_ms();
        let joining = RebalanceTimes { begun_ms, held: 0, total_ms: 0, round_ms: 0 };
        let joining = Arc::new(Mutex::new(joining));
        let (config, protocol) = run.consumer.clone();
        let consumer = Consumer::start_with_protocol(config, protocol)?;
        let listener = Listener(Arc::clone(&joining));
        match (&run.topic, run.include.clone()) {
            (Some(topic), _) => consumer.subscribe_with(&[topic], listener),
            (None, Some(include)) => {
                consumer.subscribe_pattern_with(move |topic| include.is_match(topic), listener)
            }
            (None, None) => Ok(()),
        }
        .map_err(Stop::error)?;
        let read = tokio::select! {
            read = consume(&run, &consumer, &joining, begun_ms, out) => read?,
            () = interrupted() => return Err(Stop::Exit(INTERRUPTED)),
        };
        let end_ms = now_ms();
        consumer.close().await;
        let joined_ms = joining.lock().total_ms;
        let result = serde_json::json!({
            "records": read.records,
            "bytes": read.bytes,
            "elapsedMs": end_ms - begun_ms,
            "rebalanceMs": joined_ms,
        });
        given.output()?.print(&result, out)?;
        if !run.detailed {
            out.line(summary(&run.dates, begun_ms, end_ms, joined_ms, read))?;
        }
        Ok(())
    })
}

async fn consume(
    run: &Run,
    consumer: &Consumer,
    joining: &Mutex<RebalanceTimes>,
    begun_ms: i64,
    out: &mut Out,
) -> Result<Consumed, Stop> {
    let mut read = Consumed { at_ms: begun_ms, ..Consumed::default() };
    let mut reported = read;
    let mut last_ms = begun_ms;
    // No progress bar with `--show-detailed-stats`, whose periodic lines already show the progress.
    let total = u64::try_from(run.records).ok().filter(|_| !run.detailed);
    let mut bar = Progress::of_records(total);
    while read.records < run.records && read.at_ms - last_ms <= run.timeout_ms {
        let records = consumer.poll(Duration::from_millis(100)).await.map_err(Stop::error)?;
        read.at_ms = now_ms();
        if !records.is_empty() {
            last_ms = read.at_ms;
        }
        if let Some(bar) = &mut bar {
            bar.add(records.len() as u64);
        }
        for record in &records {
            read.records += 1;
            read.bytes += size(record);
            if read.at_ms - reported.at_ms >= run.interval_ms {
                let joined_ms = std::mem::take(&mut joining.lock().round_ms);
                if run.detailed {
                    out.line(progress(&run.dates, joined_ms, reported, read))?;
                    out.flush()?;
                }
                reported = read;
            }
        }
    }
    warn_of_shortfall(read.records, run.records, run.timeout_ms, out)?;
    Ok(read)
}

pub(super) fn warn_of_shortfall(
    read: i64,
    wanted: i64,
    limit: i64,
    out: &mut Out,
) -> Result<(), Stop> {
    if read < wanted {
        out.line(format!(
            "WARNING: {read} of {wanted} records came in time; --timeout waits longer ({limit} ms)"
        ))?;
    }
    Ok(())
}

pub(super) fn size(record: &ConsumerRecord) -> u64 {
    let length = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len) as u64;
    length(&record.key) + length(&record.value)
}

#[expect(clippy::cast_precision_loss, reason = "figures of one run, printed with few digits")]
fn summary(dates: &str, begun_ms: i64, end_ms: i64, joined_ms: i64, read: Consumed) -> String {
    let (elapsed, fetching) = (end_ms - begun_ms, end_ms - begun_ms - joined_ms);
    let (mib, records) = (read.bytes as f64 / MIB, read.records as f64);
    let rate = |amount: f64, ms: i64| number(amount / (ms as f64 / 1000.0), 4);
    format!(
        "{}, {}, {}, {}, {}, {}, {joined_ms}, {fetching}, {}, {}",
        date(dates, begun_ms),
        date(dates, end_ms),
        number(mib, 4),
        rate(mib, elapsed),
        read.records,
        rate(records, elapsed),
        rate(mib, fetching),
        rate(records, fetching)
    )
}

#[expect(clippy::cast_precision_loss, reason = "figures of one run, printed with few digits")]
fn progress(dates: &str, joined_ms: i64, before: Consumed, now: Consumed) -> String {
    let elapsed = now.at_ms - before.at_ms;
    let fetching = elapsed - joined_ms;
    let mib = (now.bytes - before.bytes) as f64 / MIB;
    let records = (now.records - before.records) as f64;
    let rate = |amount: f64, ms: i64| match ms {
        ms if ms <= 0 => number(0.0, 4),
        ms => number(1000.0 * amount / ms as f64, 4),
    };
    format!(
        "{}, 0, {}, {}, {}, {}, {joined_ms}, {fetching}, {}, {}",
        date(dates, now.at_ms),
        number(now.bytes as f64 / MIB, 4),
        rate(mib, elapsed),
        now.records,
        rate(records, elapsed),
        rate(mib, fetching),
        rate(records, fetching)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAVA: &str = "yyyy-MM-dd HH:mm:ss:SSS";

    #[test]
    fn dates_are_javas() {
        assert_eq!(date(JAVA, 0), "1970-01-01 00:00:00:000");
        assert_eq!(date(JAVA, 951_782_399_999), "2000-02-28 23:59:59:999");
        assert_eq!(date(JAVA, 1_709_210_096_789), "2024-02-29 12:34:56:789");
        assert_eq!(date("d/M/yy H'h'", 1_709_210_096_789), "29/2/24 12'h'");
        assert_eq!(date(JAVA, -1), "1969-12-31 23:59:59:999");
    }

    #[test]
    fn lines_are_kafkas() {
        let read = Consumed { records: 100, bytes: 1 << 20, at_ms: 3000 };
        let wanted = "1970-01-01 00:00:01:000, 1970-01-01 00:00:03:000, 1.0000, 0.5000, 100, \
                      50.0000, 1000, 1000, 1.0000, 100.0000";
        assert_eq!(summary(JAVA, 1000, 3000, 1000, read), wanted);
        let before = Consumed { at_ms: 1000, ..Consumed::default() };
        let wanted = "1970-01-01 00:00:03:000, 0, 1.0000, 0.5000, 100, 50.0000, 2000, 0, 0.0000, \
                      0.0000";
        assert_eq!(progress(JAVA, 2000, before, read), wanted);
    }
}
