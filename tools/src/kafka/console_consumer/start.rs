//! Start positions that depend on a topic's records: `--tail` and `--since`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_client::{Consumer, ConsumerError};
use ottla_wire::base::{Offset, TopicPartition};

/// How often a search checks whether it has passed offsets that hold no readable record.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// The factor by which a search widens when it has found too few records.
const GROWTH: i64 = 8;

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Where to start in each partition.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Start {
    /// This many records before the end.
    Tail(u32),
    /// At the first record with at least this timestamp.
    Since(i64),
}

impl Start {
    /// Assigns `partitions` to the consumer, at this position.
    pub(super) async fn assign(
        self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> Result<(), ConsumerError> {
        let mut offsets = consumer.end_offsets(partitions).await?;
        match self {
            Self::Since(time) => {
                let wanted = partitions.iter().map(|at| (at.clone(), time)).collect();
                let found = consumer.offsets_for_times(&wanted).await?;
                offsets.extend(found.into_iter().map(|(at, found)| (at, found.offset)));
            }
            Self::Tail(0) => {}
            Self::Tail(count) => offsets = tails(consumer, offsets, count).await?,
        }
        assign_at(consumer, &offsets)
    }
}

fn assign_at(consumer: &Consumer, offsets: &Offsets) -> Result<(), ConsumerError> {
    consumer.assign(&offsets.keys().cloned().collect::<Vec<_>>());
    offsets.iter().try_for_each(|(at, offset)| consumer.seek(at, *offset))
}

/// Finds the first of the last `count` records before each of `ends`. Markers, aborted records and
/// compaction leave offsets without a record, so this reads ever wider ranges.
async fn tails(
    consumer: &Consumer,
    mut ends: Offsets,
    count: u32,
) -> Result<Offsets, ConsumerError> {
    let starts = consumer.beginning_offsets(&ends.keys().cloned().collect::<Vec<_>>()).await?;
    let start = |at: &TopicPartition| starts.get(at).copied().unwrap_or(Offset::ZERO);
    let (mut found, mut width, count) = (Offsets::new(), i64::from(count) + 1, count as usize);
    while !ends.is_empty() {
        let from = ends.iter().map(|(at, end)| (at.clone(), Offset(end.0 - width).max(start(at))));
        let from: Offsets = from.collect();
        assign_at(consumer, &from)?;
        let mut last = BTreeMap::<_, VecDeque<Offset>>::new();
        for (at, end) in &ends {
            while consumer.position(at).await? < *end {
                for record in consumer.poll(POLL_TIMEOUT).await? {
                    let offsets = last.entry(record.topic_partition()).or_default();
                    offsets.push_back(record.offset);
                    offsets.drain(..offsets.len().saturating_sub(count));
                }
            }
        }
        for (at, from) in from {
            let first = last.get(&at).filter(|it| it.len() == count).and_then(VecDeque::front);
            if first.is_some() || from == start(&at) {
                ends.remove(&at);
                found.insert(at, first.copied().unwrap_or(from));
            }
        }
        width = width.saturating_mul(GROWTH);
    }
    Ok(found)
}
