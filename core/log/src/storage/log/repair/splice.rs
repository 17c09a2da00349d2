//! Decides whether ranges of differently compacted replicas make a valid log; see [`Expired`].

use std::ops::Range;

use ottla_wire::base::Offset;

use crate::storage::Expired;

/// What is known about a log that is put together from front to back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Splice {
    /// It has no record yet.
    #[default]
    Empty,
    /// All its records come from replicas that have removed this set.
    Uniform(Expired),
    /// Its records come from replicas that have removed different sets.
    Mixed,
    /// It may have a record whose tombstone or marker it lacks.
    Misfit,
}

impl Splice {
    /// Continues with the `records` that a replica has in `offsets` after removing `expired`.
    pub(super) fn extend(&mut self, offsets: Range<Offset>, records: i64, expired: Expired) {
        let may_lack = records < offsets.end.0 - offsets.start.0 && offsets.start < expired.end;
        *self = match *self {
            Self::Empty if records > 0 => Self::Uniform(expired),
            Self::Empty | Self::Misfit => return,
            Self::Uniform(same) if same == expired => return,
            _ if may_lack => Self::Misfit,
            _ if records > 0 => Self::Mixed,
            _ => return,
        };
    }
}
