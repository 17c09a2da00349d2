//! The definition of consumer lag, shared by the metrics and every command that shows it.
//!
//! A group's lag covers all partitions of the topics that it consumes. Where the lag of a partition
//! cannot be determined, the total is only a lower bound, and is never presented as 0.

use std::fmt;

use ottla_wire::base::Offset;

/// The offsets that determine a group's lag in one partition; `None` where one is not known.
#[derive(Clone, Copy, Debug, Default)]
pub struct LagOffsets {
    /// The group's committed offset.
    pub committed: Option<Offset>,
    /// The log start offset. It matters only if there is no committed offset.
    pub start: Option<Offset>,
    /// The high watermark.
    pub end: Option<Offset>,
}

/// The lag of a group in any number of partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The unconsumed records in the partitions whose lag is known.
    pub records: i64,
    /// The partitions whose high watermark is unknown, because no leader reported it.
    pub unavailable: usize,
    /// The partitions that hold records but have no committed offset. Whether the group will read
    /// those records depends on its members' `auto.offset.reset`.
    pub uncommitted: usize,
}

impl Lag {
    /// The lag of a group that has no committed offset and no assignment.
    pub const UNKNOWN: Self = Self { records: 0, unavailable: 0, uncommitted: 1 };

    /// Returns the lag in one partition.
    #[must_use]
    pub fn of(offsets: LagOffsets) -> Self {
        let none = Self::default();
        let Some(end) = offsets.end else { return Self { unavailable: 1, ..none } };
        // Clients commit -1 to mean that they have no position.
        match offsets.committed.filter(|committed| committed.0 >= 0) {
            Some(committed) => Self { records: end.0.saturating_sub(committed.0).max(0), ..none },
            None if offsets.start.unwrap_or(Offset(0)) >= end => none,
            None => Self { uncommitted: 1, ..none },
        }
    }

    /// The number of partitions that [`records`](Self::records) does not cover.
    #[must_use]
    pub fn unknown_partitions(self) -> usize {
        self.unavailable + self.uncommitted
    }

    /// The number to report: the lag or a positive lower bound of it, otherwise `None`.
    #[must_use]
    pub fn value(self) -> Option<i64> {
        (self.records > 0 || self.unknown_partitions() == 0).then_some(self.records)
    }
}

impl std::ops::AddAssign for Lag {
    fn add_assign(&mut self, more: Self) {
        self.records = self.records.saturating_add(more.records);
        self.unavailable += more.unavailable;
        self.uncommitted += more.uncommitted;
    }
}

impl std::iter::Sum for Lag {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut total = Self::default();
        parts.for_each(|part| total += part);
        total
    }
}

/// Formats the lag as `999`, as `999+` if that is a lower bound, or as `unknown`.
impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.value(), self.unknown_partitions()) {
            (None, _) => f.write_str("unknown"),
            (Some(records), 0) => write!(f, "{records}"),
            (Some(records), _) => write!(f, "{records}+"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(committed: Option<i64>, start: Option<i64>, end: Option<i64>) -> Lag {
        let [committed, start, end] = [committed, start, end].map(|offset| offset.map(Offset));
        Lag::of(LagOffsets { committed, start, end })
    }

    #[test]
    fn the_lag_of_a_partition_is_exact_or_unknown() {
        for (lag, text) in [
            (lag(Some(1), None, Some(1_000)), "999"),
            (lag(Some(7), None, Some(5)), "0"),
            (lag(Some(1), None, None), "unknown"),
            (lag(None, Some(0), Some(5)), "unknown"),
            (lag(Some(-1), None, Some(5)), "unknown"),
            (lag(None, Some(5), Some(5)), "0"),
            (lag(None, None, Some(0)), "0"),
        ] {
            assert_eq!(lag.to_string(), text, "{lag:?}");
        }
    }

    #[test]
    fn an_incomplete_total_is_a_lower_bound_and_never_zero() {
        let (behind, done) = (lag(Some(1), None, Some(1_000)), lag(Some(5), None, Some(5)));
        let offline = lag(Some(1), None, None);
        let total = |parts: &[Lag]| parts.iter().copied().sum::<Lag>();
        assert_eq!(total(&[behind, done]).to_string(), "999");
        assert_eq!(total(&[behind, offline]).to_string(), "999+");
        assert_eq!(total(&[done, offline]).value(), None);
    }
}
