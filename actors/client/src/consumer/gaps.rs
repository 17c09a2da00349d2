//! Lets supervised consumers and streams fail where records were deleted before they processed
//! them. Internal to Ottla.
//!
//! The fetcher reports a position below the log start. That is a gap only if the group's offset is
//! below it too: another member may have processed the records, or the group may be new.

use ottla_wire::base::TopicPartition;

use super::{Consumer, ConsumerError, commit, topic_tag};
use crate::admin::OffsetSpec;
use crate::{Client, Error};

#[doc(hidden)]
impl Consumer {
    /// Makes a position below the log start an `OffsetOutOfRange` error. Other resets still happen.
    pub fn stop_at_gaps(&self) {
        self.shared.lock().fetcher.stops_at_gaps = true;
    }

    /// Fails with [`Error::RecordsDeleted`] if any partition starts beyond the group's offset.
    pub async fn check_gaps(
        &self,
        client: &Client,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), Error> {
        let group = self.group.clone().ok_or(ConsumerError::NoGroup)?;
        // Read first, so that records that are processed and deleted meanwhile are no gap.
        let starts = client.offsets(&partitions, OffsetSpec::Earliest).await?;
        let id = group.clone();
        let committed = self.run_lookup(async move |cluster| {
            let offsets = commit::committed(&cluster, &id, &partitions).await?;
            topic_tag::rewind_stale(&cluster, offsets).await
        });
        let committed = committed.await?;
        let gaps = starts.into_iter().filter_map(|(partition, start)| {
            let offset = committed.get(&partition)?.offset;
            (offset < start).then_some((partition, offset..start))
        });
        let gaps = Vec::from_iter(gaps);
        if gaps.is_empty() {
            return Ok(());
        }
        Err(Error::RecordsDeleted { group, gaps })
    }
}
