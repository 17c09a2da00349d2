//! Reads the partitions of a fetch, and waits until there is enough data.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::partition::{FetchRequestPartition, PartitionError, ReadRequest};
use ottla_metadata::MetadataImage;
use ottla_runtime::{monotonic_ms, timeout};
use ottla_wire::base::BrokerId;

use super::super::targets::{self, Target};
use super::{Limits, Request};
use crate::node::Node;
use crate::partition::messages::{Read, Unwatch, Watch};
use crate::partition::{FetchWait, FetchWatcher, FollowerRead};
use crate::storage::replies::ReadReply;

/// The maximum number of times that one fetch waits for data. A fetch waits again if it is woken
/// with less than `min_bytes`. That can happen because an append between reading a partition and
/// registering for its changes wakes the fetch regardless of size.
const ROUNDS: usize = 16;

/// The partitions of one fetch and their read results.
pub(super) struct FetchRead<'a> {
    node: &'a Node,
    requested: &'a [FetchRequestPartition],
    limits: Limits,
    targets: Vec<Result<Target, PartitionError>>,
    pub(super) found: Vec<ReadReply>,
}

impl<'a> FetchRead<'a> {
    /// Reads every partition once.
    pub(super) async fn begin(
        node: &'a Node,
        requested: &'a [FetchRequestPartition],
        targets: Vec<Result<Target, PartitionError>>,
        limits: Limits,
    ) -> Option<Self> {
        let mut reading = Self { node, requested, limits, targets, found: Vec::new() };
        let all: Vec<u32> = (0u32..).zip(requested).map(|(index, _)| index).collect();
        reading.found = reading.read(&all).await?;
        Some(reading)
    }

    /// The partitions, in request order.
    pub(super) fn targets(&self) -> &[Result<Target, PartitionError>] {
        &self.targets
    }

    /// The core of the partitions, if they are all on the same one.
    pub(super) fn core(&self) -> Option<usize> {
        let mut known = self.targets.iter().flatten();
        let core = |target: &Target| self.node.cores.core_of(&target.partition);
        let first = core(known.next()?);
        known.all(|target| core(target) == first).then_some(first)
    }

    /// Waits until `min_bytes` are available, the wait times out or the client has `hung_up`, and
    /// rereads the partitions that changed.
    pub(super) async fn wait(&mut self, hung_up: impl Future<Output = ()>) -> Option<()> {
        let mut hung_up = pin!(hung_up);
        let deadline_ms = monotonic_ms().saturating_add(self.limits.max_wait_ms);
        for _ in 0..ROUNDS {
            let Some(missing) = self.missing() else { break };
            let left_ms = deadline_ms.saturating_sub(monotonic_ms());
            if left_ms == 0 {
                break;
            }
            let waiting = self.wait_once(missing, deadline_ms, left_ms, hung_up.as_mut());
            if waiting.await? == End::HungUp {
                break;
            }
        }
        Some(())
    }

    async fn wait_once(
        &mut self,
        missing: u64,
        deadline_ms: u64,
        left_ms: u64,
        hung_up: impl Future<Output = ()>,
    ) -> Option<End> {
        let (wait, woken) = FetchWait::new(missing);
        for (index, (target, found)) in (0u32..).zip(self.targets.iter().zip(&self.found)) {
            let Ok(outcome) = found else { continue };
            let (seen, wait) = (outcome.limit, Arc::clone(&wait));
            let watcher =
                FetchWatcher { wait, index, deadline_ms, isolation: self.limits.isolation };
            targets::deliver(self.node, target, Watch { seen, watcher });
        }
        // Wait for enough data, a disconnect or the timeout. In each case, the partitions that
        // changed are read again below.
        let end = async {
            tokio::select! {
                biased;
                _ = woken => End::Woken,
                () = hung_up => End::HungUp,
            }
        };
        let end = timeout(Duration::from_millis(left_ms), end).await.unwrap_or(End::TimedOut);
        let waited = wait.close();
        if end != End::TimedOut {
            self.unwatch(&wait, waited.ended_by);
        }
        let fresh = self.read(&waited.ready).await?;
        for (index, reply) in waited.ready.iter().zip(fresh) {
            if let Some(found) = self.found.get_mut(*index as usize) {
                *found = reply;
            }
        }
        Some(end)
    }

