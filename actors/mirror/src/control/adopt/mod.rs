//! Adopts the local topics that share the history of a mirror's source.
//!
//! | file | job |
//! |---|---|
//! | `plan` | Compares the topics, and begins their adoption |
//! | `finish` | Takes each adoption through its steps, without the source |
//! | `tail` | Counts and saves the records that only this cluster has |
//! | `log` | Reads a partition of either cluster |

mod finish;
mod log;
mod plan;
mod tail;

use std::collections::BTreeSet;

use ottla_metadata::{ApiError, MetadataImage, TopicImage};
use ottla_wire::base::{BrokerId, LeaderEpoch};

use self::log::{OpenLog, Side};
use super::local::Local;
use crate::refusal;

/// How many topics are compared or adopted at a time.
const CONCURRENT_TOPICS: usize = 4;

impl Local {
    fn side(&self) -> Side<'_> {
        Side { admin: &self.admin, name: "this cluster" }
    }

    async fn open_logs(&self, topic: &TopicImage) -> Result<Vec<OpenLog<'_>>, ApiError> {
        self.side().open(&topic.name, &epochs_of(topic)).await
    }
}

fn epochs_of(topic: &TopicImage) -> Vec<LeaderEpoch> {
    topic.partitions.iter().map(|it| it.leader_epoch).collect()
}

/// The brokers with a replica of `topic`, if all run. An absent one would keep the old tail.
fn live_replicas(
    image: &MetadataImage,
    topic: &TopicImage,
) -> Result<BTreeSet<BrokerId>, ApiError> {
    let replicas = topic.partitions.iter().flat_map(|it| &it.replicas);
    let brokers: BTreeSet<_> = replicas.copied().collect();
    match brokers.iter().find(|id| !image.is_alive(**id)) {
        Some(id) => Err(refusal(format!("broker {id} must run, to truncate its replica"))),
        None => Ok(brokers),
    }
}
