//! `ottla share-consumer-perf-test`: measures the throughput of a share group.

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ottla_client::ShareConsumer;
use serde_json::json;

use super::consumer_perf_test::{Consumed, MIB, reporting, size, warn_of_shortfall};
use crate::clients::consuming::{configure_share, report_unconfirmed};
use crate::clients::producing::{now_ms, number};
use crate::kit::times::date;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, signalled};

/// The definition of `ottla share-consumer-perf-test`, also run by its `kafka-` name.
pub const TOOL: Tool = Tool {
    name: "share-consumer-perf-test",
    about: "Measure share group throughput",
    actions: &[Action::routine("")],
    spec,
    run,
};

const HEADER: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, \
                      data.consumed.in.nMsg, fetch.time.ms";

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--topic jobs --num-records 1000000 --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic to consume.")
        .required()
        .value("num-records", Kind::Long, "count", "The number of records to consume. Required.")
        .old_name("messages", Kind::Long, "num-records")
        .value("timeout", Kind::Long, "ms", "Stop when no record has arrived for this long.")
        .optional()
        .default("10000")
        .value("group", Kind::Text, "id", "The share group. A new one starts at the log end.")
        .default("perf-share-consumer")
        .value("threads", Kind::Integer, "count", "The number of members.")
        .default("1")
        .value("fetch-size", Kind::Integer, "bytes", "Sets fetch.max.bytes.")
        .default("1048576")
        .value("socket-buffer-size", Kind::Integer, "bytes", "No effect.")
        .flag("show-consumer-stats", "Print a summary for each member too.");
    let spec = reporting(spec).command_config().command_property("Set a consumer property.");
    spec.old_name("consumer.config", Kind::File, "command-config")
}

struct Member {
    /// Counted from 1.
    index: u16,
    client_id: String,
    consumer: ShareConsumer,
}

fn start_members(given: &ParsedArgs, count: u16) -> Result<Vec<Member>, Stop> {
    let mut properties = given.properties()?;
    properties.set("fetch.max.bytes", given.value("fetch-size")?.unwrap_or_default());
    let name = properties.get("client.id").unwrap_or("perf-share-consumer-client");
    let mut config =
        configure_share(given, &properties, given.value("group")?.unwrap_or_default())?;
    (config.implicit_acknowledgement, config.check_crcs) = (true, false);
    let start = |index| {
        let client_id = if count == 1 { name.to_owned() } else { format!("{name}-{index}") };
        config.client.client_id.clone_from(&client_id);
        let consumer = ShareConsumer::start(config.clone())?;
        consumer.subscribe(&[given.value("topic")?.unwrap_or_default()]);
        Ok(Member { index, client_id, consumer })
    };
    (1..=count).map(start).collect()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["topic", "bootstrap-server"])?;
    given.require_one(&["num-records", "messages"])?;
    given.renamed(&[("messages", "num-records"), ("consumer.config", "command-config")], out)?;
    let number = |name| Ok::<i64, Stop>(given.number(name)?.unwrap_or(0));
    let (count, interval_ms) =
        (given.number("threads")?.unwrap_or(1), number("reporting-interval")?);
    if count == 0 || interval_ms <= 0 {
        return Err(given.usage("--threads and --reporting-interval must be at least 1"));
    }
    let run = Run {
        records: number("messages")?.max(number("num-records")?),
        timeout_ms: number("timeout")?,
        interval_ms: given.has("show-detailed-stats").then_some(interval_ms),
        dates: given.value("date-format")?.unwrap_or_default(),
        start: Consumed { at_ms: now_ms(), ..Consumed::default() },
        total: Cell::new(0),
    };
    if !given.has("hide-header") {
        out.line(HEADER)?;
        out.flush()?;
    }
    block_on(async {
        let (members, shared) = (start_members(given, count)?, RefCell::new(&mut *out));
        let read = tokio::select! {
            read = try_join_all(members.iter().map(|it| run.consume(it, &shared))) => read,
            code = signalled() => Err(Stop::Exit(code)),
        };
        let done = read.and_then(|read| run.report(given, &members, &read, out));
        for results in join_all(members.into_iter().map(|it| it.consumer.close())).await {
            report_unconfirmed(&results, out);
        }
        done
    })
}

struct Run<'a> {
    records: i64,
    timeout_ms: i64,
    /// The time between two detailed lines, if they are wanted.
    interval_ms: Option<i64>,
    dates: &'a str,
    start: Consumed,
    /// The records that all members have consumed.
    total: Cell<i64>,
}

impl Run<'_> {
    async fn consume(&self, member: &Member, out: &RefCell<&mut Out>) -> Result<Consumed, Stop> {
        let (mut read, mut reported) = (self.start, self.start);
        while self.total.get() < self.records && now_ms() - read.at_ms <= self.timeout_ms {
            let records =
                member.consumer.poll(Duration::from_millis(100)).await.map_err(Stop::error)?;
            if records.is_empty() {
                continue;
            }
            read.at_ms = now_ms();
            read.records += records.len() as i64;
            read.bytes += records.iter().map(|it| size(&it.record)).sum::<u64>();
            self.total.set(self.total.get() + records.len() as i64);
            if self.interval_ms.is_some_and(|interval| read.at_ms - reported.at_ms >= interval) {
                let (line, mut out) = (self.line(reported, read), out.borrow_mut());
                out.line(format!("{line} for share consumer {}", member.index))?;
                out.flush()?;
                reported = read;
            }
        }
        Ok(read)
    }

    fn report(
        &self,
        given: &ParsedArgs,
        members: &[Member],
        read: &[Consumed],
        out: &mut Out,
    ) -> Result<(), Stop> {
        let (records, at_ms) = (self.total.get(), now_ms());
        let bytes: u64 = read.iter().map(|it| it.bytes).sum();
        if given.has("show-consumer-stats") {
            for (Member { index, client_id, .. }, read) in members.iter().zip(read) {
                let who = format!("Share consumer {index} having client id {client_id}");
                let line = self.line(self.start, Consumed { at_ms, ..*read });
                out.line(format!("{who} consumption metrics- {line}"))?;
            }
        }
        warn_of_shortfall(records, self.records, self.timeout_ms, out)?;
        let result =
            json!({"records": records, "bytes": bytes, "elapsedMs": at_ms - self.start.at_ms});
        given.report(&result, &self.line(self.start, Consumed { records, bytes, at_ms }), out)
    }

    /// The totals at `now`, and the rates since `before`.
    fn line(&self, before: Consumed, now: Consumed) -> String {
        let elapsed = now.at_ms - before.at_ms;
        let rate = |amount: f64| number(1000.0 * amount / elapsed as f64, 4);
        format!(
            "{}, {}, {}, {}, {}, {}, {elapsed}",
            date(self.dates, before.at_ms),
            date(self.dates, now.at_ms),
            number(now.bytes as f64 / MIB, 4),
            rate((now.bytes - before.bytes) as f64 / MIB),
            rate((now.records - before.records) as f64),
            now.records,
        )
    }
}
