//! DescribeLogDirs (key 35), versions 0–5: log directories and the sizes of their logs (KIP-113).
//!
//! | version | added |
//! |---|---|
//! | 2 | flexible |
//! | 3 | top-level error code |
//! | 4 | total and usable bytes (KIP-827) |
//! | 5 | whether a directory is cordoned (KIP-1066) |
//!
//! On request, tagged fields of the response also carry a [`CleanerReport`] and a
//! [`DamageReport`]. Another tagged field starts a scrub, which needs Alter on the cluster.

use std::collections::BTreeMap;
use std::path::Path;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::reports::{CleanerReport, DamageReport};
use ottla_wire::base::{HashMap, HashSet, TopicPartition};

use super::Request;
use crate::partition::FutureReplicaView;
use crate::storage::{DirListing, LogSize};

/// The approximate memory in bytes for one log, from its listing to the encoded response.
const LOG_BYTES: usize = 128;

/// Responds once every storage actor has replied.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeLogDirsRequest>() else { return };
    // Reserve memory for every log on this broker: the storage actors list them all, whichever
    // partitions are requested.
    let hosted = request.node.partitions.list();
    let bytes = hosted.iter().map(|partition| LOG_BYTES + partition.topic.len()).sum();
    let Some(request) = request.reserve(bytes) else { return };
    ottla_runtime::spawn(serve(request, body));
}

/// The requested partitions; `None` means all.
type Wanted = Option<HashMap<String, HashSet<i32>>>;

async fn serve(request: Request, body: DescribeLogDirsRequest) {
    let wants_report = body.unknown_tagged_fields.contains_key(&CleanerReport::TAG);
    let wanted: Wanted = body.topics.map(|topics| {
        let mut wanted: HashMap<String, HashSet<i32>> = HashMap::default();
        for topic in topics {
            wanted.entry(topic.topic.to_string()).or_default().extend(topic.partitions);
        }
        wanted
    });
    let damage = body.unknown_tagged_fields.contains_key(&DamageReport::TAG).then(|| {
        let lists_all = wanted.as_ref().is_none_or(HashMap::is_empty);
        let damaged = request.node.storage.damaged();
        request.node.repair.report(damaged, |it| lists_all || is_wanted(&wanted, it))
    });
    if body.unknown_tagged_fields.contains_key(&DamageReport::SCRUB_TAG) {
        if let Err(denied) = request.check(Operation::Alter, Resource::CLUSTER) {
            return request
                .respond(&DescribeLogDirsResponse::default().with_error_code(denied.code()));
        }
        request.requester().partitions_changed("scrub started", ["all".to_owned()].into_iter());
        request.node.repair.request_scrub();
    }
    let node = std::sync::Arc::clone(&request.node);
    let mut listed = node.storage.list(&node.settings.log_dirs).await;
    let futures = reconcile(&mut listed, node.partitions.relocations().list());
    let steps = listed.iter().flat_map(|dir| &dir.logs).map(Vec::len).sum();
    request.offload_if_long(steps, move |request| {
        let results = listed.into_iter().map(|dir| {
            let flag = is_cordoned(&request, &dir.path);
            describe(dir, &futures, &wanted).with_is_cordoned(flag)
        });
        let mut response = DescribeLogDirsResponse::default().with_results(results.collect());
        if wants_report {
            let paused = request.node.cleaner_handles().pause_reason();
            let report = request.node.cleaner.view().report(paused);
            response.unknown_tagged_fields.insert(CleanerReport::TAG, report.encode());
        }
        response.unknown_tagged_fields.extend(damage.map(|it| (DamageReport::TAG, it.encode())));
        request.respond(&response);
    });
}

