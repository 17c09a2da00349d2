//! The offsets of a log that somebody still waits for.

use std::ops::Range;

use ottla_wire::base::Offset;

/// The offsets of a log that at least one of its queues has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// Ascending, with gaps between them. The last one is open, since it includes future records.
    ranges: Vec<Range<i64>>,
}

impl Unfinished {
    /// All offsets from `start` on.
    #[must_use]
    pub fn starting_at(start: Offset) -> Self {
        Self::except(start, [])
    }

    /// The offsets from `start` on, without the ascending ranges of `finished`.
    #[must_use]
    pub fn except(start: Offset, finished: impl IntoIterator<Item = Range<i64>>) -> Self {
        let (mut ranges, mut next) = (Vec::new(), start.0);
        for range in finished {
            if next < range.start {
                ranges.push(next..range.start);
            }
            next = next.max(range.end);
        }
        ranges.push(next..i64::MAX);
        Self { ranges }
    }

    /// The offsets that are in either set.
    #[must_use]
    pub fn union(mut self, other: Self) -> Self {
        self.ranges.extend(other.ranges);
        self.ranges.sort_by_key(|range| range.start);
        self.ranges.dedup_by(|next, joined| {
            let touches = next.start <= joined.end;
            if touches {
                joined.end = joined.end.max(next.end);
            }
            touches
        });
        self
    }

    /// The lowest offset.
    #[must_use]
    pub fn first(&self) -> Offset {
        Offset(self.ranges[0].start)
    }

    /// The unfinished share of `bytes`, the size of the records at `offsets`, by their number.
    #[must_use]
    pub fn share_of(&self, offsets: Range<Offset>, bytes: u64) -> u64 {
        share(bytes, self.count(offsets.clone()), offsets.end.0 - offsets.start.0)
    }

    /// How many of `offsets` are unfinished.
    pub(super) fn count(&self, offsets: Range<Offset>) -> i64 {
        let (start, end) = (offsets.start.0, offsets.end.0);
        let first = self.ranges.partition_point(|range| range.end <= start);
        let overlapping = self.ranges[first..].iter().take_while(|range| range.start < end);
        overlapping.map(|range| range.end.min(end) - range.start.max(start)).sum()
    }
}

/// `bytes` times `part / whole`, but at most `bytes`.
pub(super) fn share(bytes: u64, part: i64, whole: i64) -> u64 {
    if part >= whole { bytes } else { (bytes as f64 * part as f64 / whole as f64) as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_finished_only_when_every_queue_has_finished_it() {
        let mail = Unfinished::except(Offset(2), [3..6, 7..20]);
        let audit = Unfinished::except(Offset(4), [4..5, 6..9]);
        let both = mail.union(audit);
        assert_eq!(both.ranges, [2..3, 5..7, 9..i64::MAX]);
        assert_eq!(both.first(), Offset(2));
        assert_eq!(both.count(Offset(0)..Offset(10)), 4);
        assert_eq!(both.count(Offset(7)..Offset(9)), 0);
    }
}
