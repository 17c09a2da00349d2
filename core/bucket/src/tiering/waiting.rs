//! Finds the tiered logs whose closed segments do not get into the tiered range.

use std::collections::BTreeMap;

use ottla_log::storage::LocalTier;
use ottla_wire::base::{Offset, TopicPartition};

use crate::SavedLog;

/// What the next segment of a log waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The offset that rises if there is progress.
    pub reached: Offset,
    /// The cause, for operators.
    pub cause: &'static str,
}

impl Wait {
    /// Returns `None` if all closed segments that are due are below `tiered_end`.
    #[must_use]
    pub fn of(tiered_end: Offset, local: &LocalTier, saved: Option<&SavedLog>) -> Option<Self> {
        let (_, closed) = local.segments.split_last()?;
        let covered = tiered_end.max(local.start);
        let end = closed.iter().map(|it| it.end_offset).find(|end| *end > covered)?;
        if local.copy_lag_start.is_some_and(|start| start < end) {
            return None;
        }
        let stages = [
            (local.high_watermark, "its records are not replicated"),
            (saved.map_or(Offset::ZERO, |it| it.end), "its records are not uploaded"),
            (saved.map_or(Offset::ZERO, |it| it.stable), "a transaction is still open"),
            (tiered_end, "the upload is not recorded in the cluster's metadata"),
        ];
        let (reached, cause) = stages.into_iter().find(|(reached, _)| *reached < end)?;
        Some(Self { reached, cause })
    }
}

/// Since when each log has waited without progress, in monotonic milliseconds.
#[derive(Debug, Default)]
pub struct Waiting(BTreeMap<TopicPartition, (Wait, u64)>);

impl Waiting {
    /// Takes the logs that wait now, and describes those that have done so for over `limit_ms`.
    pub fn on_round(
        &mut self,
        now_ms: u64,
        limit_ms: u64,
        waits: Vec<(TopicPartition, Wait)>,
    ) -> Option<String> {
        let earlier = std::mem::take(&mut self.0);
        for (partition, wait) in waits {
            let unchanged = earlier.get(&partition).filter(|(before, _)| *before == wait);
            self.0.insert(partition, unchanged.copied().unwrap_or((wait, now_ms)));
        }
        let mut stalled = self.0.iter().filter(|(_, (_, since_ms))| now_ms - since_ms > limit_ms);
        let (partition, (Wait { cause, .. }, since_ms)) = stalled.next()?;
        let minutes = (now_ms - since_ms) / 60_000;
        let what = format!("tiering of {partition} has not advanced for {minutes} min: {cause}");
        Some(match stalled.count() {
            0 => what,
            others => format!("{what} ({} partitions are stalled)", others + 1),
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::storage::SegmentInfo;

    use super::*;

    #[test]
    fn a_log_is_reported_with_its_cause_until_it_advances() {
        let segment = |base| SegmentInfo {
            base_offset: Offset(base),
            end_offset: Offset(base + 10),
            size: 1,
        };
        let segments = vec![segment(0), segment(10)];
        let local = LocalTier { segments, high_watermark: Offset(20), ..LocalTier::default() };
        let lagging = LocalTier { copy_lag_start: Some(Offset(0)), ..local.clone() };
        assert_eq!(Wait::of(Offset(0), &lagging, None), None);
        let mut waiting = Waiting::default();
        let mut round = |now_ms, stable, tiered_end| {
            let saved = SavedLog { end: Offset(20), stable: Offset(stable), ..SavedLog::default() };
            let wait = Wait::of(Offset(tiered_end), &local, Some(&saved));
            let waits = Vec::from_iter(wait.map(|it| (TopicPartition::new("t", 0), it)));
            waiting.on_round(now_ms, 100, waits)
        };
        assert_eq!(round(0, 3, 0), None);
        assert!(round(200, 3, 0).unwrap().contains("transaction"));
        assert_eq!(round(400, 20, 0), None);
        assert!(round(600, 20, 0).unwrap().contains("metadata"));
        assert_eq!(round(800, 20, 10), None);
        assert_eq!(round(1_000, 20, 10), None);
    }
}
