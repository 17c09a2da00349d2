//! The methods of the consumer handle for stream tasks, which take whole batches from each
//! partition at their own pace. Internal to Ottla.

use std::task::Waker;

use ottla_wire::base::TopicPartition;

use super::{Consumer, ConsumerError, group};
use crate::cluster::Cluster;
use crate::machine::fetcher::FetchedBatches;

#[doc(hidden)]
impl Consumer {
    /// Replaces polling: rebalances proceed at any time, and `waker` is woken after each response.
    pub fn read_in_batches(&self, waker: Waker) {
        self.change(|state| {
            state.active_polls += 1;
            state.batch_reader = Some(waker);
        });
    }

    /// Takes buffered batches of about `max_bytes`. Returns `None` if there is no position.
    pub fn take_batches(
        &self,
        partition: &TopicPartition,
        max_bytes: usize,
    ) -> Result<Option<FetchedBatches>, ConsumerError> {
        let mut taken = Ok(None);
        self.change_if(|state| {
            taken = state.fetcher.take_batches(partition, max_bytes);
            state.fetcher.has_freed_space()
        });
        Ok(taken?)
    }

    /// Resumes a partition. Its lag dates from before the pause, so it is unknown until a fetch.
    pub fn resume_batches(&self, partition: &TopicPartition) {
        self.change(|state| {
            state.fetcher.forget_lag(partition);
            state.fetcher.pause(partition, false);
        });
    }

    /// Returns the error that the next poll would.
    pub fn take_error(&self) -> Result<(), ConsumerError> {
        let mut state = self.shared.lock();
        state.check()?;
        let error = state.errors.pop_front().or_else(|| state.fetcher.take_error().map(Into::into));
        error.map_or(Ok(()), Err)
    }

    /// Closes the consumer, and leaves the group even as a static member.
    pub async fn leave(&self) {
        let member = self.shared.lock().identity.clone();
        self.shut_down().await;
        if let (Some(id), Some(member)) = (&self.group, member)
            && member.instance_id.is_some()
            && !member.member_id.is_empty()
        {
            group::leave(&Cluster::new(self.client.clone()), id, &member, self.is_classic).await;
        }
    }
}
