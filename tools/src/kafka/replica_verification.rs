//! `kafka-replica-verification`: checks that all replicas of a partition hold the same records.
//!
//! Each replica of a compacted topic is cleaned at its own pace, so there only the batches that all
//! replicas hold in the same stage of cleaning are compared. The same goes for the batches below a
//! replica's [dropped end](ottla_wire::dropped_jobs). Of a tiered topic, only the records that all
//! replicas have on disk are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_client::admin::{OffsetSpec, ReplicaRecords, ResourceKind};
use ottla_client::{Admin, Route};
use ottla_metadata::is_internal_topic;
use ottla_metadata::reports::{HealthRequest, ReportedLog};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};
use ottla_wire::record::{Batch, BatchIter, verify_crc};
use serde_json::json;

use super::topics::filter::Filter;
use crate::clients::producing::now_ms;
use crate::kit::{
    Action, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, counted, times,
    warn_if_stale,
};

/// The definition of `ottla replica-verification`, also run as `kafka-replica-verification`.
pub const TOOL: Tool = Tool {
    name: "replica-verification",
    about: "Check that all replicas of topics hold the same records",
    actions: &[Action::reads("")],
    spec,
    run,
};

/// How long `--once` waits for a lagging or unresponsive replica.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--topics-include orders --time -2 --bootstrap-server localhost:9092")
        .examples(&["--once", "--topic orders --once"])
        .bootstrap()
        .required()
        .value("topics-include", Kind::Text, "regex", "Only topics whose name matches.")
        .hidden_alias("topic-white-list")
        .hidden_alias("topic")
        .value(
            "time",
            Kind::Long,
            "when",
            "Where to start: -1 for the latest offset (the default), -2 for the earliest (the \
             default with --once), or a Unix time in milliseconds.",
        )
        .value(
            "fetch-size",
            Kind::Integer,
            "bytes",
            "The maximum bytes per partition in each fetch.",
        )
        .default("1048576")
        .value(
            "max-wait-ms",
            Kind::Integer,
            "ms",
            "How long to wait when there are no new records.",
        )
        .default("1000")
        .value("report-interval-ms", Kind::Long, "ms", "How often to print the maximum lag.")
        .default("30000")
        .flag("once", "Compare the existing records and exit, with code 1 if replicas differ.")
        .ottla_only()
        .command_config()
        .ottla_only()
        .output()
}

/// The verification progress of a partition.
struct Progress {
    replicas: Vec<BrokerId>,
    is_compacted: bool,
    next: Offset,
    /// The high watermark.
    end: Offset,
    /// The error of the last failed replica fetch.
    last_error: Option<String>,
}

type Partitions = BTreeMap<TopicPartition, Progress>;

/// The records fetched from each replica of a partition.
type ReplicaData = Vec<(BrokerId, ReplicaRecords)>;

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server"])?;
    block_on(verify(given, out))
}

async fn verify(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let millis = |name| given.number(name).map(|ms| Duration::from_millis(ms.unwrap_or(0)));
    let (pause, interval) = (millis("max-wait-ms")?, millis("report-interval-ms")?);
    let (once, max_bytes) = (given.has("once"), given.number("fetch-size")?.unwrap_or(0));
    if max_bytes < 1 {
        return Err(given.usage("--fetch-size must be at least 1"));
    }
    let output = given.output()?;
    if output != Output::Table && !once {
        return Err(given.usage("--output needs --once"));
    }
    let mut config = given.client()?;
    config.api_timeout = config.api_timeout.min(STALL_TIMEOUT);
    let admin = Admin::start(config)?;
    let mut partitions = choose(&admin, given, out).await?;
    let (count, mut records, mut differences) = (partitions.len(), 0, 0);
    let out = &mut Findings { out, output, kept: Vec::new() };
    if output == Output::Table {
        out.print("verification process is started")?;
    }
    let (mut reported, mut moved) = (Instant::now(), Instant::now());
    loop {
        partitions.retain(|_, it| !once || it.next < it.end);
        let Some((first, progress)) = partitions.first_key_value() else { break };
        if once && moved.elapsed() > STALL_TIMEOUT {
            let why = progress.last_error.as_deref().unwrap_or("a replica is lagging");
            let next = progress.next;
            return Err(Stop::error(format!(
                "{first} cannot be compared from offset {next}: {why}"
            )));
        }
        let round = Instant::now();
        let mut found = read(&admin, &mut partitions, max_bytes).await;
        for (at, progress) in &mut partitions {
            let copies = found.remove(at).unwrap_or_default();
            if !once {
                progress.end =
                    copies.iter().map(|it| it.1.high_watermark).fold(progress.end, Offset::max);
            }
            if copies.len() == progress.replicas.len() {
                let before = progress.next;
                differences += compare(at, &copies, progress, out)?;
                records += usize::try_from(progress.next.0 - before.0).unwrap_or(0);
                moved = if progress.next > before { Instant::now() } else { moved };
            }
        }
        if skip_offloaded(&admin, &mut partitions).await {
            moved = Instant::now();
        }
        if reported.elapsed() > interval && output == Output::Table {
            report(&partitions, count, out)?;
            reported = Instant::now();
        }
        if moved < round {
            tokio::time::sleep(pause).await;
        }
    }
    output.print(
        &json!({"partitions": count, "records": records, "differences": out.kept}),
        out.out,
    )?;
    let (records, count) = (counted(records, "record"), counted(count, "partition"));
    match differences {
        0 => out.print(&format!("{records} of {count} are alike")),
        _ => Err(Stop::error(format!("{} between replicas", counted(differences, "difference")))),
    }
}

