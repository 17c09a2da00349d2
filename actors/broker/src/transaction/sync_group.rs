//! Commit markers that share one fsync in each partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_runtime::ReplyPort;
use ottla_wire::base::TopicPartition;
use parking_lot::Mutex;

use crate::partition::Partitions;
use crate::partition::messages::SyncReplica;

/// Collects requests for fsyncs, and sends them when it is dropped. So each fsync starts after all
/// the markers that it is reported to.
pub(crate) struct SyncGroup {
    partitions: Arc<Partitions>,
    requests: Mutex<BTreeMap<TopicPartition, Vec<SyncReplica>>>,
}

impl SyncGroup {
    pub(super) fn new(partitions: &Arc<Partitions>) -> Self {
        Self { partitions: Arc::clone(partitions), requests: Mutex::default() }
    }

    pub(super) fn add(&self, partition: TopicPartition, request: SyncReplica) {
        self.requests.lock().entry(partition).or_default().push(request);
    }
}

impl Drop for SyncGroup {
    fn drop(&mut self) {
        for (partition, requests) in std::mem::take(self.requests.get_mut()) {
            let reply = ReplyPort::new(move |synced: Option<()>| {
                for SyncReplica(reply) in requests {
                    reply.send(synced);
                }
            });
            self.partitions.send(&partition, SyncReplica(reply));
        }
    }
}
