//! `ottla restore`: prepares the empty directories of one node from a bucket.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use indicatif::DecimalBytes;
use ottla_broker::restore::{
    Gap, Restore, RestoreError, RestoreNeed, RestoreOptions, RestoreSummary, RestoredAccess,
    restore_need,
};
use ottla_config::Settings;
use ottla_log::storage::RealDisk;
use ottla_remote::{Bucket, RetryPolicy};
use ottla_tools::kit::{block_on, counted};
use serde_json::{Value, json};

use super::failed;
use super::points::{DownloadProgress, PointChoice, format_time, point_json, reported};
use crate::failure::Failure;
use crate::output::Output;
use crate::service::has_relative_dirs;

/// How often the command says that it is waiting for the store.
const RETRY_NOTICE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// `s3://bucket/prefix` or `file:///dir`
    url: String,
    #[command(flatten)]
    settings: crate::settings::Arguments,
    /// The data directory, which must be empty or hold an interrupted restore [default: ./data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    choice: PointChoice,
    /// Leave out the records in damaged or missing objects, and list the gaps
    #[arg(long)]
    skip_damaged: bool,
    /// Do nothing if the node has data, a running cluster or no backup
    #[arg(long)]
    if_needed: bool,
    /// Let --if-needed begin a restore; its refusal names the number
    #[arg(long, value_name = "COMMIT", requires = "if_needed")]
    confirm: Option<u64>,
    /// The output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

