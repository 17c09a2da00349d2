//! Keeps empty batches from consumers that cannot get past them.
//!
//! Compaction leaves up to five batch headers of each producer, so that a new replica recognises
//! every retry. Kafka leaves one. The reader of kafka-go, which uses Fetch versions 4 to
//! 10, fails on two in a row. So a response starts behind such a run, or ends before it.
//!
//! KafkaJS does not advance over a response that has nothing but an empty batch, such as the one
//! that takes the offsets lost in a power loss. In any version, the read then continues behind it.
//! If nothing follows yet, kafka-go would start again at offset 1, so it does not get that batch.

use std::sync::atomic::Ordering;

use ottla_log::partition::FetchRequestPartition;
use ottla_log::storage::LogSlice;
use ottla_metadata::MetadataImage;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::Offset;
use ottla_wire::record::BatchHeader;

use super::read::{FetchRead, consumer_targets};
use super::{Limits, Request};
use crate::requests::offload::run_on_worker;
use crate::storage::replies::ReadReply;

/// The last version whose responses are trimmed.
pub(super) const LAST_VERSION: i16 = 10;

/// The bytes that are read at a time. A longer range is searched on a worker thread.
const WINDOW: u32 = 16 << 10;

/// How long the next fetch waits after one that has found only lost offsets.
const GAP_PAUSE_MS: u64 = 20;

/// The most reads of one partition for one fetch.
const MAX_READS: usize = 256;

/// Whether `slice` is a single empty batch.
pub(super) fn is_one(slice: &LogSlice) -> bool {
    slice.length as usize == BatchHeader::SIZE
}

/// Trims what was `found` in a partition, and reads on while that has only empty batches.
/// Returns `None` if the broker is stopping.
pub(super) async fn skip(
    request: &Request,
    image: &MetadataImage,
    wanted: &FetchRequestPartition,
    limits: Limits,
    found: &mut ReadReply,
) -> Option<()> {
    for reads in 1.. {
        let Ok(outcome) = found else { break };
        let Some(slice) = outcome.records.take() else { break };
        let Trimmed { slice, empty_until, is_gap } = match slice.length <= WINDOW {
            true => trim(slice),
            false => run_on_worker(move || trim(slice)).await.ok()?,
        };
        let is_last = is_gap && empty_until >= Some(outcome.limit);
        if is_last {
            // A consumer that does not advance fetches again at once.
            let pause_ms = limits.max_wait_ms.min(GAP_PAUSE_MS);
            request.session.next_fetch_ms.fetch_max(monotonic_ms() + pause_ms, Ordering::Relaxed);
        }
        outcome.records = (!is_last || request.header.version > LAST_VERSION).then_some(slice);
        let next = empty_until.filter(|next| *next < outcome.limit && reads < MAX_READS);
        let Some(fetch_offset) = next else { break };
        let wanted = [FetchRequestPartition { fetch_offset, ..wanted.clone() }];
        let targets = consumer_targets(request, image, &wanted);
        let mut reading = FetchRead::begin(&request.node, &wanted, targets, limits).await?;
        match reading.found.pop()? {
            Ok(further) if further.records.is_some() => *outcome = further,
            _ => break,
        }
    }
    Some(())
}

struct Trimmed {
    slice: LogSlice,
    /// The offset after the range if all its batches are empty. `slice` is then the last of them.
    empty_until: Option<Offset>,
    /// Whether that last batch has no producer, and so stands for lost offsets.
    is_gap: bool,
}

/// Removes the empty batches at the start, and everything from the next two in a row on. What
/// cannot be read or parsed stays, for the consumer to report.
fn trim(mut slice: LogSlice) -> Trimmed {
    let (mut window, mut window_start) = (Vec::new(), 0);
    let (mut at, mut start, mut end) = (0, 0, slice.length);
    let (mut previous_empty, mut empty_until, mut has_records) = (None, None, false);
    let mut is_gap = false;
    while at < end {
        if (at - window_start) as usize + BatchHeader::SIZE > window.len() {
            let (position, length) = (slice.position + u64::from(at), WINDOW.min(end - at));
            window =
                LogSlice { position, length, ..slice.clone() }.read_to_vec().unwrap_or_default();
            window_start = at;
        }
        let bytes = window.get((at - window_start) as usize..).unwrap_or_default();
        let Ok(header) = BatchHeader::parse_any(bytes) else { break };
        let is_empty = header.records_count == 0 && header.size_in_bytes() == BatchHeader::SIZE;
        if !has_records {
            (start, empty_until) = (at, is_empty.then(|| header.next_offset()));
            is_gap = is_empty && !header.has_producer_id();
        } else if let Some(previous) = previous_empty.filter(|_| is_empty) {
            end = previous;
        }
        has_records |= !is_empty;
        previous_empty = is_empty.then_some(at);
        at = at.saturating_add(u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX));
    }
    (slice.position, slice.length) = (slice.position + u64::from(start), end - start);
    Trimmed { slice, empty_until, is_gap }
}