/// Selects the requested partitions, each at its start offset. Brokers that are down are reported
/// and skipped, as are partitions without a second replica to compare with.
async fn choose(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<Partitions, Stop> {
    let from = match given.number("time")?.unwrap_or(if given.has("once") { -2 } else { -1 }) {
        -1 => OffsetSpec::Latest,
        -2 => OffsetSpec::Earliest,
        ms @ 0.. => OffsetSpec::At(ms),
        _ => return Err(given.usage("--time must be -1, -2 or a Unix time in milliseconds")),
    };
    let pattern = given.value("topics-include")?;
    let filter = Filter::new(pattern, false)?;
    let running = admin.describe_cluster().await?.brokers;
    warn_if_stale(admin, out).await;
    if pattern.is_none_or(|it| it == ".*") {
        crate::kit::warn_of_hidden_topics(admin).await;
    }
    let mut down = BTreeSet::new();
    let mut replicas = BTreeMap::new();
    for topic in admin.list_topics().await? {
        let Some(name) = topic.name.filter(|name| filter.allows(name)) else { continue };
        for partition in topic.partitions {
            let ids = partition.replica_nodes.iter().map(|id| BrokerId(id.0));
            let (ids, gone): (Vec<_>, Vec<_>) =
                ids.partition(|id| running.iter().any(|it| it.broker_id.0 == id.0));
            down.extend(gone);
            if ids.len() > 1 && partition.leader_id.0 >= 0 {
                replicas.insert(TopicPartition::new(name.as_str(), partition.partition_index), ids);
            }
        }
    }
    for id in down {
        eprintln!("WARN broker {id} is down: its replicas are not compared");
        out.fail();
    }
    if replicas.is_empty() {
        let pattern = pattern.unwrap_or(".*");
        return Err(Stop::error(format!("no topic with two live replicas matches '{pattern}'")));
    }
    let compacted = compacted_topics(admin, replicas.keys()).await?;
    let each = |spec| replicas.keys().map(|at| (at.clone(), spec)).collect();
    let mut starts = admin.offsets(&each(from)).await?;
    let mut ends = admin.offsets(&each(OffsetSpec::Latest)).await?;
    let begin = |(at, replicas): (TopicPartition, _)| {
        let [start, end] = [&mut starts, &mut ends].map(|all| {
            let found = all.remove(&at).transpose().map(|it| Some(it??.offset));
            found.map_err(|error| Stop::error(format!("{at} cannot be compared: {error}")))
        });
        let end = end?.unwrap_or_default();
        let is_compacted = compacted.contains(&*at.topic);
        Ok((
            at,
            Progress { replicas, is_compacted, next: start?.unwrap_or(end), end, last_error: None },
        ))
    };
    replicas.into_iter().map(begin).collect()
}

/// Returns the topics of `partitions` whose `cleanup.policy` includes compaction.
async fn compacted_topics(
    admin: &Admin,
    partitions: impl Iterator<Item = &TopicPartition>,
) -> Result<BTreeSet<String>, Stop> {
    let mut names: Vec<String> = partitions.map(|at| at.topic.to_string()).collect();
    names.dedup();
    let configs = admin.describe_configs(ResourceKind::Topic, &names, false).await?;
    let compacted = names.into_iter().zip(configs).filter(|(name, config)| {
        let mut policy = config.iter().flatten().filter(|entry| entry.name == "cleanup.policy");
        is_internal_topic(name)
            || policy.any(|entry| entry.value.as_ref().is_some_and(|it| it.contains("compact")))
    });
    Ok(compacted.map(|(name, _)| name).collect())
}

/// Fetches the next records from every replica, and records any errors.
async fn read(
    admin: &Admin,
    partitions: &mut Partitions,
    max_bytes: i32,
) -> BTreeMap<TopicPartition, ReplicaData> {
    let mut wanted: BTreeMap<BrokerId, BTreeMap<_, _>> = BTreeMap::new();
    for (at, progress) in partitions.iter_mut() {
        progress.last_error = None;
        for broker in &progress.replicas {
            wanted.entry(*broker).or_default().insert(at.clone(), progress.next);
        }
    }
    let requests =
        wanted.iter().map(|(broker, from)| admin.read_replicas(*broker, from, max_bytes));
    let mut found: BTreeMap<_, ReplicaData> = BTreeMap::new();
    for ((broker, from), response) in wanted.iter().zip(join_all(requests).await) {
        let response = response.unwrap_or_else(|error| {
            from.keys().map(|at| (at.clone(), Err(error.clone()))).collect()
        });
        for (at, records) in response {
            let Some(progress) = partitions.get_mut(&at) else { continue };
            match records {
                Ok(records) => found.entry(at).or_default().push((*broker, records)),
                Err(error) => progress.last_error = Some(format!("broker {broker}: {error}")),
            }
        }
    }
    found
}

/// Advances each tiered partition whose fetch has failed to the first offset that all its replicas
/// have on disk, because a follower serves nothing from the bucket. Returns whether any advanced.
async fn skip_offloaded(admin: &Admin, partitions: &mut Partitions) -> bool {
    let failed = partitions.iter_mut().filter(|(_, it)| it.last_error.is_some());
    let mut failed: Vec<_> = failed.collect();
    let mut has_advanced = false;
    for page in failed.chunks_mut(HealthRequest::MAX_PARTITIONS) {
        let brokers: BTreeSet<_> = page.iter().flat_map(|(_, it)| &it.replicas).copied().collect();
        let names = page.iter().map(|(at, _)| (at.topic.to_string(), at.partition));
        let request = &HealthRequest::Logs(names.collect());
        // Without a broker's report, the error of the fetch stands.
        let reports = brokers.into_iter().map(|id| async move {
            let response = admin.operation(Route::Broker(id), HealthRequest::TAG, request).await;
            let logs: Vec<Option<ReportedLog>> = response.ok()?.ok()?;
            Some(logs)
        });
        let reports = join_all(reports).await;
        for (index, (at, progress)) in page.iter_mut().enumerate() {
            let logs = reports.iter().flatten().filter_map(|logs| logs.get(index)?.as_ref());
            let start = logs.filter(|it| it.is_tiered).map(|it| it.extent.start).max();
            if let Some(start) = start.filter(|start| *start > progress.next) {
                eprintln!("WARN {at} is tiered: its records below offset {start} are not compared");
                (progress.next, progress.last_error, has_advanced) = (start, None, true);
            }
        }
    }
    has_advanced
}

/// Compares the batches that all replicas returned and advances `next` past them. Returns the
/// number of differences printed. Batches that end at different offsets abort the comparison.
fn compare(
    at: &TopicPartition,
    copies: &ReplicaData,
    progress: &mut Progress,
    out: &mut Findings<'_>,
) -> Result<usize, Stop> {
    let Progress { next, is_compacted, .. } = progress;
    let whole = |batches| BatchIter::new(batches).map_while(Result::ok).peekable();
    let mut logs: Vec<_> = copies.iter().map(|(id, it)| (*id, whole(&it.batches[..]))).collect();
    let dropped_end = copies.iter().map(|(_, it)| it.dropped_end).max().unwrap_or_default();
    let mut differences = 0;
    loop {
        let batches = logs.iter_mut().map(|(id, log)| {
            while log.next_if(|batch| batch.header.next_offset() <= *next).is_some() {}
            Some((*id, *log.peek()?))
        });
        let batches: Vec<_> = batches.collect::<Option<_>>().unwrap_or_default();
        let Some((one, first)) = batches.first() else { return Ok(differences) };
        let (offset, sum) = (first.header.last_offset(), first.header.crc);
        // The batch that ends first is missing from the replicas whose next batch ends later.
        let end = batches.iter().map(|(_, batch)| batch.header.next_offset()).min();
        for (other, batch) in &batches {
            let base_offset = first.header.base_offset.min(batch.header.base_offset);
            let is_cleaned = *is_compacted || base_offset < dropped_end;
            if is_cleaned && is_cleaned_differently(first, batch) {
                continue;
            }
            let (its_offset, its_sum) = (batch.header.last_offset(), batch.header.crc);
            if its_offset != offset {
                let of = |id, offset| format!("replica {id}'s offset {offset}");
                let (one, other) = (of(one, offset), of(other, its_offset));
                out.print(&format!("partition {at}: {one} doesn't match {other}"))?;
                let why = format!("the replicas of {at} diverge from offset {next} on");
                return Err(Stop::error(why));
            }
            let how = if verify_crc(batch.bytes).is_err() {
                format!("replica {other} is damaged")
            } else if its_sum != sum {
                format!("replica {one}'s checksum {sum}; replica {other}'s checksum {its_sum}")
            } else {
                continue;
            };
            out.print(&format!("partition {at} has unmatched checksum at offset {offset}; {how}"))?;
            differences += 1;
        }
        *next = end.unwrap_or(*next);
    }
}

/// Whether two intact batches differ in a way that cleaning explains.
fn is_cleaned_differently(one: &Batch<'_>, other: &Batch<'_>) -> bool {
    let stage = |batch: &Batch<'_>| (batch.header.records_count, batch.header.delete_horizon_ms());
    let (a, b) = (&one.header, &other.header);
    // Cleaning keeps the offset range of a batch, so ranges are equal or disjoint.
    let is_disjoint = a.last_offset() < b.base_offset || b.last_offset() < a.base_offset;
    let is_same_range = a.base_offset == b.base_offset && a.last_offset() == b.last_offset();
    (is_disjoint || is_same_range && stage(one) != stage(other))
        && [one, other].iter().all(|batch| verify_crc(batch.bytes).is_ok())
}

/// Prints the partition with the most committed records not yet verified on all replicas.
fn report(partitions: &Partitions, count: usize, out: &mut Findings<'_>) -> Result<(), Stop> {
    let lags = partitions.iter().map(|(at, it)| (it.end.0 - it.next.0, at, it));
    let Some((lag, at, progress)) = lags.max_by_key(|it| it.0) else { return Ok(()) };
    if let Some(why) = &progress.last_error {
        eprintln!("WARN {at}: {why}");
    }
    let place = format!("partition {at} at offset {}", progress.next);
    out.print(&format!("max lag is {lag} for {place} among {count} partitions"))
}

/// Where the verification's report lines go: straight to stdout, or into a list for JSON or YAML
/// output.
struct Findings<'a> {
    out: &'a mut Out,
    output: Output,
    /// The report lines collected for JSON or YAML output, up to `MAX_KEPT`.
    kept: Vec<String>,
}

