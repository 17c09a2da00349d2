//! Serves Fetch versions 0 to 3, whose consumers read only message formats 0 and 1.
//!
//! Such a consumer advances only by the messages it receives. So where a read finds nothing but
//! transaction markers and empty batches, the broker reads on behind them.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::FetchRequestPartition;
use ottla_log::storage::LogSlice;
use ottla_runtime::{MemoryPermit, monotonic_ms};
use ottla_wire::base::Offset;
use ottla_wire::record::legacy::{Converted, DownConversion, Format, convert_down};
use ottla_wire::record::{BatchHeader, MAX_DECOMPRESSED_BYTES, RecordError};

use super::super::targets;
use super::consumer::{partition_response, record_metrics};
use super::encode::{FetchResponseData, PartitionResponse};
use super::read::{FetchRead, consumer_targets};
use super::{LOW_MEMORY_WAIT_MS, Limits, Request, send_to_consumer};
use crate::node::Node;
use crate::requests::conversion::{Conversion, convert};
use crate::storage::replies::ReadReply;

/// The first version that gets format 1.
const TIMESTAMPS: i16 = 2;
/// The first version whose first message may exceed the size limits (KIP-74).
const SOFT_LIMITS: i16 = 3;
/// The most reads of one partition for one fetch.
const MAX_READS: usize = 256;
/// The smallest record of format 2 grows by less than this factor.
const MAX_EXPANSION: usize = 5;

/// Serves one fetch.
pub(super) async fn serve(
    mut request: Request,
    mut partitions: Vec<FetchRequestPartition>,
    mut limits: Limits,
) {
    let (node, version) = (Arc::clone(&request.node), request.header.version);
    if request.reply.is_rationed() {
        limits.max_wait_ms = limits.max_wait_ms.min(LOW_MEMORY_WAIT_MS);
        // Give up the grant: a conversion may have to wait for another.
        request.reply.charge(node.budget.permit());
    }
    let (image, deadline_ms) = (node.image.load_full(), monotonic_ms() + limits.max_wait_ms);
    let (left, memory) = (limits.max_bytes as usize, node.budget.permit());
    let mut filler =
        Filler { node: &node, version, is_throttled: limits.is_throttled, left, used: 0, memory };
    let mut responses: Vec<_> = partitions.iter().map(|_| PartitionResponse::default()).collect();
    let mut due: Vec<usize> = (0..partitions.len()).collect();
    for _ in 0..MAX_READS {
        let requested: Vec<_> = due.iter().map(|index| partitions[*index].clone()).collect();
        let targets = consumer_targets(&request, &image, &requested);
        let Some(mut reading) = FetchRead::begin(&node, &requested, targets, limits).await else {
            return;
        };
        if reading.wait(request.reply.hung_up()).await.is_none() {
            return;
        }
        let mut skipped = Vec::new();
        let found = std::mem::take(&mut reading.found);
        for ((index, found), target) in due.iter().copied().zip(found).zip(reading.targets()) {
            let Some(filled) = filler.fill(&partitions[index], found).await else { return };
            match filled.read_on_from {
                Some(next) => {
                    partitions[index].fetch_offset = next;
                    skipped.push(index);
                }
                None => record_metrics(&node, targets::name(target), &filled.response, false),
            }
            responses[index] = filled.response;
        }
        if skipped.is_empty() {
            break;
        }
        if filler.used > 0 || responses.iter().any(|response| response.error != 0) {
            (due, limits.max_wait_ms) = (skipped, 0);
        } else {
            limits.max_wait_ms = deadline_ms.saturating_sub(monotonic_ms());
        }
    }
    request.reply.charge(filler.memory);
    let response = FetchResponseData { partitions: responses, ..FetchResponseData::default() };
    send_to_consumer(request, response);
}

/// Fills a response with converted messages, partition by partition.
struct Filler<'a> {
    node: &'a Node,
    version: i16,
    is_throttled: bool,
    /// The bytes that the response still has room for.
    left: usize,
    /// The bytes of the messages so far, which `memory` covers.
    used: usize,
    memory: MemoryPermit,
}

struct Filled {
    response: PartitionResponse,
    /// The offset behind the batches that were read, if none had a record for the consumer.
    read_on_from: Option<Offset>,
}

