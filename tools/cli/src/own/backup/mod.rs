//! `ottla backup`: takes a restore point, and lists and verifies those in a bucket.

mod points;
mod recover;
pub(crate) mod restore;
mod take_over;

use std::process::ExitCode;
use std::time::Duration;

use indicatif::DecimalBytes;
use ottla_client::{Admin, Route};
use ottla_metadata::reports::{BackupProgress, BackupReport, BackupRequest, ReportedPoint};
use ottla_remote::Bucket;
use ottla_tools::kit::{Stop, Target, block_on, remember_cluster};
use serde_json::json;

use self::points::{DownloadProgress, PointChoice, format_time, point_json, reported};
use super::connection::Connection;
use crate::failure::Failure;
use crate::output::Output;

const REMEDY: &str =
    "If the cluster still has the records, `ottla backup now --full` uploads them again.";

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    /// The output format
    #[arg(long, value_enum, default_value_t = Output::Table, global = true)]
    output: Output,
    /// Do not ask for confirmation
    #[arg(long, global = true)]
    yes: bool,
}

impl Arguments {
    /// The cluster, for the guard.
    pub(crate) fn targets(&self) -> Result<Vec<Target>, Stop> {
        match &self.action {
            Action::Now { connection, .. }
            | Action::TakeOver { connection, .. }
            | Action::Promote { connection } => connection.targets(),
            Action::Recover(arguments) => arguments.connection.targets(),
            Action::List { location, .. } | Action::Verify { location, .. } => {
                location.connection.targets()
            }
        }
    }
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Take a restore point, and wait until all acknowledged records are in the bucket
    Now {
        #[command(flatten)]
        connection: Connection,
        /// Give up after this many seconds; the upload goes on
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        timeout: u64,
        /// Upload all local records again, to replace damaged or missing objects
        #[arg(long)]
        full: bool,
    },
    /// List the restore points, newest first
    List {
        #[command(flatten)]
        location: Location,
        #[command(flatten)]
        choice: PointChoice,
        /// The most points to list
        #[arg(long, value_name = "COUNT", default_value_t = 20)]
        limit: usize,
    },
    /// Read all of a restore point and compare its checksums; exit code 1 if it is damaged
    Verify {
        #[command(flatten)]
        location: Location,
        #[command(flatten)]
        choice: PointChoice,
    },
    /// Put one topic back into the running cluster, by default as it was before its deletion
    Recover(recover::Arguments),
    /// Make this cluster the owner of its bucket; the former owner then refuses new records
    TakeOver {
        #[command(flatten)]
        connection: Connection,
        /// Stop waiting after this many seconds
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        timeout: u64,
    },
    /// Turn a running drill into an ordinary cluster, which may replace the original one
    Promote {
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Debug, clap::Args)]
#[group(skip)]
struct Location {
    /// `s3://bucket/prefix` or `file:///dir` [default: ask the cluster]
    url: Option<String>,
    #[command(flatten)]
    connection: Connection,
    /// Without keys in the environment, use the credentials of this machine or pod
    #[arg(long)]
    instance_credentials: bool,
}

impl Location {
    async fn open(&self) -> Result<Bucket, Failure> {
        let url = match &self.url {
            Some(url) => url.clone(),
            None => url_of_cluster(&connect(&self.connection)?).await?,
        };
        let allowed = self.instance_credentials.to_string();
        let settings = [("ottla.remote.instance.credentials.enable", allowed.as_str())];
        let settings = ottla_config::Settings::with(settings).map_err(failed)?;
        Bucket::open(&url, Some(&settings)).map_err(failed)
    }
}

/// Runs the subcommand.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let output = arguments.output;
    block_on(async {
        match &arguments.action {
            Action::Now { connection, timeout, full } => {
                let point = take_point(&connect(connection)?, *timeout, *full).await?;
                let text = format!("Saved the restore point {}\n", format_time(point.time_ms));
                output.print(&text, &point_json(point)).map(crate::done)
            }
            Action::Recover(arguments) => recover::run(arguments, output).await.map(crate::done),
            Action::TakeOver { connection, timeout } => {
                take_over::run(&connect(connection)?, *timeout, output).await.map(crate::done)
            }
            Action::Promote { connection } => {
                promote(&connect(connection)?, output).await.map(crate::done)
            }
            Action::List { location, choice, limit } => {
                list(&location.open().await?, choice, *limit, output).await.map(crate::done)
            }
            Action::Verify { location, choice } => {
                verify(&location.open().await?, choice, output).await
            }
        }
    })
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::Backup(error.to_string())
}

