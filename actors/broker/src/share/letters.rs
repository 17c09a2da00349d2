//! Reads the records that the group has given up on, and archives them once their dead letters are
//! written. A failure keeps them, and holds up no other record.

use bytes::Bytes;
use ottla_coordinator::share_partition::PendingLetter;
use ottla_log::partition::{Isolation, PartitionError};
use ottla_log::storage::LogSlice;
use ottla_runtime::blocking;
use ottla_wire::base::{Offset, Tick};
use ottla_wire::record::{BatchIter, MAX_DECOMPRESSED_BYTES, RecordIter, verify_crc};

use super::chunk::{Aborted, SCAN_BYTES};
use super::{Env, Event, Queue, RETRY_MS, Source};
use crate::dead_letters::{DeadLetter, DeadLetterError, DeadLetterRoute};

/// The most letters, and the bytes of the log, of one attempt.
const MAX_LETTERS: usize = 2_000;
const READ_BYTES: u32 = 256 << 10;
/// The pause before letters that were too large for their topic are tried again.
const OVERSIZED_RETRY_MS: u64 = 5_000;

type ReadError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Default)]
pub(super) struct Letters {
    /// Why the last attempt failed.
    pub(super) error: Option<String>,
    is_writing: bool,
    write_at_ms: u64,
    /// The offset after the last oversized letter. Earlier ones wait until `rewind_at_ms`.
    from: Offset,
    rewind_at_ms: u64,
}

/// The outcome of one attempt.
#[derive(Default)]
pub(super) struct Attempt {
    written: Vec<PendingLetter>,
    /// Why the next letter is not written.
    error: Option<String>,
    /// The offset of that letter, if it is too large.
    oversized: Option<Offset>,
}

impl Queue {
    pub(super) fn write_letters(&mut self, env: &Env, now: Tick) {
        if self.letters.is_writing || now.monotonic_ms < self.letters.write_at_ms {
            return;
        }
        let Self { machine, letters, .. } = self;
        if now.monotonic_ms >= letters.rewind_at_ms
            && machine.pending_letters(letters.from).next().is_none()
        {
            letters.from = Offset::ZERO;
        }
        let mut pending: Vec<_> = machine.pending_letters(letters.from).take(MAX_LETTERS).collect();
        if pending.is_empty() {
            return;
        }
        let Some(topic) = env.config.dead_letter_topic.clone() else {
            self.letters.error = None;
            return self.machine.drop_letters();
        };
        let route = DeadLetterRoute {
            group: env.key.group.to_string(),
            source: env.source.partition.clone(),
            source_id: env.key.topic_id,
            topic,
            copies_record: env.config.dead_letter_copy,
            owner: env.dead_letter_owner.clone(),
        };
        let (shares, source) = (env.shares.clone(), env.source.clone());
        self.letters.is_writing = true;
        env.spawn(async move {
            let mut attempt = Attempt::default();
            match read(source, &pending).await {
                Ok(letters) => {
                    let (count, result) = shares.host().write(&route, &letters).await;
                    attempt.oversized =
                        (result == Err(DeadLetterError::TooLarge)).then(|| pending[count].offset);
                    attempt.error = result.err().map(|error| error.to_string());
                    pending.truncate(count);
                    attempt.written = pending;
                }
                Err(error) => attempt.error = Some(format!("cannot read the record: {error}")),
            }
            Event::LettersWritten(attempt)
        });
    }

    pub(super) fn on_letters_written(&mut self, env: &Env, now: Tick, attempt: Attempt) {
        let Attempt { written, error, oversized } = attempt;
        self.machine.on_letters_written(&written);
        let letters = &mut self.letters;
        if let Some(why) = error.as_ref().filter(|_| error != letters.error) {
            let topic = env.config.dead_letter_topic.as_deref().unwrap_or_default();
            env.warn(format_args!("cannot write dead letters to {topic}, retrying: {why}"));
        }
        if let Some(offset) = oversized {
            letters.from = offset.plus(1);
            letters.rewind_at_ms = now.monotonic_ms + OVERSIZED_RETRY_MS;
        } else if written.is_empty() {
            letters.write_at_ms = now.monotonic_ms + RETRY_MS;
        }
        // Later letters that succeed must not hide an oversized one.
        if error.is_some() || letters.from == Offset::ZERO {
            letters.error = error;
        }
        letters.is_writing = false;
    }
}

/// The letters for as many of `pending` as one read covers.
async fn read(mut source: Source, pending: &[PendingLetter]) -> Result<Vec<DeadLetter>, ReadError> {
    let letters = pending.iter().map(|it| DeadLetter {
        offset: it.offset,
        delivery_count: it.delivery_count,
        reason: it.reason.message(),
        is_aborted: false,
        record: None,
    });
    let first = pending[0].offset;
    let is_stable = source.view().is_some_and(|it| first < it.limit(Isolation::ReadCommitted));
    if is_stable {
        source.selection.isolation = Isolation::ReadCommitted;
    }
    match source.read(first, READ_BYTES).await {
        Ok(outcome) => {
            let Some(slice) = outcome.records else { return Ok(Vec::new()) };
            let aborted = is_stable.then_some(Aborted::new(outcome.aborted));
            let letters = letters.collect();
            blocking(move || attach_records(&slice, aborted.as_ref(), letters)).await?
        }
        Err(PartitionError::OffsetOutOfRange { log_start, .. }) => {
            Ok(letters.take_while(|it| it.offset < log_start).collect())
        }
        Err(error) => Err(error.into()),
    }
}

/// Without `aborted`, transactions may still be open, and their letters must wait for the outcome.
fn attach_records(
    slice: &LogSlice,
    aborted: Option<&Aborted>,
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
        if aborted.is_none() && batch.header.is_transactional() {
            break;
        }
        verify_crc(batch.bytes)?;
        for record in RecordIter::of_batch(&bytes, &batch, MAX_DECOMPRESSED_BYTES)? {
            let record = record?;
            let headers = record.headers.iter().map(|it| &it.value);
            let fields = [&record.key, &record.value].into_iter().chain(headers);
            decoded += fields.flatten().map(Bytes::len).sum::<usize>();
            let offset: Offset = batch.header.base_offset.plus(record.offset_delta.into());
            if let Ok(at) = letters.binary_search_by_key(&offset, |it| it.offset) {
                letters[at].record = Some(record);
                letters[at].is_aborted = aborted.is_some_and(|it| it.contains(&batch.header));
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