impl Findings<'_> {
    /// Prints a timestamped line and flushes it, because the command may run until interrupted.
    fn print(&mut self, text: &str) -> Result<(), Stop> {
        const MAX_KEPT: usize = 10_000;
        if self.output == Output::Table {
            let time = times::date("yyyy-MM-dd HH:mm:ss,SSS", now_ms());
            self.out.line(format!("{time}: {text}"))?;
        } else if self.kept.len() < MAX_KEPT {
            self.kept.push(text.to_owned());
        }
        Ok(self.out.flush()?)
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::LeaderEpoch;
    use ottla_wire::record::{BatchBuilder, Compression};

    use super::*;

    /// A replica with a record of 1970 at each of `offsets`.
    fn replica(offsets: &[i64], dropped_end: i64) -> ReplicaRecords {
        let batch = |offset: &i64| {
            let mut batch = BatchBuilder::new();
            batch.push(1_000, None, Some(b"job"), &[]);
            batch.build(Offset(*offset), LeaderEpoch(0), Compression::None)
        };
        let mut records = ReplicaRecords::default();
        records.batches = Vec::from_iter(offsets.iter().flat_map(batch)).into();
        records.dropped_end = Offset(dropped_end);
        records
    }

    #[test]
    fn a_replica_may_lack_an_old_batch_only_below_its_dropped_end() {
        for (dropped_end, is_alike) in [(0, false), (2, false), (3, true)] {
            let copies = vec![
                (BrokerId(1), replica(&[0, 1, 2, 3], 0)),
                (BrokerId(2), replica(&[0, 3], dropped_end)),
            ];
            let mut progress = Progress {
                replicas: Vec::new(),
                is_compacted: false,
                next: Offset::ZERO,
                end: Offset(4),
                last_error: None,
            };
            let mut out = Findings { out: &mut Out::new(), output: Output::Json, kept: Vec::new() };
            let found = compare(&TopicPartition::new("t", 0), &copies, &mut progress, &mut out);
            assert_eq!(matches!(found, Ok(0)), is_alike, "{dropped_end}");
            assert_eq!(progress.next == progress.end, is_alike, "{dropped_end}");
        }
    }
}
