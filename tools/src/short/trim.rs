//! `ottla trim TOPIC`: deletes a topic's oldest records, up to an offset or a time.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError};
use ottla_config::spelling::time_ms;
use ottla_wire::base::{Offset, TopicPartition};
use serde_json::{Value, json};

use crate::clients::producing::now_ms;
use crate::kit::{
    self, Action, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, counted,
};

/// The definition of `ottla trim`.
pub const TOOL: Tool = Tool {
    name: "trim",
    about: "Delete the oldest records of a topic",
    actions: &[Action::deletes_matches("")],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("orders --before 7d")
        .examples(&["orders --offset 500 --partition 0", "orders --before 2026-01-31T18:30 --yes"])
        .positional("topic", "TOPIC")
        .value("topic", Kind::Text, "name", "The topic, if it is not given as the first argument.")
        .value("offset", Kind::Long, "offset", "Delete records before this offset.")
        .value(
            "before",
            Kind::Text,
            "time",
            "Delete records older than an age (45s, 30m, 2h, 7d) or a UTC time \
             (2026-01-31T18:30). Late records that follow newer ones in the log are kept.",
        )
        .value("partition", Kind::Integer, "number", "Only in this partition. Default: all.")
        .bootstrap()
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let Some(topic) = given.value("topic")? else {
        return Err(given.usage("the topic is missing"));
    };
    given.require_one(&["offset", "before"])?;
    let offset = given.number::<i64>("offset")?;
    if offset.is_some_and(|offset| offset < 0) {
        return Err(given.usage("--offset must be at least 0"));
    }
    let time = given.value("before")?.map(|text| time_ms(text, now_ms())).transpose();
    let time = time.map_err(|why| given.usage(&format!("--before: {why}")))?;
    let output = given.output()?;
    block_on(async {
        let admin = given.admin()?;
        let partitions = kit::partitions(&admin, topic, given.number("partition")?).await?;
        let plan = plan(&admin, &partitions, offset, time).await?;
        let count = plan.values().map(|(from, to)| to - from).sum::<i64>();
        let what = format!(
            "{} of {topic} ({})",
            counted(usize::try_from(count).unwrap_or(0), "record"),
            counted(partitions.len(), "partition")
        );
        if count > 0 {
            given.confirm(&format!("Delete {what}"))?;
        }
        let before = plan.iter().filter(|(_, (from, to))| from < to);
        let before: BTreeMap<_, _> =
            before.map(|(at, (_, to))| (at.clone(), Offset(*to))).collect();
        for (at, result) in admin.delete_records_of(&before).await? {
            result.map_err(|error| match error {
                ClientError::Refused(ResponseError::PolicyViolation) => Stop::error(format!(
                    "{topic} was not trimmed: its cleanup.policy does not include delete. A \
                     compacted topic keeps the last record of each key, until a null value \
                     deletes it"
                )),
                error => Stop::error(format!("{at}: {error}")),
            })?;
        }
        if output == Output::Table {
            return out.line(format!("Deleted {what} on {}.", given.cluster_label()));
        }
        let rows = plan.iter().map(|(at, (from, to))| {
            let (topic, partition) = (&*at.topic, at.partition);
            json!({"topic": topic, "partition": partition, "deleted": to - from, "start": to})
        });
        output.print(&rows.collect::<Value>(), out).map(drop)
    })
}

/// Returns each partition's current and new log start offset.
async fn plan(
    admin: &Admin,
    partitions: &[TopicPartition],
    offset: Option<i64>,
    time: Option<i64>,
) -> Result<BTreeMap<TopicPartition, (i64, i64)>, Stop> {
    let starts = kit::offsets(admin, partitions, OffsetSpec::Earliest).await?;
    let ends = kit::offsets(admin, partitions, OffsetSpec::Latest).await?;
    let last = ends.values().copied().max().unwrap_or(0);
    if let Some(offset) = offset.filter(|offset| *offset > last) {
        return Err(Stop::error(format!(
            "there is no offset {offset}: the highest log end offset is {last}"
        )));
    }
    let since = match time {
        Some(time) => kit::offsets(admin, partitions, OffsetSpec::At(time)).await?,
        None => BTreeMap::new(),
    };
    let places = partitions.iter().map(|at| {
        let of = |found: &BTreeMap<_, i64>| found.get(at).copied();
        let (start, end) = (of(&starts).unwrap_or(0), of(&ends).unwrap_or(0));
        // With `--before`, a partition that has no record at or after that time is trimmed to its
        // end offset.
        let wanted = offset.or(of(&since)).unwrap_or(end);
        (at.clone(), (start, wanted.clamp(start, end.max(start))))
    });
    Ok(places.collect())
}
