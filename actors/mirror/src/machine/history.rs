//! Finds where a local log and its source have diverged, from a few batch headers.
//!
//! The leader epochs give the offset, as they do for a follower (KIP-101). Two clusters can use the
//! same epoch for different records, so the last batch below that offset is compared too.

use ottla_log::mirror::is_same_history;
use ottla_metadata::ApiError;
use ottla_metadata::mirror::{AbortedTransaction, Fork};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::BatchHeader;

/// The most epochs, transactions or batches that one search steps through.
const MAX_STEPS: usize = 32;

/// The offsets and the current leader epoch of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bounds {
    pub(crate) start: Offset,
    pub(crate) stable: Offset,
    pub(crate) end: Offset,
    pub(crate) epoch: LeaderEpoch,
}

/// A partition in either cluster.
pub(crate) trait Log {
    fn bounds(&self) -> Bounds;

    /// The first batch that ends after `offset`.
    async fn batch_from(&self, offset: Offset) -> Result<Option<BatchHeader>, ApiError>;

    /// The aborted transactions that begin below `offset`, and end at or after it.
    async fn aborted_across(&self, offset: Offset) -> Result<Vec<AbortedTransaction>, ApiError>;

    /// The largest epoch up to `epoch`, and its end offset; `None` if the broker cannot tell.
    async fn epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ApiError>;
}

/// What both logs have at an offset. For a topic, the greatest value of its partitions counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    /// The local log has no records.
    Empty,
    /// One of them has no batch there.
    #[default]
    Unknown,
    Same,
    Different,
}

/// A local log compared with its source.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) fork: Fork,
    pub(crate) evidence: Evidence,
    /// The time of the last common batch, in milliseconds since the Unix epoch.
    pub(crate) common_ms: Option<i64>,
    /// Why the log cannot be truncated and continued.
    pub(crate) replace_because: Option<&'static str>,
}

/// Compares both logs. `tombstones_from_ms` is the time from which a compacted source still has all
/// tombstones. Unless the topic ids show that the logs `are_related`, their starts count too.
pub(crate) async fn compare<L: Log>(
    local: &L,
    source: &L,
    are_related: bool,
    tombstones_from_ms: Option<i64>,
) -> Result<History, ApiError> {
    let ours = local.bounds();
    let theirs = source.bounds();
    let low = ours.start.max(theirs.start);
    let last = local.batch_from(ours.end.plus(-1)).await?;
    let last_epoch = last.map_or(ours.epoch, |it| it.partition_leader_epoch);
    let by_epoch = end_of_common_epoch(local, source, last_epoch).await?;
    let mut end = by_epoch.unwrap_or(ours.end).min(ours.end).min(theirs.end);
    let mut history = History::default();
    let mut shares_epoch = false;
    if low < end {
        history.evidence = evidence_at(local, source, end.plus(-1)).await?;
        shares_epoch = history.evidence == Evidence::Different
            || history.evidence == Evidence::Unknown && by_epoch.is_none();
        if shares_epoch {
            end = bisect(local, source, low, end.plus(-1)).await?;
        }
        if !are_related
            && let Some(first) = source.batch_from(low).await?.filter(|it| it.last_offset() < end)
        {
            let at_start = evidence_at(local, source, first.last_offset()).await?;
            history.evidence = history.evidence.max(at_start);
        }
    } else if ours.start == ours.end && [Offset::ZERO, theirs.start].contains(&ours.end) {
        history.evidence = Evidence::Empty;
    }
    if end <= low {
        end = ours.start;
        history.fork.restart_at = Some(theirs.start).filter(|start| *start > ours.start);
        if theirs.start < ours.start {
            history.replace_because = Some("this cluster has deleted all records that both had");
        }
    }
    history.fork.common_end = end;
    history.fork.settled_end = end;
    history.common_ms = local.batch_from(end.plus(-1)).await?.map(|it| it.max_timestamp);
    if let Some(first) = local.batch_from(end).await? {
        shares_epoch |= by_epoch.is_none()
            || (first.partition_leader_epoch..=last_epoch).contains(&theirs.epoch);
    }
    // The bucket tells a truncated tail from its successor only by the leader epochs.
    if shares_epoch {
        history.replace_because = Some("both clusters have written it in the same leader epoch");
    }
    if low < end && (end < ours.end || ours.stable < ours.end) {
        history.fork.aborted = source.aborted_across(end).await?;
        history.fork.settled_end = settled_end(local, source, end).await?.max(low);
    }
    if low < end && history.common_ms < tombstones_from_ms && has_gap_after(source, end).await? {
        history.replace_because = Some("the source may have removed tombstones that it lacks");
    }
    Ok(history)
}

/// Where the largest epoch up to `epoch` that both logs have ends in the shorter one (KIP-279).
async fn end_of_common_epoch<L: Log>(
    local: &L,
    source: &L,
    mut epoch: LeaderEpoch,
) -> Result<Option<Offset>, ApiError> {
    epoch = epoch.min(source.bounds().epoch);
    for _ in 0..MAX_STEPS {
        let Some((their_epoch, their_end)) = source.epoch_end(epoch).await? else { break };
        let Some((our_epoch, our_end)) = local.epoch_end(their_epoch).await? else { break };
        if our_epoch == their_epoch {
            return Ok(Some(our_end.min(their_end)));
        }
        epoch = our_epoch;
    }
    Ok(None)
}

async fn evidence_at<L: Log>(local: &L, source: &L, offset: Offset) -> Result<Evidence, ApiError> {
    let both = local.batch_from(offset).await?.zip(source.batch_from(offset).await?);
    let Some((ours, theirs)) = both else { return Ok(Evidence::Unknown) };
    Ok(if ours.last_offset() == theirs.last_offset() && is_same_history(&ours, &theirs, false) {
        Evidence::Same
    } else if ours.base_offset.max(theirs.base_offset) <= offset {
        Evidence::Different
    } else {
        Evidence::Unknown
    })
}

/// The end of the batches that are known to be the same. A gap can only make it too low.
async fn bisect<L: Log>(
    local: &L,
    source: &L,
    mut low: Offset,
    mut high: Offset,
) -> Result<Offset, ApiError> {
    while low < high {
        let middle = low.plus((high.0 - low.0) / 2);
        match evidence_at(local, source, middle).await? {
            Evidence::Same => low = middle.plus(1),
            _ => high = middle,
        }
    }
    Ok(low)
}

/// The last offset up to `end` that no aborted or open transaction spans in either log.
async fn settled_end<L: Log>(local: &L, source: &L, end: Offset) -> Result<Offset, ApiError> {
    let mut settled = end.min(local.bounds().stable).min(source.bounds().stable);
    for _ in 0..MAX_STEPS {
        let both = [local.aborted_across(settled).await?, source.aborted_across(settled).await?];
        match both.iter().flatten().map(|it| it.first_offset).min() {
            Some(first) => settled = Offset(first),
            None => return Ok(settled),
        }
    }
    Ok(Offset::ZERO)
}

/// Whether compaction has changed the first batches from `offset` on. The fetcher checks the rest.
async fn has_gap_after<L: Log>(log: &L, mut offset: Offset) -> Result<bool, ApiError> {
    for _ in 0..MAX_STEPS {
        let Some(batch) = log.batch_from(offset).await? else {
            return Ok(offset < log.bounds().end);
        };
        if batch.base_offset > offset || batch.records_count <= batch.last_offset_delta {
            return Ok(true);
        }
        offset = batch.next_offset();
    }
    Ok(false)
}

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
