//! Finds the records whose redrive or resend would overwrite a newer value in a compacted topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_client::{Admin, ClientError, ErrorCode, IsolationLevel};
use ottla_wire::base::{Offset, TopicPartition};

use super::CHUNK_BYTES;
use crate::{Error, Reader};

/// The bound on the memory for keys. Beyond it, a partition is read again for further letters.
const MAX_KEY_BYTES: usize = 16 << 20;
/// What a key costs besides its own bytes.
const KEY_OVERHEAD: usize = 64;

/// Whether a topic is compacted; `None` if the caller may not know.
pub async fn is_compacted(admin: &Admin, topic: &str) -> Result<Option<bool>, Error> {
    let mut all = admin.describe_configs(ResourceKind::Topic, &[topic.to_owned()], false).await?;
    let entries = match all.pop().ok_or(ClientError::NotKnown)? {
        Err(refusal) if refusal.error == ErrorCode::TopicAuthorizationFailed => return Ok(None),
        entries => entries?,
    };
    let policy = entries.into_iter().find(|it| it.name == "cleanup.policy");
    Ok(policy.and_then(|it| it.value).map(|it| it.contains("compact")))
}

/// The result of reading a partition from an offset to its end.
struct Scan {
    from: Offset,
    log_start: Offset,
    end: Offset,
    /// The last offset of the keys that were met first.
    latest: BTreeMap<Bytes, Offset>,
    /// Whether `latest` has all keys.
    is_complete: bool,
}

/// The latest records of keys. Letters come roughly in order, so one scan serves many.
#[derive(Default)]
pub struct LatestRecords {
    scans: BTreeMap<TopicPartition, Scan>,
    bytes: usize,
}

impl LatestRecords {
    /// Whether `key` was written or deleted after its record at `offset`. If the topic has another
    /// id by now, any other record of the key counts.
    pub async fn is_superseded(
        &mut self,
        reader: &Reader,
        partition: &TopicPartition,
        offset: Offset,
        key: &Bytes,
        is_same_topic: bool,
    ) -> Result<bool, Error> {
        let from = if is_same_topic { offset } else { Offset::ZERO };
        let covers = |it: &Scan| it.from <= from && (it.is_complete || it.latest.contains_key(key));
        if !self.scans.get(partition).is_some_and(covers) {
            let scan = self.scan(reader, partition, from, key).await?;
            self.scans.insert(partition.clone(), scan);
        }
        let scan = &self.scans[partition];
        Ok(match scan.latest.get(key) {
            Some(latest) => *latest >= from && *latest != offset,
            // Compaction has removed the record, and then the tombstone that replaced it.
            None => is_same_topic && (scan.log_start..scan.end).contains(&offset),
        })
    }

    async fn scan(
        &mut self,
        reader: &Reader,
        partition: &TopicPartition,
        from: Offset,
        wanted: &Bytes,
    ) -> Result<Scan, Error> {
        const ISOLATION: IsolationLevel = IsolationLevel::ReadCommitted;
        if self.bytes >= MAX_KEY_BYTES {
            *self = Self::default();
        }
        let admin = &reader.admin;
        let bound = async |spec| {
            let found = admin.offsets_with(&[(partition.clone(), spec)].into(), ISOLATION).await?;
            let found = found.into_values().next().transpose()?.flatten();
            found.map(|it| it.offset).ok_or(ClientError::NotKnown)
        };
        let log_start = bound(OffsetSpec::Earliest).await?;
        let end = bound(OffsetSpec::Latest).await?;
        let mut scan = Scan { from, log_start, end, latest: BTreeMap::new(), is_complete: true };
        let mut next = from.max(log_start);
        while next < end {
            let read = reader.read(partition, next, CHUNK_BYTES, ISOLATION).await?;
            let read = read.ok_or_else(|| {
                Error::Unavailable(format!("offset {next} of {partition} was deleted meanwhile"))
            })?;
            for record in read.records {
                let Some(key) = record.key else { continue };
                if let Some(latest) = scan.latest.get_mut(&key) {
                    *latest = record.offset;
                } else if self.bytes < MAX_KEY_BYTES || key == *wanted {
                    self.bytes += key.len() + KEY_OVERHEAD;
                    // A copy does not keep the whole response in memory.
                    scan.latest.insert(Bytes::copy_from_slice(&key), record.offset);
                } else {
                    scan.is_complete = false;
                }
            }
            next = read.next;
        }
        Ok(scan)
    }
}
