//! Keeps a consumer without a group assigned to all partitions of its topics.

use std::convert::Infallible;
use std::time::Duration;

use ottla_client::{Consumer, ConsumerError, SeekTo};
use ottla_wire::base::TopicPartition;
use tokio::time::sleep;

/// How often to look for new topics and partitions.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Assigns every partition of the topics that `is_wanted` selects, including those added later.
pub(super) async fn assign_all(
    consumer: &Consumer,
    is_wanted: impl Fn(&str) -> bool,
) -> Infallible {
    let mut is_first = true;
    loop {
        // An unreachable cluster is reported elsewhere, and the assignment stays as it is.
        if let Ok(mut partitions) = matching_partitions(consumer, &is_wanted).await {
            let before = consumer.assignment();
            consumer.assign(&partitions);
            if !std::mem::take(&mut is_first) {
                // All records of a partition that was added meanwhile are new, so none is skipped.
                partitions.retain(|partition| !before.contains(partition));
                if let Err(error) = consumer.seek_to(&partitions, SeekTo::Beginning) {
                    eprintln!("WARN {error}");
                }
            }
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

/// The partitions of the topics that `is_wanted` selects.
pub(super) async fn matching_partitions(
    consumer: &Consumer,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<TopicPartition>, ConsumerError> {
    let topics = consumer.list_topics().await?.into_iter().filter(|(name, _)| is_wanted(name));
    let partitions = topics.flat_map(|(name, count)| {
        (0..).take(count).map(move |index| TopicPartition::new(name.clone(), index))
    });
    Ok(partitions.collect())
}
