//! Where consumption ends: `--to-end` and `--until`.
//!
//! A partition has ended when the consumer's position reaches its end offset. The offset of the
//! last record cannot tell that, because markers, aborted records and compaction leave gaps.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use ottla_client::{Consumer, ConsumerError, ConsumerRecord};
use ottla_inspect::records::{EarlyStop, Period};
use ottla_wire::base::{Offset, TopicPartition};

use super::Range;
use crate::clients::producing::now_ms;

/// How often the positions are checked while no records arrive.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Bounds {
    pub(super) period: Period,
    /// The wall-clock time at which the end offsets are taken. New records are awaited until then.
    follow_until: i64,
    /// The first offset that is not wanted. A partition that is added later has no wanted records.
    ends: BTreeMap<TopicPartition, Offset>,
    /// The partitions without a leader, whose ends are looked up once all others are read.
    offline: Vec<TopicPartition>,
    pub(super) has_end_offsets: bool,
    is_grouped: bool,
    has_warned_of_order: bool,
}

impl Bounds {
    /// `None` if the range has no end.
    pub(super) fn of(
        range: Range,
        partitions: &[TopicPartition],
        is_grouped: bool,
    ) -> Option<Self> {
        let Range { mut period, follow_until, offline, .. } = range;
        // A group cannot commit past a record that a later run must print.
        if is_grouped {
            period.early_stop = EarlyStop::Always;
        }
        Some(Self {
            period,
            follow_until: follow_until?,
            ends: partitions.iter().map(|at| (at.clone(), Offset(i64::MAX))).collect(),
            offline,
            has_end_offsets: false,
            is_grouped,
            has_warned_of_order: false,
        })
    }

    fn end(&self, partition: &TopicPartition) -> Offset {
        self.ends.get(partition).copied().unwrap_or(Offset::ZERO)
    }

    /// Polls for records before the ends, which need not all be in the period. Returns `None` once
    /// all partitions have ended.
    pub(super) async fn poll(
        &mut self,
        consumer: &Consumer,
        wait: Duration,
    ) -> Result<Option<Vec<ConsumerRecord>>, ConsumerError> {
        if !self.has_end_offsets && now_ms() >= self.follow_until {
            let online = self.ends.keys().filter(|it| !self.offline.contains(it));
            let online: Vec<_> = online.cloned().collect();
            self.look_up_ends(consumer, &online).await?;
            self.has_end_offsets = true;
        }
        if self.has_end_offsets && !self.offline.is_empty() && self.has_read_online(consumer) {
            let offline = std::mem::take(&mut self.offline);
            self.look_up_ends(consumer, &offline).await.inspect_err(|_| {
                for partition in &offline {
                    eprintln!("ERROR the records of {partition} are missing");
                }
            })?;
        }
        if self.is_reached(consumer) {
            return Ok(None);
        }
        let mut records = consumer.poll(wait.min(CHECK_INTERVAL)).await?;
        let mut first_unwanted = BTreeMap::new();
        records.retain(|record| {
            let partition = record.topic_partition();
            let is_wanted = record.offset < self.end(&partition) && !self.period.ends_at(record);
            if !is_wanted {
                self.ends.entry(partition.clone()).and_modify(|end| *end = record.offset.min(*end));
                let first = first_unwanted.entry(partition).or_insert_with(|| record.clone());
                self.warn_if_left(first, record);
            }
            is_wanted
        });
        // A group must not commit the records beyond the end.
        for (partition, record) in first_unwanted {
            consumer.seek(&partition, record.offset)?;
            consumer.pause(&[partition])?;
        }
        Ok(Some(records))
    }

    async fn look_up_ends(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> Result<(), ConsumerError> {
        for (partition, offset) in consumer.end_offsets(partitions).await? {
            self.ends.entry(partition).and_modify(|end| *end = offset.min(*end));
        }
        Ok(())
    }

    /// Tells a group once if a record of the period lies behind the one at which it stops.
    fn warn_if_left(&mut self, stop: &ConsumerRecord, later: &ConsumerRecord) {
        if self.is_grouped
            && self.period.ends_at(stop)
            && self.period.contains(later)
            && !std::mem::replace(&mut self.has_warned_of_order, true)
        {
            eprintln!(
                "WARN the timestamps of {} are out of order, so the group leaves records from \
                 before --until for its next run: without a group, all are printed",
                later.topic_partition()
            );
        }
    }

    pub(super) fn is_reached(&self, consumer: &Consumer) -> bool {
        self.offline.is_empty() && self.has_read_online(consumer)
    }

    fn has_read_online(&self, consumer: &Consumer) -> bool {
        let assignment = consumer.assignment();
        if self.is_grouped && assignment.is_empty() {
            return self.ends.is_empty();
        }
        assignment.iter().filter(|it| !self.offline.contains(it)).all(|partition| {
            let position = consumer.position(partition).now_or_never();
            matches!(position, Some(Ok(position)) if position >= self.end(partition))
        })
    }
}