fn connect(connection: &Connection) -> Result<Admin, Failure> {
    let mut config = connection.client()?;
    remember_cluster(&mut config);
    config.client_id = "ottla-backup".to_owned();
    Admin::start(config).map_err(Failure::Client)
}

async fn url_of_cluster(admin: &Admin) -> Result<String, Failure> {
    let response = admin.operation(Route::Any, BackupRequest::TAG, &BackupRequest::Status).await;
    let report: BackupReport = response.map_err(Failure::Client)?.map_err(failed)?;
    report.url.ok_or_else(|| failed("the cluster has no ottla.remote.url: give the bucket's URL"))
}

async fn take_point(
    admin: &Admin,
    timeout_seconds: u64,
    is_full: bool,
) -> Result<ReportedPoint, Failure> {
    let mut last_reason = "no broker has responded".to_owned();
    let request_with = |ticket| match is_full {
        true => BackupRequest::Full { ticket },
        false => BackupRequest::Now { ticket },
    };
    let ask = async {
        let mut request = request_with(None);
        loop {
            let response = admin.operation(Route::Any, BackupRequest::TAG, &request).await;
            match response.map_err(Failure::Client)?.map_err(failed)? {
                BackupProgress::Done(point) => return Ok(point),
                BackupProgress::Pending { ticket, reason } => {
                    if reason != last_reason {
                        eprintln!("waiting: {reason}");
                    }
                    request = request_with(ticket);
                    last_reason = reason;
                }
            }
        }
    };
    let taken = tokio::time::timeout(Duration::from_secs(timeout_seconds), ask).await;
    taken.unwrap_or_else(|_| {
        Err(failed(format!("no restore point after {timeout_seconds} s: {last_reason}")))
    })
}

async fn promote(admin: &Admin, output: Output) -> Result<(), Failure> {
    let response = admin.operation(Route::Any, BackupRequest::TAG, &BackupRequest::Promote).await;
    let report: BackupReport = response.map_err(Failure::Client)?.map_err(failed)?;
    let mut text = "The cluster is no longer a drill.\n".to_owned();
    if !report.enabled {
        text += "Restart each node with ottla.remote.url and ottla.backup.enable=true, and resume \
                 the connectors and mirrors.\n";
    }
    output.print(&text, &json!({ "drill": false, "backup_enabled": report.enabled }))
}

async fn list(
    bucket: &Bucket,
    choice: &PointChoice,
    limit: usize,
    output: Output,
) -> Result<(), Failure> {
    let head = bucket.head_for(choice.time).await.map_err(failed)?;
    let newest = bucket.find_point(&head, choice.time).await.map_err(failed)?;
    let oldest = bucket.oldest_point(&head).await.map_err(failed)?;
    let points = bucket.points(&head, newest, limit).await.map_err(failed)?;
    let mut lines = vec![format!("{:<24}  TIMELINE", "TIME")];
    lines.extend(points.iter().map(|it| format!("{}  {}", format_time(it.time_ms), it.timeline)));
    if points.last().is_none_or(|last| last.sequence > oldest.sequence) {
        let time = format_time(oldest.time_ms);
        lines.push(format!("and more, back to {time}: see --time and --limit"));
    }
    let document = json!({
        "cluster_id": head.cluster_id,
        "oldest": point_json(reported(&oldest)),
        "points": points.iter().map(reported).map(point_json).collect::<Vec<_>>(),
    });
    output.print(&(lines.join("\n") + "\n"), &document)
}

async fn verify(
    bucket: &Bucket,
    choice: &PointChoice,
    output: Output,
) -> Result<ExitCode, Failure> {
    let head = bucket.head_for(choice.time).await.map_err(failed)?;
    let point = bucket.find_point(&head, choice.time).await.map_err(failed)?;
    let catalog = bucket.catalog_at(point.sequence).await.map_err(failed)?;
    let mut progress = DownloadProgress::new(catalog.bytes());
    let damage = bucket.verify(&catalog, &mut |bytes| progress.add(bytes)).await.map_err(failed)?;
    drop(progress);
    let damage: Vec<_> = damage.iter().map(ToString::to_string).collect();
    let verdict = match damage.is_empty() {
        true => format!("is intact: {}", DecimalBytes(catalog.bytes())),
        false => format!("is damaged:\n  {}\n{REMEDY}", damage.join("\n  ")),
    };
    let text = format!("The restore point {} {verdict}\n", format_time(point.time_ms));
    let point = point_json(reported(&point));
    output.print(&text, &json!({ "point": point, "bytes": catalog.bytes(), "damage": damage }))?;
    Ok(if damage.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
