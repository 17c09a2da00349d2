//! Hands out the fetched data of one partition as whole batches.

use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::RecordCursor;

use super::{FetchError, Fetcher};

/// Consecutive batches of one partition, without markers and aborted transactions.
#[derive(Debug)]
pub struct FetchedBatches {
    /// The batches; none of them is empty.
    pub batches: Vec<RecordCursor>,
    /// The position after the batches.
    pub position: Offset,
    /// The number of offsets after `position`, once a fetch has told.
    pub lag: Option<i64>,
    /// The offsets before the batches that were deleted before they could be read. Each is
    /// reported once, even after a seek back.
    pub expired: u64,
}

impl Fetcher {
    /// Takes the oldest error of a fetch.
    pub(crate) fn take_error(&mut self) -> Option<FetchError> {
        self.errors.pop_front()
    }

    /// Makes the lag of a partition unknown until the next fetch of it is answered.
    pub(crate) fn forget_lag(&mut self, partition: &TopicPartition) {
        if let Some(state) = self.partitions.get_mut(partition) {
            (state.high_watermark, state.last_stable) = (Offset::NONE, Offset::NONE);
        }
    }

    /// Takes batches until they have `max_bytes` when decompressed. Returns `None` while the
    /// partition has no position.
    pub(crate) fn take_batches(
        &mut self,
        partition: &TopicPartition,
        max_bytes: usize,
    ) -> Result<Option<FetchedBatches>, FetchError> {
        let Some(state) = self.partitions.get_mut(partition) else { return Ok(None) };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes
            && let Some(index) = self.fetched.iter().position(|it| it.partition == *partition)
            && let Some(fetched) = self.fetched.get_mut(index)
        {
            let batch = match fetched.next_batch(&self.config) {
                Ok(batch) => batch,
                // The next call reports the error.
                Err(_) if !batches.is_empty() => break,
                Err(error) => {
                    let (partition, offset) = (partition.clone(), fetched.next);
                    return Err(FetchError::Broken { partition, offset, error });
                }
            };
            state.position.offset = fetched.next;
            if fetched.epoch.0 >= 0 {
                state.position.epoch = fetched.epoch;
            }
            if let Some(batch) = batch {
                bytes += batch.size();
                batches.extend((!batch.is_empty()).then_some(batch));
            } else {
                state.buffered = state.buffered.saturating_sub(fetched.size());
                state.halted &= state.buffered > 0;
                self.drained = true;
                self.fetched.remove(index);
            }
        }
        let expired = state.valid_position().map_or(0, |_| std::mem::take(&mut state.expired));
        let (position, lag) = (self.position(partition), self.lag(partition));
        Ok(position.map(|position| FetchedBatches {
            batches,
            position: position.offset,
            lag,
            expired,
        }))
    }
}
