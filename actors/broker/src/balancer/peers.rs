//! The balancer's requests between brokers, which travel as JSON in a tagged field.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_balancer::{DirMove, DirReport, FutureReport, LogReport};
use ottla_log::storage::Disk;
use ottla_metadata::reports::BalancerReport;
use ottla_runtime::{blocking, timeout};
use ottla_wire::base::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::BalancerHandles;
use crate::replica::relocate::request_move;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// A request to one broker.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum BalancerRequest {
    /// Asks for the result of its last round.
    Report,
    /// Asks for the contents and the space of its log directories.
    DescribeDirs,
    /// Starts or cancels a move between them.
    MoveToDir(DirMove),
}

impl BalancerRequest {
    /// The tagged field of DescribeCluster that carries the request and its response.
    pub(crate) const TAG: i32 = 1_071;
}

/// The response to a [`BalancerRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum BalancerResponse {
    Report(BalancerReport),
    Dirs(Vec<DirReport>),
    Accepted,
}

impl BalancerHandles {
    /// Sends a request to a broker, which may be this one.
    pub(super) async fn ask(
        &self,
        broker: BrokerId,
        request: BalancerRequest,
    ) -> Result<BalancerResponse, String> {
        if broker == self.local.broker_id {
            return timeout(REQUEST_TIMEOUT, self.answer(request)).await.ok_or("timed out")?;
        }
        let json = serde_json::to_vec(&request).expect("requests are plain data");
        let request = DescribeClusterRequest::default()
            .with_unknown_tagged_field(BalancerRequest::TAG, json.into());
        let response = self.brokers.call(broker, 0..=2, request, REQUEST_TIMEOUT).await;
        let mut response = response.map_err(|error| error.to_string())?;
        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            return Err(error.to_string());
        }
        let json = response.unknown_tagged_fields.remove(&BalancerRequest::TAG);
        let json = json.ok_or_else(|| format!("the response of broker {broker} is empty"))?;
        let decode = move || serde_json::from_slice(&json).map_err(|error| error.to_string());
        blocking(decode).await.map_err(|error| error.to_string())??
    }

    /// Of those `brokers` that respond, the one with the least room for copies, and that room. It
    /// is the room in the directory of `partition`, if the broker has that, and else in the best.
    pub(crate) async fn least_room(
        &self,
        brokers: Vec<BrokerId>,
        partition: Option<&TopicPartition>,
    ) -> Option<(BrokerId, u64)> {
        let rooms = brokers.into_iter().map(async |broker| {
            let response = self.ask(broker, BalancerRequest::DescribeDirs).await;
            let Ok(BalancerResponse::Dirs(dirs)) = response else { return None };
            let rank = |dir: &DirReport| {
                (partition.is_some_and(|it| dir.hosts(it)), !dir.is_cordoned, dir.room_for_copies())
            };
            dirs.iter().map(rank).max().map(|(.., room)| (broker, room))
        });
        join_all(rooms).await.into_iter().flatten().min_by_key(|(_, room)| *room)
    }

    /// Serves a request.
    pub(crate) async fn answer(
        &self,
        request: BalancerRequest,
    ) -> Result<BalancerResponse, String> {
        match request {
            BalancerRequest::Report => {
                let report = self.status.load().as_ref().map(|it| it.report.clone());
                Ok(BalancerResponse::Report(report.unwrap_or_default()))
            }
            BalancerRequest::DescribeDirs => self.describe_dirs().await.map(BalancerResponse::Dirs),
            BalancerRequest::MoveToDir(wanted) => self.move_to_dir(&wanted),
        }
    }

    fn move_to_dir(&self, wanted: &DirMove) -> Result<BalancerResponse, String> {
        let partition = TopicPartition::new(wanted.topic.as_str(), wanted.partition);
        let relocations = self.local.partitions.relocations();
        if relocations.list().iter().any(|it| it.partition == partition && it.reason.is_none()) {
            return Err("an operator is moving the replica".to_owned());
        }
        match request_move(&self.local, &partition, &wanted.path) {
            Ok(()) => relocations.mark(&partition, wanted.reason),
            // The directory is remembered for a replica that is about to be added.
            Err(ResponseError::ReplicaNotAvailable) => {}
            Err(error) => return Err(error.to_string()),
        }
        Ok(BalancerResponse::Accepted)
    }

    /// Describes the log directories that are online.
    async fn describe_dirs(&self) -> Result<Vec<DirReport>, String> {
        let settings = self.local.dynamic.load_full();
        // A move that ends during the listing is still reported, because its log may be missed.
        let futures = self.local.partitions.relocations().list();
        let listed = self.local.storage.list(&settings.log_dirs).await;
        let disk = Arc::clone(&self.disk);
        let describe = move || {
            let dirs =
                listed.into_iter().zip(&settings.log_dirs).filter_map(|(dir, configured)| {
                    let logs =
                        dir.logs?.into_iter().map(|it| LogReport::new(&it.partition, it.bytes));
                    let futures = futures.iter().filter(|it| it.dir.log_dir().path() == configured);
                    let futures = futures.map(|it| FutureReport {
                        log: LogReport::new(&it.partition, it.bytes),
                        reason: it.reason,
                    });
                    let deleted_bytes = deleted_bytes(&*disk, &dir.path);
                    let space = disk.space(&dir.path);
                    Some(DirReport {
                        path: dir.path.to_string_lossy().into_owned(),
                        is_cordoned: settings.cordoned_log_dirs.contains(configured),
                        total_bytes: space.map_or(0, |it| it.total),
                        free_bytes: space.map_or(0, |it| it.free),
                        min_free_bytes: settings.ottla_disk_min_free_bytes.unsigned_abs(),
                        deleted_bytes,
                        logs: logs.collect(),
                        futures: futures.collect(),
                    })
                });
            dirs.collect()
        };
        blocking(describe).await.map_err(|error| error.to_string())
    }
}

/// The size of the removed replicas in `dir` that wait for `log.segment.delete.delay.ms`.
fn deleted_bytes(disk: &dyn Disk, dir: &Path) -> u64 {
    // The files may be deleted meanwhile.
    let list = |dir: &Path| disk.list(dir).unwrap_or_default().into_iter();
    let removed = list(dir).filter(|it| it.name.ends_with("-delete")).map(|it| dir.join(it.name));
    removed.flat_map(|log| list(&log)).map(|file| file.len).sum()
}
