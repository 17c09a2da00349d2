//! `ottla trim TOPIC`: deletes a topic's oldest records, up to an offset or a time.

use std::collections::BTreeMap;
use std::io::Write;
use std::pin::pin;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_config::spelling::time_ms;
use ottla_inspect::Error;
use ottla_inspect::space::{FREES_NOTHING, TrimSpace};
use ottla_inspect::trim::{delete_records, policy_refusal};
use ottla_inspect::uncommitted::UncommittedTails;
use ottla_inspect::waiting_jobs::{self, WAITING_JOBS};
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
    actions: &[Action::deletes_matches("").previews()],
    spec,
    run,
};

/// After this time, the command says what it is waiting for.
const PATIENCE: Duration = Duration::from_secs(5);

/// Each partition's current and new log start offset.
type Plan = BTreeMap<TopicPartition, (i64, i64)>;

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
        .flag("dry-run", "Only count the records and the bytes that would be freed.")
        .ignore(&[FREES_NOTHING, WAITING_JOBS])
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
    let is_dry_run = given.has("dry-run");
    block_on(async {
        let admin = given.admin()?;
        let partitions = kit::partitions(&admin, topic, given.number("partition")?).await?;
        let tails = UncommittedTails::find(&admin, topic).await;
        let plan = plan(&admin, &partitions, &tails, offset, time).await?;
        let count = plan.values().map(|(from, to)| to - from).sum::<i64>();
        let what = format!(
            "{} of {topic} ({})",
            counted(usize::try_from(count).unwrap_or(0), "record"),
            counted(partitions.len(), "partition")
        );
        let before = plan.iter().filter(|(_, (from, to))| from < to);
        let before = before.map(|(at, (_, to))| (at.clone(), Offset(*to))).collect();
        waiting_jobs::check(&admin, &before, &given.values("ignore")).await?;
        let starts = plan.iter().map(|(at, (_, to))| (at.partition, Offset(*to))).collect();
        let space = TrimSpace::measure(&admin, topic, &starts).await;
        match space.as_ref().map(|it| it.check(topic, &tails, &given.values("ignore"))) {
            // A trim that deletes nothing does no harm.
            Some(Err(Error::Obstacle { why, .. })) if count == 0 => eprintln!("WARN {why}"),
            checked => checked.unwrap_or(Ok(()))?,
        }
        if !is_dry_run {
            if count > 0 {
                given.confirm(&format!("Delete {what}"))?;
            }
            // An earlier trim may be unconfirmed, so a start that stays is sent too.
            let starts = plan.iter().filter(|(_, (_, to))| *to > 0);
            let starts = starts.map(|(at, (_, to))| (at.clone(), Offset(*to))).collect();
            delete(&admin, topic, &starts).await?;
        } else if count > 0 && forbids_deletion(&admin, topic).await {
            return Err(Stop::error(policy_refusal(topic)));
        }
        let freed = space.as_ref().map(TrimSpace::freed_bytes);
        if output != Output::Table {
            return output.print(&rows(&plan, freed.as_ref()), out).map(drop);
        }
        let verb = if is_dry_run { "Would delete" } else { "Deleted" };
        out.line(format!("{verb} {what} on {}.", given.cluster_label()))?;
        match freed.map(|freed| freed_text(freed.values().sum())) {
            Some(text) if is_dry_run => out.line(text)?,
            // Scripts read the one line on stdout.
            Some(text) if count > 0 => {
                out.flush()?;
                eprintln!("{text}");
            }
            _ => {}
        }
        Ok(())
    })
}

fn freed_text(bytes: u64) -> String {
    match bytes {
        0 => "That frees 0 bytes: a segment stays until all of its records are deleted.".to_owned(),
        _ => format!("That frees {bytes} bytes in all replicas."),
    }
}

fn rows(plan: &Plan, freed: Option<&BTreeMap<i32, u64>>) -> Value {
    let rows = plan.iter().map(|(at, (from, to))| {
        json!({
            "topic": &*at.topic,
            "partition": at.partition,
            "deleted": to - from,
            "start": to,
            "freedBytes": freed.and_then(|freed| freed.get(&at.partition)),
        })
    });
    rows.collect()
}

/// Whether the topic's `cleanup.policy` is known to make the brokers refuse a trim.
async fn forbids_deletion(admin: &Admin, topic: &str) -> bool {
    const KEY: &str = "cleanup.policy";
    let names = [topic.to_owned()];
    let found = admin.describe_config_keys(ResourceKind::Topic, &names, &[KEY], false).await;
    let entries = found.ok().and_then(|mut all| all.pop()?.ok()).unwrap_or_default();
    let policy = entries.into_iter().find(|it| it.name == KEY).and_then(|it| it.value);
    policy.is_some_and(|it| !it.contains("delete"))
}

async fn delete(
    admin: &Admin,
    topic: &str,
    before: &BTreeMap<TopicPartition, Offset>,
) -> Result<(), Stop> {
    let mut deleting = pin!(delete_records(admin, topic, before));
    if let Ok(result) = tokio::time::timeout(PATIENCE, &mut deleting).await {
        return Ok(result?);
    }
    eprintln!("Waiting for every replica that may be elected to confirm the trim.");
    Ok(deleting.await?)
}

async fn plan(
    admin: &Admin,
    partitions: &[TopicPartition],
    tails: &UncommittedTails,
    offset: Option<i64>,
    time: Option<i64>,
) -> Result<Plan, Stop> {
    let starts = kit::offsets(admin, partitions, OffsetSpec::Earliest).await?;
    let (with_tail, others): (Vec<_>, Vec<_>) =
        partitions.iter().cloned().partition(|at| tails.high_watermark(at.partition).is_some());
    let mut ends = kit::offsets(admin, &others, OffsetSpec::Latest).await?;
    for at in &with_tail {
        ends.extend(tails.high_watermark(at.partition).map(|end| (at.clone(), end.0)));
    }
    let last = ends.values().copied().max().unwrap_or(0);
    if let Some(offset) = offset.filter(|offset| *offset > last) {
        return Err(Stop::error(format!(
            "there is no offset {offset}: the highest log end offset is {last}"
        )));
    }
    let mut since = BTreeMap::new();
    if let Some(time) = time {
        since = kit::offsets(admin, &others, OffsetSpec::At(time)).await?;
        for at in with_tail {
            let found = tails.first_since(admin, &at, time).await;
            let found = found.map_err(|error| Stop::error(format!("{at}: {error}")))?;
            since.extend(found.map(|offset| (at, offset.0)));
        }
    }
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
