//! Reads the records that the group has given up on, and archives them once their dead letters are
//! written. A failure keeps them, and holds up no other record.

use bytes::Bytes;
use ottla_coordinator::share_partition::PendingLetter;
use ottla_log::partition::PartitionError;
use ottla_log::storage::LogSlice;
use ottla_runtime::blocking;
use ottla_wire::base::{Offset, Tick};
use ottla_wire::record::{BatchIter, RecordIter, verify_crc};

use super::chunk::{MAX_DECODED_BYTES, SCAN_BYTES};
use super::{Env, Event, Queue, RETRY_MS, Source};
use crate::dead_letters::{DeadLetter, DeadLetterRoute};

/// The most letters, and the bytes of the log, of one attempt.
const MAX_LETTERS: usize = 2_000;
const READ_BYTES: u32 = 256 << 10;

type ReadError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Default)]
pub(super) struct Letters {
    pub(super) written: i64,
    /// Why the last attempt failed.
    pub(super) error: Option<String>,
    is_writing: bool,
    write_at_ms: u64,
}

impl Queue {
    pub(super) fn write_letters(&mut self, env: &Env, now: Tick) {
        if self.letters.is_writing || now.monotonic_ms < self.letters.write_at_ms {
            return;
        }
        let mut pending: Vec<_> = self.machine.pending_letters().take(MAX_LETTERS).collect();
        if pending.is_empty() {
            return;
        }
        let Some(topic) = env.config.dead_letter_topic.clone() else {
            self.letters.error = None;
            return self.machine.on_letters_written(&pending);
        };
        let route = DeadLetterRoute {
            group: env.key.group.to_string(),
            source: env.source.partition.clone(),
            topic,
            copies_record: env.config.dead_letter_copy,
        };
        let (shares, source) = (env.shares.clone(), env.source.clone());
        self.letters.is_writing = true;
        env.spawn(async move {
            let (count, error) = match read(&source, &pending).await {
                Ok(letters) => {
                    let (count, result) = shares.host().write(&route, &letters).await;
                    (count, result.err().map(|error| error.to_string()))
                }
                Err(error) => (0, Some(format!("cannot read the record: {error}"))),
            };
            pending.truncate(count);
            Event::LettersWritten { written: pending, error }
        });
    }

    pub(super) fn on_letters_written(
        &mut self,
        env: &Env,
        now: Tick,
        written: &[PendingLetter],
        error: Option<String>,
    ) {
        self.machine.on_letters_written(written);
        let letters = &mut self.letters;
        if let Some(why) = error.as_ref().filter(|_| error != letters.error) {
            let topic = env.config.dead_letter_topic.as_deref().unwrap_or_default();
            env.warn(format_args!("cannot write dead letters to {topic}, retrying: {why}"));
        }
        if written.is_empty() {
            letters.write_at_ms = now.monotonic_ms + RETRY_MS;
        }
        letters.written += written.len() as i64;
        (letters.is_writing, letters.error) = (false, error);
    }
}

/// The letters for as many of `pending` as one read covers.
async fn read(source: &Source, pending: &[PendingLetter]) -> Result<Vec<DeadLetter>, ReadError> {
    let letters = pending.iter().map(|it| DeadLetter {
        offset: it.offset,
        delivery_count: it.delivery_count,
        reason: if it.is_rejected { "rejected by a consumer" } else { "delivery limit reached" },
        record: None,
    });
    match source.read(pending[0].offset, READ_BYTES).await.map(|it| it.records) {
        Ok(Some(slice)) => {
            let letters = letters.collect();
            blocking(move || attach_records(&slice, letters)).await?
        }
        Ok(None) => Ok(Vec::new()),
        Err(PartitionError::OffsetOutOfRange { log_start, .. }) => {
            Ok(letters.take_while(|it| it.offset < log_start).collect())
        }
        Err(error) => Err(error.into()),
    }
}

fn attach_records(
    slice: &LogSlice,
    mut letters: Vec<DeadLetter>,
) -> Result<Vec<DeadLetter>, ReadError> {
    let bytes = Bytes::from(slice.read_to_vec()?);
    let (mut covered, mut decoded) = (0, 0);
    for batch in BatchIter::new(&bytes) {
        let batch = batch?;
        let end = letters.partition_point(|it| it.offset < batch.header.next_offset());
        if end <= covered {
            continue;
        }
        verify_crc(batch.bytes)?;
        for record in RecordIter::of_batch(&bytes, &batch, MAX_DECODED_BYTES)? {
            let record = record?;
            let headers = record.headers.iter().map(|it| &it.value);
            let fields = [&record.key, &record.value].into_iter().chain(headers);
            decoded += fields.flatten().map(Bytes::len).sum::<usize>();
            let offset: Offset = batch.header.base_offset.plus(record.offset_delta.into());
            if let Ok(at) = letters.binary_search_by_key(&offset, |it| it.offset) {
                letters[at].record = Some(record);
            }
        }
        covered = end;
        if decoded >= SCAN_BYTES {
            break;
        }
    }
    letters.truncate(covered);
    Ok(letters)
}
