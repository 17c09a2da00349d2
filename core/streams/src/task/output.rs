//! Encodes the results of a task into record batches. The results of one record are staged first,
//! so that a record that fails halfway leaves none.

use std::ops::Range;

use ottla_codec::Codec;
use ottla_wire::record::{BatchBuilder, RecordRef};

use super::{Settings, TopicLimits};
use crate::encoding::append;
use crate::fault::{Fault, Flow};

/// The size at which a batch is closed, unless its topic has a lower limit.
const BATCH_BYTES: usize = 256 << 10;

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
    ) -> Flow {
        let bytes = &mut self.staged_bytes;
        let start = bytes.len();
        let key = append(bytes, key)?.then_some(start..bytes.len());
        let middle = bytes.len();
        let value = append(bytes, value)?.then_some(middle..bytes.len());
        self.staged.push(Staged { sink, timestamp, key, value, size: bytes.len() - start });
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
        let headers = cause.map(RecordRef::headers).filter(|headers| headers.len() > 0);
        let size =
            |(key, value): (&[u8], Option<&[u8]>)| 10 + key.len() + value.map_or(0, <[u8]>::len);
        let extra: usize = headers.clone().map_or(0, |headers| headers.map(size).sum());
        for staged in &self.staged {
            let limit = settings.sinks[staged.sink].max_record_bytes;
            if staged.size + extra > limit {
                return Err(Fault::too_large("a result", staged.size + extra, limit));
            }
        }
        for Staged { sink, timestamp, key, value, size } in self.staged.drain(..) {
            let topic = &settings.sinks[sink];
            let key = key.map(|range| &self.staged_bytes[range]);
            let value = value.map(|range| &self.staged_bytes[range]);
            let partition = match key {
                Some(key) => (settings.partitioner)(key, topic.partitions),
                None => task_partition % topic.partitions,
            };
            let batches = grown(grown(&mut self.batches, sink), partition as usize);
            let batch = batches.open(size + extra, topic);
            match headers.clone() {
                Some(headers) => batch.push_at(batch.len() as i32, timestamp, key, value, headers),
                None => batch.push(timestamp, key, value, &[]),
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
