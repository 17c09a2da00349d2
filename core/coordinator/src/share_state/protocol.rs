//! The bodies of API keys 83–87, in all versions.
//!
//! All five carry one group's calls by topic and partition, and differ only in the fields of a
//! partition. A read has Ottla's tagged field if it asks for one page, and an initialisation if it
//! keeps the progress.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::fields::Writer;
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};
use ottla_wire::codec::ApiKey;

pub use super::records::FormatError;
use super::records::{Reader, read_own_field, read_range, write_own_field, write_range};
use super::{Call, Operation, Response, ShareKey, StateWrite, Stored};

/// The most partitions in a request.
const MAX_CALLS: usize = 10_000;

/// The version of Write and ReadSummary that adds the count of finished records.
const WITH_COUNT: i16 = 1;

impl Operation {
    /// The API that carries the operation.
    #[must_use]
    pub fn api(&self) -> ApiKey {
        match self {
            Self::Initialize { .. } => ApiKey::InitializeShareGroupState,
            Self::Read { .. } => ApiKey::ReadShareGroupState,
            Self::Write(_) => ApiKey::WriteShareGroupState,
            Self::Delete => ApiKey::DeleteShareGroupState,
            Self::Summary => ApiKey::ReadShareGroupStateSummary,
        }
    }
}

/// Encodes calls of one group and one API.
#[must_use]
pub fn encode_request(calls: &[Call], version: i16) -> Bytes {
    let mut out = Writer::default();
    out.string(calls.first().map_or("", |call| &call.key.group));
    write_partitions(&mut out, calls, |out, index| {
        match &calls[index].operation {
            Operation::Initialize { state_epoch, start_offset, keeps_progress } => {
                out.i32(*state_epoch);
                out.i64(start_offset.0);
                return write_own_field(out, keeps_progress.then_some(1));
            }
            Operation::Read { leader_epoch, from } => {
                out.i32(leader_epoch.0);
                return write_own_field(out, from.map(|it| it.0));
            }
            Operation::Write(write) => {
                out.i32(write.state_epoch);
                out.i32(write.leader_epoch.0);
                out.i64(write.start_offset.0);
                if version >= WITH_COUNT {
                    out.i32(-1);
                }
                out.list(&write.ranges, write_range);
            }
            Operation::Delete => {}
            Operation::Summary => out.i32(LeaderEpoch::NONE.0),
        }
        out.no_tagged();
    });
    out.into()
}

/// Decodes the calls of a request.
///
/// # Errors
/// The body is malformed or has too many partitions.
pub fn decode_request(api: ApiKey, version: i16, body: &[u8]) -> Result<Vec<Call>, FormatError> {
    let mut from = Reader::new(body);
    let group = from.text()?.filter(|it| i16::try_from(it.len()).is_ok());
    let group: Arc<str> = group.ok_or(FormatError::Invalid("group id"))?.into();
    read_partitions(&mut from, |from, topic_id, partition| {
        let key = ShareKey { group: Arc::clone(&group), topic_id, partition };
        Ok(Call { key, operation: read_operation(api, version, from)? })
    })
}

fn read_operation(
    api: ApiKey,
    version: i16,
    from: &mut Reader<'_>,
) -> Result<Operation, FormatError> {
    let operation = match api {
        ApiKey::InitializeShareGroupState => {
            return Ok(Operation::Initialize {
                state_epoch: from.i32()?,
                start_offset: Offset(from.i64()?),
                keeps_progress: read_own_field(from)?.is_some(),
            });
        }
        ApiKey::ReadShareGroupState => {
            let leader_epoch = LeaderEpoch(from.i32()?);
            return Ok(Operation::Read { leader_epoch, from: read_own_field(from)?.map(Offset) });
        }
        ApiKey::WriteShareGroupState => {
            let (state_epoch, leader_epoch) = (from.i32()?, LeaderEpoch(from.i32()?));
            let start_offset = Offset(from.i64()?);
            if version >= WITH_COUNT {
                // The coordinator counts the finished records itself.
                from.i32()?;
            }
            let ranges = from.list(read_range)?;
            Operation::Write(Arc::new(StateWrite {
                state_epoch,
                leader_epoch,
                start_offset,
                ranges,
            }))
        }
        ApiKey::DeleteShareGroupState => Operation::Delete,
        ApiKey::ReadShareGroupStateSummary => from.i32().map(|_| Operation::Summary)?,
        _ => return Err(FormatError::Invalid("API key")),
    };
    from.no_tagged()?;
    Ok(operation)
}

