//! `ottla scrub`: makes brokers check all their logs now, and reports what they found and repaired.
//!
//! The exit code is 1 if damage remains or a broker did not complete its pass, otherwise 0.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use ottla_client::{Admin, Route};
use ottla_config::spelling::size_text;
use ottla_inspect::hidden::Hidden;
use ottla_metadata::reports::{DamageReport, ReportedDamage};
use ottla_tools::kit::{block_on, remember_cluster};
use ottla_wire::base::BrokerId;
use serde_json::{Value, json};

use super::connection::Connection;
use crate::failure::Failure;
use crate::output::{Output, print};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For how many polls after a pass, or after the last repair, further repairs are awaited.
const REPAIR_POLLS: u32 = 120;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Scrub only these brokers [default: all that are running]
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    broker: Vec<i32>,
    /// Start the scrub and exit; `ottla doctor` shows the results later
    #[arg(long)]
    no_wait: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Starts a pass on each broker, and waits for the results.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let mut config = arguments.connection.client()?;
    remember_cluster(&mut config);
    config.client_id = "ottla-scrub".to_owned();
    config.api_timeout = Duration::from_secs(10);
    block_on(async {
        let admin = Admin::start(config).map_err(Failure::Client)?;
        let cluster = admin.describe_cluster().await.map_err(Failure::Client)?;
        let running: Vec<i32> = cluster.brokers.iter().map(|it| it.broker_id.0).collect();
        let mut ids =
            if arguments.broker.is_empty() { &running } else { &arguments.broker }.clone();
        ids.sort_unstable();
        ids.dedup();
        let (mut started, mut is_whole) = (Vec::new(), true);
        let mut results = BTreeMap::new();
        let print =
            |text: &str| if arguments.output == Output::Table { print(text) } else { Ok(()) };
        for id in ids {
            let report = match running.contains(&id) {
                true => report(&admin, id, true).await,
                false => Err("no such broker is running".to_owned()),
            };
            is_whole &= report.is_ok();
            results.insert(id, json!({"broker": id, "error": report.as_ref().err()}));
            print(&match &report {
                Ok(_) => format!("broker {id}: scrub started\n"),
                Err(reason) => format!("broker {id}: cannot start a scrub: {reason}\n"),
            })?;
            started.extend(report.ok().filter(|_| !arguments.no_wait).map(|it| (id, it)));
        }
        for (id, before) in started {
            let mut after = result(&admin, id, &before).await;
            if let Some(after) = after.as_mut().ok().filter(|it| !it.damage.is_empty()) {
                let hidden = Hidden::of(&admin).await;
                for ReportedDamage { partition, cause, waits_for, .. } in &mut after.damage {
                    hidden.mask([partition, cause, waits_for]);
                }
            }
            is_whole &= after.as_ref().is_ok_and(|it| it.damaged_logs == 0);
            results.insert(id, document(id, &before, &after));
            print(&match after {
                Ok(after) => summary(id, &before, &after),
                Err(reason) => format!("broker {id}: the result is unknown: {reason}\n"),
            })?;
        }
        arguments.output.print("", &results.into_values().collect())?;
        Ok(if is_whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}

async fn report(admin: &Admin, id: i32, starts_scrub: bool) -> Result<DamageReport, String> {
    let mut request = DamageReport::request();
    if starts_scrub {
        request.unknown_tagged_fields.insert(DamageReport::SCRUB_TAG, bytes::Bytes::new());
    }
    let response = admin.ask(Route::Broker(BrokerId(id)), request).await;
    let response = response.map_err(|error| error.to_string())?;
    if response.error_code != 0 {
        return Err("access is denied: it needs Alter on the cluster".to_owned());
    }
    DamageReport::of_response(&response).ok_or_else(|| "its release has no scrubber".to_owned())
}

/// Waits for the end of the pass that began at `before`, and for the repairs that follow it.
async fn result(admin: &Admin, id: i32, before: &DamageReport) -> Result<DamageReport, String> {
    let (mut last, mut idle_polls) = (before.clone(), 0);
    loop {
        let now = report(admin, id, false).await?;
        let is_complete = now.passes > before.passes;
        if now.scrubbed_bytes < last.scrubbed_bytes || !is_complete && !now.is_scrubbing {
            return Err("the broker has restarted".to_owned());
        }
        idle_polls = if is_complete && now.repairs == last.repairs { idle_polls + 1 } else { 0 };
        let is_repairing = now.damage.iter().any(|it| it.awaits_repair);
        if is_complete && (!is_repairing || idle_polls > REPAIR_POLLS) {
            return Ok(now);
        }
        last = now;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn document(id: i32, before: &DamageReport, after: &Result<DamageReport, String>) -> Value {
    let Ok(after) = after else { return json!({"broker": id, "error": after.as_ref().err()}) };
    let since = |count: fn(&DamageReport) -> u64| count(after).saturating_sub(count(before));
    let damage = after.damage.iter().map(|it| {
        json!({
            "partition": it.partition,
            "firstOffset": it.from,
            "lastOffset": it.next - 1,
            "cause": it.cause,
            "awaitsRepair": it.awaits_repair,
        })
    });
    json!({
        "broker": id,
        "error": null,
        "checkedBytes": since(|it| it.scrubbed_bytes),
        "foundRanges": since(|it| it.found_ranges),
        "repairs": since(|it| it.repairs),
        "damagedLogs": after.damaged_logs,
        "damage": damage.collect::<Value>(),
    })
}

fn summary(id: i32, before: &DamageReport, after: &DamageReport) -> String {
    let since = |count: fn(&DamageReport) -> u64| count(after).saturating_sub(count(before));
    let head = format!(
        "broker {id}: checked {}; damaged ranges found: {}, repairs: {}, logs still \
         damaged: {}\n",
        size_text(since(|it| it.scrubbed_bytes)),
        since(|it| it.found_ranges),
        since(|it| it.repairs),
        after.damaged_logs
    );
    let ranges = after.damage.iter().map(|it| {
        let ReportedDamage { partition, from, next, cause, awaits_repair, waits_for } = it;
        let state = match awaits_repair {
            true if waits_for.is_empty() => "not repaired yet".to_owned(),
            true => format!("not repaired yet: {waits_for}"),
            false => "no other replica has them".to_owned(),
        };
        format!("  {partition}: offsets {from} to {}: {cause}; {state}\n", next - 1)
    });
    std::iter::once(head).chain(ranges).collect()
}
