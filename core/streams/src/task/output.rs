//! Encodes the results of a task into record batches. The results of one record are staged first,
//! so that a record that fails halfway leaves none.

use std::ops::Range;
use std::sync::Arc;

use ottla_codec::Codec;
use ottla_wire::record::{BatchBuilder, RecordRef};

use super::{Settings, TopicLimits};
use crate::encoding::append;
use crate::fault::{Fault, Flow};

/// The size at which a batch is closed, unless its topic has a lower limit.
const BATCH_BYTES: usize = 256 << 10;

/// The last header of a record in a repartition topic that is behind its partition time.
const PARTITION_TIME: &[u8] = b"ottla.partition.time";
const LATE_STEP: &[u8] = b"ottla.late.step";

type HeaderRef<'a> = (&'a [u8], Option<&'a [u8]>);

/// A header that a result gets after those of its input record.
pub(crate) enum AddedHeader {
    PartitionTime([u8; 8]),
    LateStep(Arc<str>),
}

impl AddedHeader {
    fn parts(&self) -> HeaderRef<'_> {
        match self {
            Self::PartitionTime(time) => (PARTITION_TIME, Some(time)),
            Self::LateStep(step) => (LATE_STEP, Some(step.as_bytes())),
        }
    }
}

fn header_size((key, value): HeaderRef<'_>) -> usize {
    10 + key.len() + value.map_or(0, <[u8]>::len)
}

/// The partition time that a record of a repartition topic carries.
#[inline]
pub(super) fn partition_time(record: &RecordRef<'_>) -> Option<i64> {
    let (_, value) = record.headers().last().filter(|(key, _)| *key == PARTITION_TIME)?;
    Some(i64::from_be_bytes(value?.try_into().ok()?).min(8 * crate::MAX_TIME))
}

/// The batches for one partition.
#[derive(Clone, Default)]
pub(super) struct Batches(pub(super) Vec<BatchBuilder>);

impl Batches {
    /// The batch for a record of `size` bytes.
    #[inline]
    pub(super) fn open(&mut self, size: usize, topic: &TopicLimits) -> &mut BatchBuilder {
        let limit = BATCH_BYTES.min(topic.max_record_bytes);
        if self.0.last().is_none_or(|batch| batch.size_in_bytes() + size > limit) {
            // Sized like its predecessor, a batch is not copied as it grows.
            let expected = self.0.last().map_or(0, BatchBuilder::len).min(limit / size.max(1));
            self.0.push(BatchBuilder::new().expecting(expected + expected / 16));
        }
        self.0.last_mut().expect("a batch was just ensured")
    }
}

struct Staged {
    sink: usize,
    timestamp: i64,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    header: Option<AddedHeader>,
    size: usize,
}

#[derive(Default)]
pub(crate) struct Output {
    staged: Vec<Staged>,
    staged_bytes: Vec<u8>,
    /// By sink and partition.
    pub(super) batches: Vec<Vec<Batches>>,
    pub(super) bytes: usize,
}

impl Output {
    #[inline]
    pub(crate) fn stage(
        &mut self,
        sink: usize,
        key: &impl Codec,
        value: &impl Codec,
        timestamp: i64,
        header: Option<AddedHeader>,
    ) -> Flow {
        let bytes = &mut self.staged_bytes;
        let start = bytes.len();
        let key = append(bytes, key)?.then_some(start..bytes.len());
        let middle = bytes.len();
        let value = append(bytes, value)?.then_some(middle..bytes.len());
        let size = bytes.len() - start + header.as_ref().map_or(0, |it| header_size(it.parts()));
        self.staged.push(Staged { sink, timestamp, key, value, header, size });
        Ok(())
    }

    #[inline]
    pub(super) fn discard_staged(&mut self) {
        self.staged.clear();
        self.staged_bytes.clear();
    }

    /// Moves the staged results into batches, with the headers of the record that caused them.
    /// Results without a key follow the task's partition, which keeps their order.
    pub(super) fn accept(
        &mut self,
        settings: &Settings,
        task_partition: i32,
        cause: Option<&RecordRef<'_>>,
    ) -> Flow {
        if self.staged.is_empty() {
            return Ok(());
        }
        let headers = cause.filter(|record| record.headers().len() > 0).map(|record| {
            let internal = usize::from(partition_time(record).is_some());
            record.headers().take(record.headers().len() - internal)
        });
        let extra: usize = headers.clone().map_or(0, |headers| headers.map(header_size).sum());
        for staged in &self.staged {
            let limit = settings.sinks[staged.sink].max_record_bytes;
            if staged.size + extra > limit {
                return Err(Fault::too_large("a result", staged.size + extra, limit));
            }
        }
        for Staged { sink, timestamp, key, value, header, size } in self.staged.drain(..) {
            let topic = &settings.sinks[sink];
            let key = key.map(|range| &self.staged_bytes[range]);
            let value = value.map(|range| &self.staged_bytes[range]);
            let partition = match key {
                Some(key) => (settings.partitioner)(key, topic.partitions),
                None => task_partition % topic.partitions,
            };
            let batches = grown(grown(&mut self.batches, sink), partition as usize);
            let batch = batches.open(size + extra, topic);
            let delta = batch.len() as i32;
            match (headers.clone(), &header) {
                (None, None) => batch.push(timestamp, key, value, &[]),
                (Some(headers), None) => batch.push_at(delta, timestamp, key, value, headers),
                (None, Some(added)) => {
                    batch.push_at(delta, timestamp, key, value, std::iter::once(added.parts()))
                }
                (Some(headers), Some(added)) => {
                    let inherited = Vec::from_iter(headers);
                    let all = [&inherited[..], &[added.parts()]].concat();
                    batch.push_at(delta, timestamp, key, value, all.iter().copied())
                }
            };
            self.bytes += size + extra + 10;
        }
        self.staged_bytes.clear();
        Ok(())
    }
}

#[inline]
fn grown<T: Default>(list: &mut Vec<T>, index: usize) -> &mut T {
    if list.len() <= index {
        list.resize_with(index + 1, T::default);
    }
    &mut list[index]
}