impl Filler<'_> {
    /// Returns `None` if the worker thread failed.
    async fn fill(&mut self, wanted: &FetchRequestPartition, found: ReadReply) -> Option<Filled> {
        let mut response = partition_response(found, self.version, false);
        (response.topic, response.index) = (Some(wanted.topic.clone()), wanted.partition);
        // While memory is rationed, a response ends with the first partition that has messages.
        let has_room = self.used == 0 || self.left > 0 && !self.memory.has_grant();
        let has_room = has_room && !self.is_throttled;
        let Some(slice) = response.records.take().filter(|it| has_room && !it.is_empty()) else {
            return Some(Filled { response, read_on_from: None });
        };
        let partition_max = usize::try_from(wanted.max_bytes).unwrap_or(0);
        let max_bytes = partition_max.min(self.left);
        let format = if self.version >= TIMESTAMPS { Format::V1 } else { Format::V0 };
        let work = Slice { slice, format, from: wanted.fetch_offset, max_bytes };
        let (output, permit) = convert(&self.node.budget, work).await?;
        let mut read_on_from = None;
        match output {
            Err(Failure::Read) => response.error = ResponseError::NotLeaderOrFollower.code(),
            Err(Failure::Records(error)) => response.error = error_code(error).code(),
            Ok((Converted { messages, next }, _)) if messages.is_empty() => {
                read_on_from = Some(next).filter(|next| *next > wanted.fetch_offset);
            }
            Ok((Converted { mut messages, .. }, first_batch)) => {
                // A consumer that sizes its fetches by `max.message.bytes` must not get stuck on a
                // message that only the conversion has made too large.
                // Nor must it get stuck on one that exceeds only a limit of the broker's.
                let is_exempt = self.used == 0
                    && (self.version >= SOFT_LIMITS || messages.len() <= partition_max);
                if messages.len() > max_bytes && first_batch > max_bytes && !is_exempt {
                    // A partial message tells the oldest consumers that their limit is too low.
                    let is_cut = self.version < SOFT_LIMITS && max_bytes == partition_max;
                    messages.truncate(if is_cut { max_bytes } else { 0 });
                }
                response.messages = self.keep(messages, permit);
            }
        }
        Some(Filled { response, read_on_from })
    }

    /// Accounts for messages that go into the response. `permit` has covered their conversion.
    fn keep(&mut self, mut messages: Vec<u8>, permit: MemoryPermit) -> Option<Bytes> {
        if messages.is_empty() {
            return None;
        }
        messages.shrink_to_fit();
        self.used += messages.len();
        self.left = self.left.saturating_sub(messages.len());
        if permit.has_grant() {
            self.memory = permit;
        }
        self.memory.hold(self.used);
        Some(messages.into())
    }
}

fn error_code(error: RecordError) -> ResponseError {
    match error {
        RecordError::UnknownCompression(_) => ResponseError::UnsupportedCompressionType,
        _ => ResponseError::CorruptMessage,
    }
}

/// The conversion of a range of a log.
#[derive(Clone)]
struct Slice {
    slice: LogSlice,
    format: Format,
    from: Offset,
    max_bytes: usize,
}

enum Failure {
    /// The file cannot be read.
    Read,
    Records(RecordError),
}

impl Slice {
    fn output_bytes(&self) -> usize {
        self.max_bytes.min(self.input_bytes() * MAX_EXPANSION)
    }
}

impl Conversion for Slice {
    /// The messages, and the stored size of the first batch.
    type Output = Result<(Converted, usize), Failure>;

    fn max_limit(&self) -> usize {
        MAX_DECOMPRESSED_BYTES
    }

    fn input_bytes(&self) -> usize {
        self.slice.length as usize
    }

    fn fixed_bytes(&self) -> usize {
        self.input_bytes() + self.output_bytes()
    }

    fn run(self, decompressed_limit: usize) -> Self::Output {
        let batches = self.slice.read_to_vec().map_err(|error| {
            tracing::warn!(%error, "cannot read a segment for an old consumer");
            Failure::Read
        })?;
        let (format, from, max_bytes) = (self.format, self.from, self.output_bytes());
        let options = DownConversion { format, from, max_bytes, decompressed_limit };
        let converted = convert_down(&batches, options).map_err(Failure::Records)?;
        let first = BatchHeader::parse_any(&batches).map_err(Failure::Records)?;
        Ok((converted, first.size_in_bytes()))
    }

    fn record_error(output: &Self::Output) -> Option<RecordError> {
        match output {
            Err(Failure::Records(error)) => Some(*error),
            _ => None,
        }
    }
}
