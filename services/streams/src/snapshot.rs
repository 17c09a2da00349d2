//! Reads the progress that all tasks of the application have committed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::OffsetSpec;
use ottla_client::{Error, TopicPartition};
use ottla_runtime::now;
use ottla_streams_core::time::{PartitionProgress, Snapshot};

use crate::instance::Instance;
use crate::setup::Setup;

/// Reads the group's offsets, and after them the ends of the `wanted` partitions. The lag of a
/// consumer would not do for those: it is also zero when the consumer has lost its broker.
pub(crate) async fn read(
    Instance { client, plan, .. }: &Instance,
    setup: &Setup,
    wanted: BTreeSet<TopicPartition>,
) -> Result<Snapshot, Error> {
    let wall_ms = now().wall_ms;
    let committed = client.admin().await?.committed_offsets(&plan.application).await?;
    let mut ends = BTreeMap::new();
    if !wanted.is_empty() {
        ends = client.offsets(&Vec::from_iter(wanted), OffsetSpec::Latest).await?;
    }
    let progress = |partition: TopicPartition| {
        let committed = committed.get(&partition);
        PartitionProgress {
            committed: committed.map(|it| it.offset),
            metadata: committed.map(|it| it.metadata.clone()).unwrap_or_default(),
            end: ends.get(&partition).copied(),
        }
    };
    let topics = plan.sources.iter().map(|source| setup.partitions(&source.topic));
    let partitions = topics.map(|partitions| partitions.into_iter().map(progress).collect());
    Ok(Snapshot::new(plan, wall_ms, partitions.collect()))
}
