//! Estimates whether the topics of a new mirror fit on a cluster's disks.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_metadata::mirror::MirrorPlan;
use serde::Serialize;

/// The space that a mirror needs, and the space that there is. `None` means unknown.
#[derive(Debug, Serialize)]
pub struct Capacity {
    /// The present size of the topics, with all their replicas.
    pub needed_bytes: Option<i64>,
    /// What the cluster can take until its fullest broker is full, as replicas are spread evenly.
    pub free_bytes: Option<i64>,
    /// Whether that is enough.
    pub fits: Option<bool>,
}

impl Capacity {
    /// Compares the plan with the free space of the running brokers.
    pub async fn of(admin: &Admin, plan: &MirrorPlan) -> Self {
        let needed_bytes = plan.topics.iter().try_fold(0_i64, |sum, topic| {
            let bytes = i64::try_from(topic.bytes?).ok()?;
            sum.checked_add(bytes.checked_mul(topic.replication_factor.into())?)
        });
        let free_bytes = free_bytes(admin).await;
        let fits = needed_bytes.zip(free_bytes).map(|(needed, free)| needed < free);
        Self { needed_bytes, free_bytes, fits }
    }
}

async fn free_bytes(admin: &Admin) -> Option<i64> {
    let mut by_broker: Vec<i64> = Vec::new();
    for broker in admin.describe_cluster().await.ok()?.brokers {
        let dirs = admin.describe_log_dirs(broker.broker_id.0).await.ok()?;
        // Directories on one file system report the same figures, and count once.
        let disks: BTreeSet<_> =
            dirs.iter().filter_map(|dir| dir.total_bytes.zip(dir.usable_bytes)).collect();
        by_broker.push(disks.into_iter().map(|(_, usable)| usable).reduce(i64::saturating_add)?);
    }
    by_broker.iter().min()?.checked_mul(i64::try_from(by_broker.len()).ok()?)
}