enum Outcome {
    Restored(Box<RestoreSummary>),
    /// `--if-needed` has found this reason to do nothing.
    Skipped(&'static str),
}

/// Restores the node, and says what to do next.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let sources = arguments.settings.with_data(arguments.data.as_deref());
    let loaded = sources.load()?;
    // A misspelt key could turn a restore into a drill, or a drill into a restore.
    loaded.settings.check_spelling().map_err(Failure::Settings)?;
    for notice in loaded.notices.iter().filter(|notice| notice.not_needed().is_none()) {
        eprintln!("warning: {notice}");
    }
    let settings = Arc::new(loaded.settings);
    let node_id = settings.node_id;
    let directories = directories(&settings);
    let mut warnings = start_warnings(&sources, &settings);
    let omits_authorizer = settings.omits_authorizer();
    let outcome = block_on(async {
        let bucket = Bucket::open(&arguments.url, Some(&settings)).map_err(failed)?;
        bucket.set_retry_policy(RetryPolicy::Patient);
        tokio::select! {
            result = restore_or_skip(&bucket, settings, arguments) => result,
            never = report_retries(&bucket) => match never {},
        }
    })?;
    let summary = match outcome {
        Outcome::Restored(summary) => *summary,
        Outcome::Skipped(reason) => {
            let text = format!("Node {node_id} needs no restore: {reason}.\n");
            return arguments
                .output
                .print(&text, &json!({ "node_id": node_id, "skipped": reason }));
        }
    };
    let RestoredAccess { users, acls, changes } = &summary.access;
    if omits_authorizer && !acls.is_empty() {
        let key = "authorizer.class.name";
        warnings.push(format!(
            "the data has ACLs, so a start needs {key}; with --override {key}= every client has \
             full access"
        ));
    }
    let document = json!({
        "point": point_json(reported(&summary.point)),
        "cluster_id": summary.cluster_id,
        "node_id": node_id,
        "other_nodes": summary.other_nodes.iter().map(|id| id.0).collect::<Vec<_>>(),
        "partitions": summary.partitions,
        "bytes": summary.bytes,
        "drill": summary.is_drill,
        "directories": directories,
        "reused_bytes": summary.reused_bytes,
        "later_damage": summary.later_damage.as_ref().map(ToString::to_string),
        "gaps": summary.gaps.iter().map(gap_json).collect::<Vec<_>>(),
        "excluded_topics": summary.excluded_topics,
        "kept_topic_defaults": summary.kept_defaults,
        "users": users,
        "acls": texts(acls),
        "access_changes": changes.as_ref().map(texts),
    });
    let text = [
        next_steps(node_id, &summary),
        contents(&directories, &summary),
        access(&summary.access),
        damage(&summary),
    ];
    arguments.output.print(&text.concat(), &document)?;
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

/// What could keep the next start from using the restored directories.
fn start_warnings(sources: &crate::settings::Arguments, settings: &Settings) -> Vec<String> {
    let directories = directories(settings).join(" ");
    let mut warnings = Vec::new();
    let service = sources.service();
    let here = std::env::current_dir().unwrap_or_default();
    if let Some(service) = service.as_ref().filter(|it| it.uses_other_dirs(settings, &here)) {
        warnings.push(format!(
            "ottla.service would not find this data, and could start empty: the file has a \
             relative path, and the service runs in {0}. For the service, move the data there, or \
             repeat this command after `cd {0}`",
            service.working_dir.display()
        ));
    } else if sources.file().is_some() && has_relative_dirs(settings) {
        warnings.push(format!(
            "the data directory is a relative path, so a broker or service that starts in another \
             directory would be empty. Start it here, or put the absolute path into the file: \
             {directories}"
        ));
    }
    if let Some(user) = service.and_then(|service| service.user)
        && rustix::process::geteuid().is_root()
    {
        warnings.push(format!(
            "the files belong to root. Before you start ottla.service, run: chown -RH {user}: \
             {directories}"
        ));
    }
    warnings
}

async fn restore_or_skip(
    bucket: &Bucket,
    settings: Arc<Settings>,
    arguments: &Arguments,
) -> Result<Outcome, Failure> {
    let not_after_ms = arguments.choice.time;
    let mut options =
        RestoreOptions { not_after_ms, skips_damage: arguments.skip_damaged, source: None };
    if arguments.if_needed {
        let need =
            restore_need(bucket, &settings, Arc::new(RealDisk), arguments.confirm, not_after_ms);
        match need.await.map_err(failed)? {
            RestoreNeed::HasData => return Ok(Outcome::Skipped("it has its data")),
            RestoreNeed::ClusterRuns => return Ok(Outcome::Skipped("its cluster is running")),
            RestoreNeed::NoBackup => return Ok(Outcome::Skipped("the bucket has no backup")),
            RestoreNeed::Restore(source) => options.source = Some(source),
        }
    }
    Ok(Outcome::Restored(Box::new(restore(bucket, settings, options).await?)))
}

async fn restore(
    bucket: &Bucket,
    settings: Arc<Settings>,
    options: RestoreOptions,
) -> Result<RestoreSummary, Failure> {
    let planning = Restore::plan(bucket, settings, Arc::new(RealDisk), options);
    let restore = planning.await.map_err(failed)?;
    let RestoreSummary { partitions, bytes, is_drill, .. } = *restore.summary();
    eprintln!(
        "Restoring {} ({}){}",
        counted(partitions, "partition"),
        DecimalBytes(bytes),
        if is_drill { " for a drill, because ottla.backup.enable is false" } else { "" }
    );
    let mut progress = DownloadProgress::new(bytes);
    restore.run(&mut |bytes| progress.add(bytes)).await.map_err(|error| match error {
        RestoreError::Bucket(_) => failed(format!("{error}; run the command again to resume")),
        error => failed(error),
    })
}

async fn report_retries(bucket: &Bucket) -> Infallible {
    let mut reported = 0;
    loop {
        tokio::time::sleep(RETRY_NOTICE_INTERVAL).await;
        let stats = bucket.stats();
        if let Some(error) = stats.last_error.filter(|_| stats.errors > reported) {
            eprintln!("retrying: {error}");
        }
        reported = stats.errors;
    }
}

/// The absolute paths of the node's directories. A start from another working directory would not
/// find relative ones.
fn directories(settings: &Settings) -> Vec<String> {
    let separate = Some(&settings.metadata_log_dir).filter(|dir| !settings.log_dirs.contains(dir));
    let absolute = |dir: &PathBuf| std::path::absolute(dir).unwrap_or_else(|_| dir.clone());
    settings.log_dirs.iter().chain(separate).map(|it| absolute(it).display().to_string()).collect()
}

fn texts(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

/// A heading with one indented line for each item; nothing without items.
fn section(heading: &str, items: &[String]) -> String {
    if items.is_empty() { String::new() } else { format!("{heading}:\n  {}\n", items.join("\n  ")) }
}

fn contents(directories: &[String], summary: &RestoreSummary) -> String {
    let mut text = format!("Its data is in {}\n", directories.join(", "));
    if summary.reused_bytes > 0 {
        let reused = DecimalBytes(summary.reused_bytes);
        text += &format!("Resumed an interrupted restore, which had written {reused}.\n");
    }
    let kept = texts(summary.kept_defaults.iter().map(|(key, value)| format!("{key}={value}")));
    text += &section("Topics keep these defaults of the original brokers", &kept);
    text + &section(
        "These topics are empty, because of ottla.backup.exclude",
        &summary.excluded_topics,
    )
}

fn access(RestoredAccess { users, acls, changes }: &RestoredAccess) -> String {
    let changes = match changes {
        Some(changes) => section("Check these differences from the newest point", &texts(changes)),
        None => "The newest point is damaged, so later changes of access are unknown.\n".to_owned(),
    };
    [section("Restored users", users), section("Restored ACLs", &texts(acls)), changes].concat()
}

fn damage(summary: &RestoreSummary) -> String {
    let mut text = section("Later points cannot be read", &texts(&summary.later_damage));
    text += &section("These records are missing", &texts(summary.gaps.iter().map(gap_line)));
    if !summary.gaps.is_empty() && summary.is_drill {
        text += "Run `ottla backup now --full` on the cluster that owns the bucket, so that its \
                 new points do not need the damaged objects.\n";
    }
    text
}

fn gap_line(Gap { partition, offsets, aborted_from, cause }: &Gap) -> String {
    let last = offsets.end.plus(-1);
    let line = format!("{partition}: offsets {} to {last} ({cause})", offsets.start);
    match aborted_from {
        Some(first) => format!("{line}; open transactions from offset {first} on are aborted"),
        None => line,
    }
}

fn gap_json(gap: &Gap) -> Value {
    json!({
        "topic": &*gap.partition.topic,
        "partition": gap.partition.partition,
        "first_offset": gap.offsets.start.0,
        "last_offset": gap.offsets.end.plus(-1).0,
        "aborted_from": gap.aborted_from.map(|offset| offset.0),
        "cause": gap.cause.to_string(),
    })
}

fn next_steps(node_id: i32, summary: &RestoreSummary) -> String {
    let time = format_time(summary.point.time_ms);
    let others: Vec<_> = summary.other_nodes.iter().map(ToString::to_string).collect();
    let start = match others.is_empty() {
        true => "It has all partitions, and is ready to start.".to_owned(),
        false => format!(
            "Restore the other nodes ({}) with --time {time}, and start them all.",
            others.join(", ")
        ),
    };
    let effect = match summary.is_drill {
        true => "It never writes to the bucket, and its connectors are stopped.",
        false if summary.original_keeps_bucket => {
            "Once started, it takes over the bucket from the original cluster, unless that still \
             runs. To rehearse, restore with ottla.backup.enable=false."
        }
        false => {
            "Once started, it takes over the bucket from the original cluster. That is below \
             metadata level 8, so its backup may end even if it still runs. To rehearse, restore \
             with ottla.backup.enable=false."
        }
    };
    format!("Restored node {node_id} to {time}.\n{start}\n{effect}\n")
}
