//! `ottla restore`: prepares the empty directories of one node from a bucket.

use std::path::PathBuf;
use std::sync::Arc;

use indicatif::DecimalBytes;
use ottla_broker::restore::{Restore, RestoreSummary};
use ottla_log::storage::RealDisk;
use ottla_remote::Bucket;
use ottla_tools::kit::{block_on, counted};
use serde_json::json;

use super::failed;
use super::points::{DownloadProgress, PointChoice, format_time, point_json, reported};
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// `s3://bucket/prefix` or `file:///dir`
    url: String,
    #[command(flatten)]
    settings: crate::settings::Arguments,
    /// The data directory, which must be empty [default: ./data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    choice: PointChoice,
    /// The output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Restores the node, and says what to do next.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let loaded = arguments.settings.with_data(arguments.data.as_deref()).load()?;
    // A misspelt key could turn a restore into a drill, or a drill into a restore.
    for notice in loaded.notices.iter().filter(|notice| notice.not_needed().is_none()) {
        eprintln!("warning: {notice}");
    }
    let settings = Arc::new(loaded.settings);
    let node_id = settings.node_id;
    let summary = block_on(async {
        let bucket = Bucket::open(&arguments.url, Some(&settings)).map_err(failed)?;
        let planning = Restore::plan(&bucket, settings, Arc::new(RealDisk), arguments.choice.time);
        let restore = planning.await.map_err(failed)?;
        let RestoreSummary { partitions, bytes, is_drill, .. } = *restore.summary();
        eprintln!(
            "Restoring {} ({}){}",
            counted(partitions, "partition"),
            DecimalBytes(bytes),
            if is_drill { " for a drill, because ottla.backup.enable is false" } else { "" }
        );
        let mut progress = DownloadProgress::new(bytes);
        restore.run(&mut |bytes| progress.add(bytes)).await.map_err(failed)
    })?;
    let document = json!({
        "point": point_json(reported(&summary.point)),
        "cluster_id": summary.cluster_id,
        "node_id": node_id,
        "other_nodes": summary.other_nodes.iter().map(|id| id.0).collect::<Vec<_>>(),
        "partitions": summary.partitions,
        "bytes": summary.bytes,
        "drill": summary.is_drill,
    });
    arguments.output.print(&next_steps(node_id, &summary), &document)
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
        false => "Once started, it takes over the bucket from the original cluster.",
    };
    format!("Restored node {node_id} to {time}.\n{start}\n{effect}\n")
}
