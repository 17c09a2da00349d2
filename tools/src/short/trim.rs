//! `ottla trim TOPIC`: deletes a topic's oldest records, up to an offset or a time.

use std::io::Write;
use std::pin::pin;
use std::time::Duration;

use ottla_client::Admin;
use ottla_config::spelling::time_ms;
use ottla_inspect::space::FREES_NOTHING;
use ottla_inspect::trim::{TrimPlan, TrimRequest};
use ottla_inspect::views::Int64;
use ottla_inspect::waiting_jobs::WAITING_JOBS;
use serde_json::{Value, json};

use crate::clients::producing::now_ms;
use crate::kit::{Action, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, counted};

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
    let request = TrimRequest {
        partition: given.number("partition")?,
        offset: offset.map(Int64),
        before: time,
    };
    let ignored = given.values("ignore");
    block_on(async {
        let admin = given.admin()?;
        let plan = TrimPlan::new(&admin, topic, &request, &ignored).await?;
        plan.warnings.iter().for_each(|warning| eprintln!("WARN {warning}"));
        let count = plan.records;
        let what = format!(
            "{} of {topic} ({})",
            counted(usize::try_from(count).unwrap_or(0), "record"),
            counted(plan.partitions.len(), "partition")
        );
        if !is_dry_run {
            if count > 0 && given.will_ask() {
                given.confirm(&format!("Delete {what}"))?;
                plan.check_again(&admin, topic, &ignored).await?;
            }
            delete(&admin, topic, &plan).await?;
        }
        if output != Output::Table {
            return output.print(&rows(topic, &plan), out).map(drop);
        }
        let verb = if is_dry_run { "Would delete" } else { "Deleted" };
        out.line(format!("{verb} {what} on {}.", given.cluster_label()))?;
        let freed = plan.partitions.iter().filter_map(|it| it.freed_bytes);
        match freed.reduce(u64::saturating_add).map(freed_text) {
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

fn rows(topic: &str, plan: &TrimPlan) -> Value {
    let rows = plan.partitions.iter().map(|it| {
        json!({
            "topic": topic,
            "partition": it.partition,
            "deleted": it.new_start.0 - it.start.0,
            "start": it.new_start.0,
            "freedBytes": it.freed_bytes,
        })
    });
    rows.collect()
}

async fn delete(admin: &Admin, topic: &str, plan: &TrimPlan) -> Result<(), Stop> {
    let mut deleting = pin!(plan.apply(admin, topic));
    if let Ok(result) = tokio::time::timeout(PATIENCE, &mut deleting).await {
        return Ok(result?);
    }
    eprintln!("Waiting for every replica that may be elected to confirm the trim.");
    Ok(deleting.await?)
}
