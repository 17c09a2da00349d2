//! Where consumption ends: `--to-end` and `--until`.
//!
//! A partition has ended when the consumer's position reaches its end offset. The offset of the
//! last record cannot tell that, because markers, aborted records and compaction leave gaps.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use ottla_client::{Consumer, ConsumerError, ConsumerRecord};
use ottla_wire::base::{Offset, TopicPartition};

use crate::clients::producing::now_ms;

/// How often the positions are checked while no records arrive.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// When to stop.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    /// A partition ends before its first record with a later timestamp.
    pub(crate) until: i64,
    /// The wall-clock time at which the end offsets are taken. New records are awaited until then.
    pub(crate) follow_until: i64,
}

pub(super) struct Bounds {
    limit: Limit,
    /// The first offset that is not wanted. A partition that is added later has no wanted records.
    ends: BTreeMap<TopicPartition, Offset>,
    pub(super) has_end_offsets: bool,
    is_grouped: bool,
    has_warned_of_order: bool,
}

impl Bounds {
    pub(super) fn new(limit: Limit, partitions: &[TopicPartition], is_grouped: bool) -> Self {
        let ends = partitions.iter().map(|at| (at.clone(), Offset(i64::MAX))).collect();
        Self { limit, ends, has_end_offsets: false, is_grouped, has_warned_of_order: false }
    }

    fn end(&self, partition: &TopicPartition) -> Offset {
        self.ends.get(partition).copied().unwrap_or(Offset::ZERO)
    }

    /// Polls for records within the bounds. Returns `None` once all partitions have ended.
    pub(super) async fn poll(
        &mut self,
        consumer: &Consumer,
        wait: Duration,
    ) -> Result<Option<Vec<ConsumerRecord>>, ConsumerError> {
        if !self.has_end_offsets && now_ms() >= self.limit.follow_until {
            let partitions: Vec<_> = self.ends.keys().cloned().collect();
            for (partition, offset) in consumer.end_offsets(&partitions).await? {
                self.ends.entry(partition).and_modify(|end| *end = offset.min(*end));
            }
            self.has_end_offsets = true;
        }
        if self.is_reached(consumer) {
            return Ok(None);
        }
        let mut records = consumer.poll(wait.min(CHECK_INTERVAL)).await?;
        self.warn_if_out_of_order(&records);
        let mut first_unwanted = BTreeMap::new();
        records.retain(|record| {
            let partition = record.topic_partition();
            let is_wanted =
                record.offset < self.end(&partition) && record.timestamp <= self.limit.until;
            if !is_wanted {
                self.ends.entry(partition.clone()).and_modify(|end| *end = record.offset.min(*end));
                first_unwanted.entry(partition).or_insert(record.offset);
            }
            is_wanted
        });
        // A group must not commit the records beyond the end.
        for (partition, offset) in first_unwanted {
            consumer.seek(&partition, offset)?;
            consumer.pause(&[partition])?;
        }
        Ok(Some(records))
    }

    /// Says once if a fetched record within the time limit lies behind one that ends its partition.
    fn warn_if_out_of_order(&mut self, records: &[ConsumerRecord]) {
        let until = self.limit.until;
        let missed = records.windows(2).find(|pair| {
            pair[0].timestamp > until
                && pair[1].timestamp <= until
                && pair[0].topic_partition() == pair[1].topic_partition()
        });
        if let Some(pair) = missed.filter(|_| !self.has_warned_of_order) {
            self.has_warned_of_order = true;
            eprintln!(
                "WARN the timestamps of {} are out of order, so --until misses records: use \
                 --to-end --filter 'timestamp <= {until}'",
                pair[1].topic_partition()
            );
        }
    }

    pub(super) fn is_reached(&self, consumer: &Consumer) -> bool {
        let assignment = consumer.assignment();
        if self.is_grouped && assignment.is_empty() {
            return self.ends.is_empty();
        }
        assignment.iter().all(|partition| {
            let position = consumer.position(partition).now_or_never();
            matches!(position, Some(Ok(position)) if position >= self.end(partition))
        })
    }
}