/// Encodes one response for each call, in the same order.
#[must_use]
pub fn encode_response(calls: &[Call], responses: &[Response], version: i16) -> Bytes {
    let (mut out, nothing) = (Writer::default(), Stored::default());
    write_partitions(&mut out, calls, |out, index| {
        let response = responses[index].as_ref();
        out.i16(response.err().map_or(0, |error| error.code()));
        out.nullable_string(None);
        let Stored { summary, ranges } = response.unwrap_or(&nothing);
        match calls[index].operation {
            Operation::Read { .. } => {
                out.i32(summary.state_epoch);
                out.i64(summary.start_offset.0);
                out.list(ranges, write_range);
            }
            Operation::Summary => {
                out.i32(summary.state_epoch);
                out.i32(summary.leader_epoch.0);
                out.i64(summary.start_offset.0);
                if version >= WITH_COUNT {
                    // Behind a delayed record, the count can outgrow Kafka's field.
                    let count = i32::try_from(summary.finished);
                    out.i32(count.unwrap_or(i32::MAX));
                    return write_own_field(out, count.is_err().then_some(summary.finished));
                }
            }
            Operation::Initialize { .. } | Operation::Write(_) | Operation::Delete => {}
        }
        out.no_tagged();
    });
    out.into()
}

/// Decodes what [`encode_response`] has written.
///
/// # Errors
/// The body is malformed.
pub fn decode_response(
    api: ApiKey,
    version: i16,
    body: &[u8],
) -> Result<Vec<Response>, FormatError> {
    read_partitions(&mut Reader::new(body), |from, _, _| {
        let error = ResponseError::try_from_code(from.i16()?);
        from.raw_text()?;
        let Stored { mut summary, mut ranges } = Stored::default();
        if api == ApiKey::ReadShareGroupState {
            (summary.state_epoch, summary.start_offset) = (from.i32()?, Offset(from.i64()?));
            ranges = from.list(read_range)?;
        } else if api == ApiKey::ReadShareGroupStateSummary {
            (summary.state_epoch, summary.leader_epoch) = (from.i32()?, LeaderEpoch(from.i32()?));
            summary.start_offset = Offset(from.i64()?);
            summary.finished = if version >= WITH_COUNT { from.i32()?.into() } else { 0 };
        }
        summary.finished = read_own_field(from)?.unwrap_or(summary.finished);
        Ok(error.map_or(Ok(Stored { summary, ranges }), Err))
    })
}

/// Writes the rest of a body. `fields` gets the index of each call, and ends its structure.
fn write_partitions(out: &mut Writer, calls: &[Call], fields: impl Fn(&mut Writer, usize)) {
    let topics: Vec<_> = calls.chunk_by(|a, b| a.key.topic_id == b.key.topic_id).collect();
    let mut index = 0;
    out.list(&topics, |out, calls| {
        out.uuid(calls[0].key.topic_id);
        out.list(calls, |out, call| {
            out.i32(call.key.partition);
            fields(out, index);
            index += 1;
        });
        out.no_tagged();
    });
    out.no_tagged();
}

fn read_partitions<T>(
    from: &mut Reader<'_>,
    fields: impl Fn(&mut Reader<'_>, TopicId, i32) -> Result<T, FormatError>,
) -> Result<Vec<T>, FormatError> {
    let mut all = Vec::new();
    for _ in 0..from.count()? {
        let (topic_id, count) = (from.uuid()?, from.count()?);
        if all.len() + count > MAX_CALLS {
            return Err(FormatError::Invalid("number of partitions"));
        }
        for _ in 0..count {
            let partition = from.i32()?;
            all.push(fields(from, topic_id, partition)?);
        }
        from.no_tagged()?;
    }
    from.no_tagged()?;
    Ok(all)
}
