//! The fetcher actor: one connection that fetches records in a loop and discards them.

use std::sync::Arc;

use crate::clock::{Window, now};
use crate::error::BenchError;
use crate::fleet::SharedRecorder;
use crate::generator::Generator;
use crate::wire::{self, FetchLimits, FetchStream, Fetched};

const WHAT: &str = "Fetch";

/// The settings shared by all fetchers.
#[derive(Debug)]
pub(crate) struct FetchPlan {
    pub(crate) version: i16,
    pub(crate) topic: String,
    pub(crate) limits: FetchLimits,
    pub(crate) verify: bool,
    /// Whether to read to the end of the partitions once, instead of repeatedly until the
    /// measurement window ends.
    pub(crate) once: bool,
    /// The size of the receive buffer in bytes.
    pub(crate) buffer: usize,
    pub(crate) window: Arc<Window>,
}

/// The offset range to read from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) partition: i32,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) next: i64,
    /// Whether the current response has records of this partition.
    served: bool,
}

impl Range {
    /// Creates a range positioned at `start`.
    pub(crate) fn new(partition: i32, start: i64, end: i64) -> Self {
        Self { partition, start, end, next: start, served: false }
    }

    /// Checks a batch's offsets and advances. The first batch of a response may start before the
    /// fetch offset; later batches must be contiguous.
    fn advance(&mut self, first: i64, last: i64) -> Result<(), BenchError> {
        let next = self.next;
        if first > next || last < next || self.served && first != next {
            let partition = self.partition;
            let what = format!(
                "partition {partition}: received offsets {first} to {last}, expected {next}"
            );
            return Err(BenchError::DataMismatch { what });
        }
        self.next = last + 1;
        self.served = true;
        Ok(())
    }
}

/// The bench actor that fetches its assigned partitions.
pub(crate) fn fetcher(
    plan: Arc<FetchPlan>,
    address: String,
    ranges: Vec<Range>,
    recorder: SharedRecorder,
) -> Generator {
    Generator::new(async move {
        let stream = FetchStream::new(wire::connect(&address).await?, plan.buffer, plan.verify);
        Ok(async move {
            crate::clock::sleep_until(plan.window.start()).await;
            read(&plan, stream, ranges, &recorder).await
        })
    })
}

async fn read(
    plan: &FetchPlan,
    mut stream: FetchStream,
    mut ranges: Vec<Range>,
    recorder: &SharedRecorder,
) -> Result<(), BenchError> {
    let mut request = Vec::new();
    while !ranges.is_empty() && now() < plan.window.end() {
        let positions = ranges.iter().map(|range| (range.partition, range.next));
        wire::fetch_request(&mut request, plan.version, &plan.topic, positions, &plan.limits);
        let begun = now();
        let written = stream.send(&request).await;
        written.map_err(|source| BenchError::ConnectionLost { what: WHAT, source })?;
        let (mut messages, mut bytes) = (0, 0);
        let wire = stream
            .read_response(plan.version, &mut |fetched| {
                let (records, size) = on_fetched(&mut ranges, fetched)?;
                messages += records;
                bytes += size;
                Ok(())
            })
            .await?;
        let ended = now();
        {
            let mut recorder = recorder.lock();
            recorder.recent.record(begun, ended);
            if begun >= plan.window.warmup_end() {
                recorder.latencies.record(begun, ended);
            }
            let counts = &mut recorder.counts;
            counts.completed += 1;
            counts.messages += messages;
            counts.bytes += bytes as u64;
            counts.wire += wire as u64;
            counts.empty += u64::from(messages == 0);
        }
        next_round(&mut ranges, plan.once);
    }
    Ok(())
}

/// Validates a fetched item, and returns its record count and size in bytes.
fn on_fetched(ranges: &mut [Range], fetched: Fetched) -> Result<(u64, usize), BenchError> {
    match fetched {
        Fetched::Rejected { partition, code } => {
            Err(BenchError::Rejected { what: format!("Fetch of partition {partition}"), code })
        }
        Fetched::Batch { partition, first, last, records, bytes } => {
            let range = ranges.iter_mut().find(|range| range.partition == partition);
            let range = range.ok_or(BenchError::Malformed { api: WHAT })?;
            range.advance(first, last)?;
            Ok((u64::try_from(records).unwrap_or(0), bytes))
        }
    }
}

/// Prepares the next fetch. Partitions that were read to their end restart from the beginning, or
/// are removed if `once` is set. Partitions that returned records move to the end of the list, as
/// in Kafka's consumer, so that the others are not starved.
fn next_round(ranges: &mut Vec<Range>, once: bool) {
    if once {
        ranges.retain(|range| range.next < range.end);
    }
    ranges.sort_by_key(|range| range.served);
    for range in ranges {
        range.served = false;
        if range.next >= range.end {
            range.next = range.start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_and_repetitions_are_seen() {
        let mut range = Range::new(0, 10, 100);
        assert!(range.advance(11, 20).is_err(), "offset 10 is missing");
        range.advance(5, 14).unwrap();
        assert!(range.advance(14, 20).is_err(), "offset 14 is a duplicate");
        assert!(range.advance(16, 20).is_err(), "offset 15 is missing");
        range.advance(15, 99).unwrap();
        assert_eq!(range.next, 100);
    }

    #[test]
    fn served_partitions_rotate_and_wrap_around() {
        let mut ranges = vec![Range::new(0, 0, 10), Range::new(1, 0, 10)];
        ranges[0].advance(0, 9).unwrap();
        next_round(&mut ranges, false);
        assert_eq!(
            ranges.iter().map(|r| (r.partition, r.next)).collect::<Vec<_>>(),
            [(1, 0), (0, 0)]
        );
        ranges[0].advance(0, 9).unwrap();
        next_round(&mut ranges, true);
        assert_eq!(ranges.len(), 1);
    }
}
