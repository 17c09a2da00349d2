//! Records that an open transaction hides from `read_committed` consumers. Lag does not count
//! them, so the commands that show lag name them separately.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_client::Admin;
use ottla_wire::base::{Offset, TopicPartition};

use super::survey::Survey;
use crate::now_ms;

/// Younger transactions are the normal work of a transactional producer.
const MIN_AGE_MS: i64 = 1_000;
/// The maximum number of transactions that a line names.
const MAX_NAMED: usize = 3;

/// The offsets between the last stable offsets and the high watermarks of some partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldBack {
    /// Their number.
    pub offsets: i64,
    topics: BTreeSet<String>,
    owners: BTreeSet<String>,
}

impl HeldBack {
    /// Finds the transactions between `stable_ends` and `ends`. `None` if there are none, or if
    /// they cannot be described.
    pub async fn find(
        admin: &Admin,
        ends: &BTreeMap<TopicPartition, Offset>,
        stable_ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Option<Self> {
        let survey = Survey::between(admin, ends.clone(), stable_ends).await.ok()?;
        let mut held = Self::default();
        for open in &survey.open {
            let begun = open.start_time_ms().unwrap_or(open.producer.last_timestamp);
            let at = &open.partition;
            if stable_ends.get(at) == Some(&open.first_offset)
                && now_ms().saturating_sub(begun) >= MIN_AGE_MS
            {
                held.offsets += ends.get(at).map_or(0, |end| end.0 - open.first_offset.0);
                held.topics.insert(at.topic.to_string());
                held.owners.insert(match open.standing.description() {
                    Some(known) => known.id.escape_debug().to_string(),
                    None => format!("producer {}", open.producer.producer_id),
                });
            }
        }
        (held.offsets > 0).then_some(held)
    }
}

impl fmt::Display for HeldBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [owners, topics] = [&self.owners, &self.topics].map(|all| {
            let named = all.iter().take(MAX_NAMED).map(String::as_str);
            named.chain((all.len() > MAX_NAMED).then_some("…")).collect::<Vec<_>>().join(", ")
        });
        write!(f, "{} held back by {owners} in an open transaction on {topics}", self.offsets)
    }
}
