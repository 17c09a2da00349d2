//! Finds the offsets of a reset, for the commands and the console.

use std::collections::BTreeMap;

use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ClientError, IsolationLevel};
use ottla_wire::base::{Offset, TopicPartition};

use crate::fetch;

/// Where to move a group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// This offset, or the nearest one that the log has.
    Offset(i64),
    /// The first record at or after this time in milliseconds, or else the high watermark.
    Timestamp(i64),
}

impl Target {
    /// The target that is `by` offsets away from the committed one.
    pub fn shifted(committed: Offset, by: i64) -> Self {
        Self::Offset(committed.0.saturating_add(by))
    }
}

/// Why a planned offset is not the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adjustment {
    /// This offset is before the log start offset.
    BeforeStart(i64),
    /// This offset is beyond the high watermark.
    BeyondEnd(i64),
    /// No record is as recent as the timestamp.
    NoLaterRecord,
}

/// The new offset of one partition.
#[derive(Debug)]
pub struct Planned {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset, which is within the log.
    pub offset: i64,
    /// Set if the target was outside the log.
    pub adjustment: Option<Adjustment>,
}

/// An offset could not be looked up.
#[derive(Debug)]
pub struct LookupError {
    /// The partition, unless the whole request failed.
    pub partition: Option<TopicPartition>,
    /// The cause.
    pub error: ClientError,
}

impl From<LookupError> for crate::Error {
    fn from(failed: LookupError) -> Self {
        match failed.partition {
            Some(at) => Self::reworded(&failed.error, format!("{at}: {}", failed.error)),
            None => failed.error.into(),
        }
    }
}

/// Finds the offsets of `targets`, in their order. Changes nothing.
pub async fn plan(
    admin: &Admin,
    targets: Vec<(TopicPartition, Target)>,
) -> Result<Vec<Planned>, LookupError> {
    // The ends come first, so that a record which arrives after the search by time is not skipped.
    let ends = look_up(admin, targets.iter().map(|(at, _)| (at, OffsetSpec::Latest))).await?;
    let firsts = targets.iter().filter_map(|(at, target)| match *target {
        Target::Latest => None,
        Target::Earliest | Target::Offset(_) => Some((at, OffsetSpec::Earliest)),
        // Negative timestamps have other meanings in ListOffsets.
        Target::Timestamp(ms) => Some((at, OffsetSpec::At(ms.max(0)))),
    });
    let firsts = look_up(admin, firsts).await?;
    let planned = targets.into_iter().map(|(partition, target)| {
        let first = firsts.get(&partition).copied();
        match ends.get(&partition).and_then(|end| resolve(target, first, *end)) {
            Some((offset, adjustment)) => Ok(Planned { partition, offset, adjustment }),
            None => Err(LookupError { partition: Some(partition), error: crate::groups::MISSING }),
        }
    });
    planned.collect()
}

/// `first` is the result of the search for a timestamp, and otherwise the log start offset.
fn resolve(target: Target, first: Option<i64>, end: i64) -> Option<(i64, Option<Adjustment>)> {
    Some(match target {
        Target::Latest => (end, None),
        Target::Timestamp(_) if first.is_none() => (end, Some(Adjustment::NoLaterRecord)),
        Target::Earliest | Target::Timestamp(_) => (first?, None),
        Target::Offset(offset) if offset < first? => {
            (first?, Some(Adjustment::BeforeStart(offset)))
        }
        Target::Offset(offset) if offset > end => (end, Some(Adjustment::BeyondEnd(offset))),
        Target::Offset(offset) => (offset, None),
    })
}

/// Moves each answer of a search for `timestamp` on to the first record at or after that time, or
/// else to its partition's end. ListOffsets also stops at a transaction marker, which has the
/// broker's time, however old the records around it are.
pub(crate) async fn pass_markers(
    admin: &Admin,
    found: BTreeMap<TopicPartition, i64>,
    ends: &BTreeMap<TopicPartition, i64>,
    timestamp: i64,
) -> Result<BTreeMap<TopicPartition, i64>, crate::Error> {
    let searches = found.into_iter().map(|(at, offset)| async move {
        let rest = offset..ends.get(&at).copied().unwrap_or(offset);
        let (ranges, isolation) = (std::slice::from_ref(&rest), IsolationLevel::ReadUncommitted);
        let first = fetch::first_record(admin, &at, ranges, timestamp, isolation).await?;
        Ok::<_, crate::Error>((at, first.unwrap_or(rest.end)))
    });
    Ok(fetch::search_all(Vec::from_iter(searches)).await?.into_iter().collect())
}

/// Looks up offsets, omitting partitions that have none. Fails if any leader does not respond.
pub async fn look_up(
    admin: &Admin,
    wanted: impl Iterator<Item = (&TopicPartition, OffsetSpec)>,
) -> Result<BTreeMap<TopicPartition, i64>, LookupError> {
    let wanted = wanted.map(|(at, which)| (at.clone(), which)).collect();
    let all =
        admin.offsets(&wanted).await.map_err(|error| LookupError { partition: None, error })?;
    let mut offsets = BTreeMap::new();
    for (at, found) in all {
        let found = found.map_err(|error| LookupError { partition: Some(at.clone()), error })?;
        offsets.extend(found.map(|it| (at, it.offset.0)));
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_stay_within_the_log() {
        let at = |offset| resolve(Target::Offset(offset), Some(5), 9).unwrap();
        assert_eq!([5, 7, 9].map(at), [(5, None), (7, None), (9, None)]);
        assert_eq!(at(10), (9, Some(Adjustment::BeyondEnd(10))));
        assert_eq!(at(-3), (5, Some(Adjustment::BeforeStart(-3))));
        assert_eq!(resolve(Target::Offset(-3), None, 9), None);
        let late = resolve(Target::Timestamp(1), None, 9);
        assert_eq!(late, Some((9, Some(Adjustment::NoLaterRecord))));
    }
}
