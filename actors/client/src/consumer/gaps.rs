//! Lets supervised consumers and streams fail where records were deleted before they processed
//! them. Internal to Ottla.
//!
//! The fetcher reports a position below the log start, or below the
//! [dropped end](ottla_wire::dropped_jobs). That is a gap only if the group's offset is below it
//! too: another member may have processed the records, or the group may be new.
//!
//! A reader that begins below the dropped end, or is told to go on there, reads the jobs that still
//! wait. That dropped end is its *accepted end*, and only a higher one is a gap. Until the reader
//! has passed it, it is the first word in the metadata of its commits.

use ottla_wire::base::{Offset, TopicPartition};

use super::{Consumer, ConsumerError, OffsetAndMetadata, commit, topic_tag};
use crate::admin::OffsetSpec;
use crate::{Client, Error};

const ACCEPTED: &str = "ottla.accepted=";

/// Splits the metadata of a commit into its accepted end, which is 0 without one, and the rest.
#[must_use]
pub fn split_accepted_end(metadata: &str) -> (Offset, &str) {
    let split = metadata.strip_prefix(ACCEPTED).and_then(|it| it.split_once(' '));
    let parsed = split.and_then(|(end, rest)| Some((Offset(end.parse().ok()?), rest)));
    parsed.unwrap_or((Offset::ZERO, metadata))
}

#[doc(hidden)]
impl OffsetAndMetadata {
    /// Adds an accepted end to the metadata, if the offset is below it.
    pub fn accept_dropped_jobs(&mut self, end: Offset) {
        if self.offset < end && end > Offset::ZERO {
            self.metadata = format!("{ACCEPTED}{end} {}", self.metadata);
        }
    }
}

#[doc(hidden)]
impl Consumer {
    /// The accepted end of an assigned partition.
    pub(crate) fn accepted_end(&self, partition: &TopicPartition) -> Offset {
        self.shared.lock().fetcher.accepted_end(partition)
    }

    /// Raises the accepted end of an assigned partition. Call it before a seek.
    pub fn accept_dropped_jobs(&self, partition: &TopicPartition, end: Offset) {
        self.shared.lock().fetcher.accept_dropped_jobs(partition, end);
    }

    /// Makes a position before deleted records an `OffsetOutOfRange` error. Other resets still
    /// happen.
    pub fn stop_at_gaps(&self) {
        self.shared.lock().fetcher.stops_at_gaps = true;
    }

    /// Fails with [`Error::RecordsDeleted`] if records after the group's offsets were deleted.
    pub async fn check_gaps(
        &self,
        client: &Client,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), Error> {
        let group = self.group.clone().ok_or(ConsumerError::NoGroup)?;
        // Read first, so that records that are processed and deleted meanwhile are no gap.
        let starts = client.offsets(&partitions, OffsetSpec::Earliest).await?;
        let dropped_ends = client.admin().await?.dropped_ends(partitions.clone()).await?;
        let id = group.clone();
        let committed = self.run_lookup(async move |cluster| {
            let offsets = commit::committed(&cluster, &id, &partitions).await?;
            topic_tag::rewind_stale(&cluster, offsets).await
        });
        let committed = committed.await?;
        let gaps = starts.into_iter().filter_map(|(partition, start)| {
            let OffsetAndMetadata { offset, metadata, .. } = committed.get(&partition)?;
            let (accepted_end, _) = split_accepted_end(metadata);
            let dropped_end = dropped_ends.get(&partition).filter(|end| **end > accepted_end);
            let end = dropped_end.map_or(start, |end| start.max(*end));
            (*offset < end).then_some((partition, *offset..end))
        });
        let gaps = Vec::from_iter(gaps);
        if gaps.is_empty() {
            return Ok(());
        }
        Err(Error::RecordsDeleted { group, gaps })
    }
}