/// Corrects the listing for replicas that finish moving to another log directory while the
/// directories are listed one by one, and returns the future replicas that remain. A future replica
/// that has just replaced its log may appear in neither directory, and is added to the new one. A
/// future replica whose log is already listed in its destination is no longer a future replica.
fn reconcile(listed: &mut [DirListing], futures: Vec<FutureReplicaView>) -> Vec<FutureReplicaView> {
    let mut left = Vec::new();
    for future in futures {
        let has = |dir: &DirListing| {
            dir.logs.iter().flatten().any(|log| log.partition == future.partition)
        };
        let is_here = listed.iter().any(|dir| has(dir) && is_in(&future, &dir.path));
        if is_here {
            continue;
        }
        if listed.iter().any(has) {
            left.push(future);
            continue;
        }
        let dir = listed.iter_mut().find(|dir| is_in(&future, &dir.path));
        if let Some(logs) = dir.and_then(|dir| dir.logs.as_mut()) {
            let FutureReplicaView { partition, bytes, .. } = future;
            logs.push(LogSize { partition, bytes, lag: 0 });
        }
    }
    left
}

fn is_cordoned(request: &Request, path: &Path) -> bool {
    let settings = request.node.dynamic.load();
    let mut cordoned = settings.cordoned_log_dirs.iter().flat_map(std::path::absolute);
    request.header.version >= 5 && cordoned.any(|dir| dir == path)
}

fn is_in(future: &FutureReplicaView, path: &Path) -> bool {
    std::path::absolute(future.dir.log_dir().path()).is_ok_and(|dir| dir == path)
}

fn describe(
    dir: DirListing,
    futures: &[FutureReplicaView],
    wanted: &Wanted,
) -> DescribeLogDirsResult {
    let path = dir.path;
    let Some(logs) = dir.logs else { return offline(&path) };
    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for log in logs.into_iter().filter(|log| is_wanted(wanted, &log.partition)) {
        topics.entry(log.partition.topic.to_string()).or_default().push(partition(&log));
    }
    for future in futures.iter().filter(|it| is_in(it, &path) && is_wanted(wanted, &it.partition)) {
        topics.entry(future.partition.topic.to_string()).or_default().push(future_replica(future));
    }
    let (total, usable) = space(&path);
    let topics = topics.into_iter().map(|(name, partitions)| {
        DescribeLogDirsTopic::default()
            .with_name(StrBytes::from_string(name).into())
            .with_partitions(partitions)
    });
    DescribeLogDirsResult::default()
        .with_log_dir(name_of(&path))
        .with_topics(topics.collect())
        .with_total_bytes(total)
        .with_usable_bytes(usable)
}

fn is_wanted(wanted: &Wanted, partition: &TopicPartition) -> bool {
    wanted.as_ref().is_none_or(|topics| {
        topics.get(&*partition.topic).is_some_and(|wanted| wanted.contains(&partition.partition))
    })
}

fn partition(log: &LogSize) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition::default()
        .with_partition_index(log.partition.partition)
        .with_partition_size(i64::try_from(log.bytes).unwrap_or(i64::MAX))
        .with_offset_lag(log.lag)
}

/// Describes a future replica, which is being copied to the directory.
fn future_replica(future: &FutureReplicaView) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition::default()
        .with_partition_index(future.partition.partition)
        .with_partition_size(i64::try_from(future.bytes).unwrap_or(i64::MAX))
        .with_offset_lag(future.offset_lag)
        .with_is_future_key(true)
}

fn offline(path: &Path) -> DescribeLogDirsResult {
    DescribeLogDirsResult::default()
        .with_error_code(ResponseError::KafkaStorageError.code())
        .with_log_dir(name_of(path))
        .with_total_bytes(-1)
        .with_usable_bytes(-1)
}

fn name_of(path: &Path) -> StrBytes {
    StrBytes::from_string(path.to_string_lossy().into_owned())
}

/// Returns the volume's total and usable bytes; -1 if the OS does not report them.
fn space(path: &Path) -> (i64, i64) {
    let Ok(volume) = rustix::fs::statvfs(path) else { return (-1, -1) };
    let bytes =
        |blocks: u64| i64::try_from(blocks.saturating_mul(volume.f_frsize)).unwrap_or(i64::MAX);
    (bytes(volume.f_blocks), bytes(volume.f_bavail))
}
