//! `ottla backup recover`: has the brokers put one topic back, and shows their progress.

use std::time::Duration;

use indicatif::DecimalBytes;
use ottla_client::Admin;
use ottla_inspect::{Error, counted, recoveries};
use ottla_metadata::reports::{RecoveryOptions, RecoveryReport, RecoveryRequest, RecoveryState};
use ottla_tools::kit::remember_cluster;
use serde_json::json;

use super::points::{DownloadProgress, PointChoice, format_time, point_json};
use super::{connect, failed};
use crate::failure::Failure;
use crate::output::Output;
use crate::own::connection::Connection;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The most end offsets in the summary.
const LISTED_OFFSETS: usize = 24;
/// How long a broker may search the bucket for the restore point.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Arguments {
    /// The topic's name in the backup
    topic: String,
    #[command(flatten)]
    choice: PointChoice,
    /// Give the topic this name; groups and queues then get no positions in it
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Only show what would be recovered
    #[arg(long)]
    dry_run: bool,
    /// End a recovery that has not finished, and remove what it has copied
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    #[command(flatten)]
    pub(super) connection: Connection,
}

pub(super) async fn run(arguments: &Arguments, output: Output) -> Result<(), Failure> {
    let Arguments { topic, choice, name, dry_run, cancel, connection } = arguments;
    let name = name.as_ref().unwrap_or(topic).clone();
    let admin = connect(connection)?;
    if *cancel {
        let request = RecoveryRequest::Cancel { name: name.clone() };
        recoveries::request::<()>(&admin, &request).await.map_err(failure)?;
        let text = format!("Cancelled the recovery of {name}.\n");
        return output.print(&text, &json!({ "name": name, "state": "cancelled" }));
    }
    // This reports a wrong address within the usual timeout, before the long one applies.
    recoveries::list(&admin).await.map_err(failure)?;
    let options =
        RecoveryOptions { topic: topic.clone(), name, time_ms: choice.time, dry_run: *dry_run };
    let mut report = start(connection, options).await?;
    for warning in &report.warnings {
        eprintln!("warning: {warning}");
    }
    let verb = match report.state {
        RecoveryState::Planned => "Would recover",
        RecoveryState::Finished => "Already recovered",
        _ if *dry_run => "Already recovering",
        RecoveryState::Running | RecoveryState::Blocked => {
            let finished = wait(&admin, &report).await?;
            report = RecoveryReport { warnings: report.warnings, ..finished };
            "Recovered"
        }
    };
    let mut document = json!(report);
    document["point"] = point_json(report.point);
    output.print(&summary(verb, &report), &document)
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Client(error) => Failure::Client(error),
        other => failed(other),
    }
}

async fn start(
    connection: &Connection,
    options: RecoveryOptions,
) -> Result<RecoveryReport, Failure> {
    let mut config = connection.client()?;
    remember_cluster(&mut config);
    config.client_id = "ottla-backup".to_owned();
    config.request_timeout = SEARCH_TIMEOUT;
    config.api_timeout = SEARCH_TIMEOUT;
    let admin = Admin::start(config).map_err(Failure::Client)?;
    recoveries::request(&admin, &RecoveryRequest::Start(options)).await.map_err(failure)
}

async fn wait(admin: &Admin, begun: &RecoveryReport) -> Result<RecoveryReport, Failure> {
    eprintln!("Recovering {}. The brokers go on if this command is interrupted.", begun.name);
    let describe = RecoveryRequest::Describe { name: begun.name.clone() };
    let mut progress = DownloadProgress::new(begun.bytes);
    let mut shown_bytes = 0;
    let mut shown_problem = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let report: RecoveryReport =
            recoveries::request(admin, &describe).await.map_err(failure)?;
        // The count falls for a moment when a broker restarts.
        let added = report.copied_bytes.saturating_sub(shown_bytes);
        progress.add(added);
        shown_bytes += added;
        match (report.state, &report.problem) {
            (RecoveryState::Finished, _) => return Ok(report),
            (RecoveryState::Blocked, Some(problem)) => {
                return Err(failed(format!("{problem}; {}", recoveries::advice(&report))));
            }
            (_, Some(problem)) if report.problem != shown_problem => {
                eprintln!("waiting: {problem}")
            }
            _ => {}
        }
        shown_problem = report.problem;
    }
}

fn summary(verb: &str, report: &RecoveryReport) -> String {
    let RecoveryReport { topic, name, .. } = report;
    let subject = if name == topic { topic.clone() } else { format!("{topic} as {name}") };
    let time = format_time(report.point.time_ms);
    let partitions = counted(report.end_offsets.len(), "partition");
    let size = DecimalBytes(report.bytes);
    let mut ends: Vec<_> =
        report.end_offsets.iter().take(LISTED_OFFSETS).map(i64::to_string).collect();
    if report.end_offsets.len() > LISTED_OFFSETS {
        ends.push("and more in --output json".to_owned());
    }
    let ends = ends.join(", ");
    let groups = match name == topic {
        true => "Groups and queues continue from their positions at that point.",
        false => "Groups and queues get no positions under another name.",
    };
    format!(
        "{verb} {subject} from the restore point {time}: {partitions}, {size}.\n\
         Later records are not included. The end offsets are: {ends}.\n{groups}\n"
    )
}