    /// Tells the partitions to stop notifying this fetch, except the one that ended the wait. Not
    /// needed after a timeout, when the partitions drop their watchers themselves.
    fn unwatch(&self, wait: &Arc<FetchWait>, ended_by: Option<u32>) {
        for (index, (target, found)) in (0u32..).zip(self.targets.iter().zip(&self.found)) {
            if found.is_ok() && ended_by != Some(index) {
                targets::deliver(self.node, target, Unwatch(Arc::clone(wait)));
            }
        }
    }

    /// The bytes still needed for `min_bytes`, or `None` if the response must not wait.
    fn missing(&self) -> Option<u64> {
        if self.limits.max_wait_ms == 0 || self.requested.is_empty() {
            return None;
        }
        let mut bytes = 0;
        for found in &self.found {
            let outcome = found.as_ref().ok()?;
            if outcome.diverging.is_some() || outcome.more {
                return None;
            }
            bytes += outcome.records.as_ref().map_or(0, |slice| u64::from(slice.length));
        }
        self.limits.min_bytes.checked_sub(bytes).filter(|missing| *missing > 0)
    }

    /// Reads the partitions at these indexes. Returns `None` if the broker is stopping.
    async fn read(&self, indexes: &[u32]) -> Option<Vec<ReadReply>> {
        if indexes.is_empty() {
            return Some(Vec::new());
        }
        let (ports, responses) = targets::gather(indexes.len());
        for (index, reply) in indexes.iter().zip(ports) {
            let index = *index as usize;
            let (Some(requested), Some(target)) =
                (self.requested.get(index), self.targets.get(index))
            else {
                continue;
            };
            let max_bytes = u32::try_from(requested.max_bytes).unwrap_or(0);
            let request = ReadRequest {
                fetch_offset: requested.fetch_offset,
                current_leader_epoch: requested.current_leader_epoch,
                last_fetched_epoch: requested.last_fetched_epoch,
                isolation: self.limits.isolation,
            };
            let max_bytes = max_bytes.min(self.limits.max_bytes);
            match self.limits.replica {
                Some(replica) => {
                    let broker_epoch = self.limits.broker_epoch;
                    let log_start = requested.log_start;
                    let read = FollowerRead {
                        replica,
                        broker_epoch,
                        log_start,
                        request,
                        max_bytes,
                        reply,
                    };
                    targets::deliver(self.node, target, read);
                }
                None => {
                    let allows_follower = self.limits.allows_follower;
                    let read = Read { request, max_bytes, allows_follower, reply };
                    targets::deliver(self.node, target, read);
                }
            }
        }
        responses.await.ok()
    }
}

/// How a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// There is enough data, or a partition's state changed.
    Woken,
    /// The client has closed its sending side and may have disconnected.
    HungUp,
    TimedOut,
}

/// Looks up the partitions that a consumer may read. Its rights are checked at every fetch, also
/// for the partitions that only its session names.
pub(super) fn consumer_targets(
    request: &Request,
    image: &MetadataImage,
    requested: &[FetchRequestPartition],
) -> Vec<Result<Target, PartitionError>> {
    requested.iter().map(|it| request.target_by_ref(image, &it.topic, it.partition)).collect()
}

/// Looks up the partitions that a follower may read: those that it is a replica of.
pub(super) fn follower_targets(
    image: &MetadataImage,
    requested: &[FetchRequestPartition],
    replica: BrokerId,
) -> Vec<Result<Target, PartitionError>> {
    let resolve = |requested: &FetchRequestPartition| {
        let target = targets::by_ref(image, &requested.topic, requested.partition)?;
        let found = image.partition(&target.partition.topic, target.partition.partition);
        let is_replica = found.is_some_and(|partition| partition.replicas.contains(&replica));
        if is_replica { Ok(target) } else { Err(target.missing) }
    };
    requested.iter().map(resolve).collect()
}
