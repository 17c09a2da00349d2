//! Tells whether a topic can get more partitions without harm.

use ottla_client::Admin;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_metadata::is_internal_topic;
use ottla_wire::base::TopicPartition;

use crate::Error;
use crate::lag::offsets;

/// The name of the obstacle that [`check`] finds.
pub const COMPACTED: &str = "compacted";

/// Checks that `topic` may grow to `count` partitions.
///
/// # Errors
/// It is compacted and has records. Its keys would move, and compaction works within a partition.
pub async fn check(admin: &Admin, topic: &str, count: i32, ignored: &[&str]) -> Result<(), Error> {
    if moves_compacted_keys(admin, topic, count).await != Some(true) {
        return Ok(());
    }
    let why = format!(
        "{topic} is compacted and has records. More partitions would move its keys away from their \
         old values, which no update or tombstone then replaces: copy it into a new topic instead"
    );
    Error::obstacle(COMPACTED, why, ignored)
}

async fn moves_compacted_keys(admin: &Admin, topic: &str, count: i32) -> Option<bool> {
    const KEY: &str = "cleanup.policy";
    // The brokers have their own rules for these.
    let names = (!is_internal_topic(topic)).then(|| [topic.to_owned()])?;
    let found = admin.describe_config_keys(ResourceKind::Topic, &names, &[KEY], false).await;
    let policy = found.ok()?.pop()?.ok()?.into_iter().find(|it| it.name == KEY)?.value;
    policy.filter(|it| it.contains("compact"))?;
    let described = admin.describe_topics(&names, i32::MAX).await.ok()?;
    let present = described.iter().flatten().next()?.partitions.len();
    usize::try_from(count).ok().filter(|count| *count > present)?;
    let all = Vec::from_iter((0..).take(present).map(|index| TopicPartition::new(topic, index)));
    let starts = offsets(admin, all.iter(), OffsetSpec::Earliest).await.ok()?;
    let ends = offsets(admin, all.iter(), OffsetSpec::Latest).await.ok()?;
    Some(ends.iter().any(|(at, end)| starts.get(at) != Some(end)))
}
