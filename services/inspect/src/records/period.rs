//! Which records lie in a period, and how much of a partition must be read to find them all.
//!
//! Producers choose timestamps, so these come in any order. The time index finds the first record
//! that is not too old, and after it the header of a batch tells whether all its records are. But
//! nothing tells that all further records are too new, so a reader goes on to the end offset.

use ottla_client::{Admin, ConsumerRecord, TimestampType};

use super::retention::TargetSettings;

/// The timestamps from `since` to before `until`, so that adjacent periods share no record. The
/// default has all records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// The earliest timestamp.
    pub since: Option<i64>,
    /// The first timestamp after the period.
    pub until: Option<i64>,
    /// When a partition may end before its end offset.
    pub early_stop: EarlyStop,
}

/// Which record after a period ends its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EarlyStop {
    /// None.
    #[default]
    Never,
    /// The first that has the broker's time. Older ones may have the producer's.
    AtAppendTime,
    /// The first: the user has asked for that, or the reader commits its position.
    Always,
}

impl Period {
    /// A period that misses no record, unless it `stops_early`.
    #[must_use]
    pub fn new(since: Option<i64>, until: Option<i64>, stops_early: bool) -> Self {
        let early_stop = if stops_early { EarlyStop::Always } else { EarlyStop::Never };
        Self { since, until, early_stop }
    }

    /// The same period for one topic, which ends early if that is known to have `LogAppendTime`.
    pub async fn in_topic(mut self, admin: &Admin, topic: &str) -> Self {
        if self.until.is_some() && self.early_stop == EarlyStop::Never {
            let settings = TargetSettings::find(admin, topic).await;
            if settings.get("message.timestamp.type") == Some("LogAppendTime") {
                self.early_stop = EarlyStop::AtAppendTime;
            }
        }
        self
    }

    /// Whether the record's timestamp lies in the period.
    #[must_use]
    pub fn contains(&self, record: &ConsumerRecord) -> bool {
        self.since.is_none_or(|since| record.timestamp >= since) && !self.precedes(record)
    }

    /// Whether a reader stops before this record.
    #[must_use]
    pub fn ends_at(&self, record: &ConsumerRecord) -> bool {
        self.precedes(record)
            && match self.early_stop {
                EarlyStop::Never => false,
                EarlyStop::AtAppendTime => record.timestamp_type == TimestampType::LogAppendTime,
                EarlyStop::Always => true,
            }
    }

    fn precedes(&self, record: &ConsumerRecord) -> bool {
        self.until.is_some_and(|until| record.timestamp >= until)
    }
}
