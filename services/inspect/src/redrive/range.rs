//! Which offsets of the dead-letter topic a redrive covers.

use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, IsolationLevel};
use ottla_wire::base::{Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Error;
use crate::queues::redrive_group;
use crate::resets::look_up;
use crate::views::Int64;

/// Offsets in one partition of a dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LetterRange {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) start: Int64,
    /// The first offset that is not included.
    pub(super) end: Int64,
}

impl LetterRange {
    fn new(at: &TopicPartition, start: Offset, end: Offset) -> Self {
        let (topic, partition) = (at.topic.to_string(), at.partition);
        Self { topic, partition, start: Int64(start.0), end: Int64(end.0) }
    }
}

/// What no redrive of `group` has passed. Fixed ends keep a record that fails again from going
/// round for ever.
pub(super) async fn waiting(
    admin: &Admin,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Vec<LetterRange>, Error> {
    let positions = admin.group_offsets(&redrive_group(group)).await?;
    let starts = look_up(admin, partitions.iter().map(|at| (at, OffsetSpec::Earliest))).await?;
    let wanted = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    let ends = admin.offsets_with(&wanted, IsolationLevel::ReadCommitted).await?;
    let ranges = ends.into_iter().map(|(at, end)| {
        let start = Offset(starts.get(&at).copied().unwrap_or(0));
        let start = positions.get(&at).map_or(start, |position| start.max(*position));
        Ok(LetterRange::new(&at, start, end?.map_or(Offset::ZERO, |it| it.offset)))
    });
    ranges.collect()
}

/// Narrows `waiting` to the letters of a preview. Fails unless all of those still come next.
pub(super) fn as_previewed(
    mut waiting: Vec<LetterRange>,
    previewed: &[LetterRange],
) -> Result<Vec<LetterRange>, Error> {
    for LetterRange { topic, partition, start, end } in previewed {
        let is_same = |it: &LetterRange| it.topic == *topic && it.partition == *partition;
        // Each is taken only once, so that a repeated range does not repeat its letters.
        let found = waiting.iter().position(is_same).map(|index| waiting.swap_remove(index));
        if !found.is_some_and(|it| it.start == *start && it.end.0 >= end.0) {
            let change = format!("dead letters in {topic}-{partition} were redriven or deleted");
            return Err(Error::outdated(change));
        }
    }
    Ok(previewed.to_vec())
}

/// Adds the offsets that a redrive has just passed.
pub(super) fn extend(ranges: &mut Vec<LetterRange>, at: &TopicPartition, from: Offset, to: Offset) {
    match ranges.last_mut().filter(|it| it.partition == at.partition) {
        Some(last) => last.end = Int64(to.0),
        None if to > from => ranges.push(LetterRange::new(at, from, to)),
        None => {}
    }
}
