//! The subset of the Kafka protocol that the bare server (the benchmarks' minimal baseline server)
//! supports: one version of each request that the benchmarks and librdkafka send.

use std::fmt;
use std::io::{self, IoSlice};

use bytes::BufMut;

use super::fetch::Fetch;
use super::replication::{Cluster, REPLICATED, Round};
use super::topics::{Topics, UNKNOWN_PARTITION};
use crate::wire::{Api, EARLIEST, Fields, LATEST, Truncated, close_frame, put_length, put_string};

/// The maximum request size.
pub(super) const LARGEST: usize = 16 << 20;
/// The maximum total size of the responses to requests received together.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The maximum total size of the requests that wait for replication.
const MAX_ROUND_BYTES: usize = 256 << 20;

/// An API key and version.
type KeyAndVersion = (i16, i16);
const PRODUCE: KeyAndVersion = (Api::PRODUCE.key, 7);
const LIST_OFFSETS: KeyAndVersion = (Api::LIST_OFFSETS.key, 2);
const METADATA: KeyAndVersion = (Api::METADATA.key, 4);
const API_VERSIONS: KeyAndVersion = (Api::API_VERSIONS.key, 0);
const CREATE_TOPICS: KeyAndVersion = (Api::CREATE_TOPICS.key, 4);
const DELETE_TOPICS: KeyAndVersion = (Api::DELETE_TOPICS.key, 1);
const FETCH: KeyAndVersion = (Api::FETCH.key, 11);
const FIND_COORDINATOR: KeyAndVersion = (10, 0);
const INIT_PRODUCER_ID: KeyAndVersion = (22, 0);
const ALL: [KeyAndVersion; 9] = [
    PRODUCE,
    FETCH,
    LIST_OFFSETS,
    METADATA,
    FIND_COORDINATOR,
    API_VERSIONS,
    CREATE_TOPICS,
    DELETE_TOPICS,
    INIT_PRODUCER_ID,
];

const UNSUPPORTED_VERSION: i16 = 35;
const UNSUPPORTED_TIMESTAMP: i16 = 43;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;

/// The reason for closing a connection.
#[derive(Debug)]
pub(super) enum CloseReason {
    Malformed,
    TooLarge,
    Unknown(i16, i16),
    System(io::Error),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("malformed request"),
            Self::TooLarge => {
                write!(f, "request larger than {LARGEST} bytes, or responses too large")
            }
            Self::Unknown(key, version) => {
                write!(f, "unsupported request: API key {key}, version {version}")
            }
            Self::System(error) => write!(f, "I/O error: {error}"),
        }
    }
}

impl From<Truncated> for CloseReason {
    fn from(Truncated: Truncated) -> Self {
        Self::Malformed
    }
}

impl From<io::Error> for CloseReason {
    fn from(error: io::Error) -> Self {
        Self::System(error)
    }
}

/// Returns the size of the first request including its length prefix, once the prefix has arrived.
pub(super) fn frame_size(received: &[u8]) -> Result<Option<usize>, CloseReason> {
    let Some(length) = received.first_chunk() else { return Ok(None) };
    let length =
        usize::try_from(i32::from_be_bytes(*length)).map_err(|_| CloseReason::Malformed)?;
    if length > LARGEST { Err(CloseReason::TooLarge) } else { Ok(Some(4 + length)) }
}

/// Consecutive batches for one partition, appended with one system call.
#[derive(Debug, Default)]
struct Batches<'a> {
    partition: (&'a str, i32),
    slices: Vec<IoSlice<'a>>,
}

impl<'a> Batches<'a> {
    fn push(&mut self, to: (&'a str, i32), batch: &'a [u8], topics: &mut Topics) -> io::Result<()> {
        if self.partition != to {
            self.append(topics)?;
            self.partition = to;
        }
        self.slices.push(IoSlice::new(batch));
        Ok(())
    }

    fn append(&mut self, topics: &mut Topics) -> io::Result<()> {
        let (topic, partition) = self.partition;
        if !self.slices.is_empty()
            && let Some(partition) = topics.get(topic, partition)
        {
            partition.append(&self.slices)?;
        }
        self.slices.clear();
        Ok(())
    }
}

/// What the requests of one connection have led to.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    pub(super) responses: Vec<u8>,
    /// The connection's last request, if that is a fetch. Any further request ends its wait.
    pub(super) fetch: Option<Fetch>,
    /// The writes of all connections that the followers have not been sent.
    pub(super) round: Round,
}

/// Handles all complete requests in `received`. Returns the number of bytes consumed.
pub(super) fn handle_requests(
    received: &[u8],
    topics: &mut Topics,
    cluster: &Cluster,
    outputs: &mut Outputs,
) -> Result<usize, CloseReason> {
    let (mut rest, mut batches) = (received, Batches::default());
    let Outputs { responses: out, fetch, round } = outputs;
    while let Some(size) = frame_size(rest)? {
        let Some((frame, behind)) = rest.split_at_checked(size) else { break };
        rest = behind;
        let mut request = Fields::classic(frame);
        request.i32()?;
        let (spoken, correlation) = ((request.i16()?, request.i16()?), request.i32()?);
        request.text()?;
        if spoken != PRODUCE {
            // append pending batches first: this request may read them or delete their topic
            batches.append(topics)?;
        }
        fetch.take().map_or(Ok(()), |earlier| earlier.respond(topics, out))?;
        if spoken == FETCH {
            *fetch = Some(Fetch::parse(&mut request, correlation)?);
        } else {
            let begin = out.len();
            out.put_i32(0);
            out.put_i32(correlation);
            let wanted = match spoken {
                PRODUCE => produce(&mut request, topics, &mut batches, out)?,
                _ => handle_other(spoken, &mut request, topics, cluster, out).map(|()| true)?,
            };
            match out.get_mut(begin..) {
                Some(response) if wanted || correlation == REPLICATED => close_frame(response, 0),
                _ => out.truncate(begin),
            }
        }
        let is_write = [PRODUCE, CREATE_TOPICS, DELETE_TOPICS].contains(&spoken);
        if is_write && correlation != REPLICATED && cluster.ports.len() > 1 {
            round.push(frame);
        }
        if out.len() > MAX_RESPONSE_BYTES || round.bytes.len() > MAX_ROUND_BYTES {
            return Err(CloseReason::TooLarge);
        }
    }
    batches.append(topics)?;
    Ok(received.len() - rest.len())
}

/// Handles a Produce request. Returns whether the client expects a response.
fn produce<'a>(
    request: &mut Fields<'a>,
    topics: &mut Topics,
    batches: &mut Batches<'a>,
    out: &mut Vec<u8>,
) -> Result<bool, CloseReason> {
    request.text()?;
    let acks = request.i16()?;
    request.i32()?;
    let count = request.count()?;
    put_length(out, count);
    for _ in 0..count {
        let topic = request.text()?.unwrap_or_default();
        put_string(out, topic);
        let count = request.count()?;
        put_length(out, count);
        for _ in 0..count {
            let index = request.i32()?;
            let length = request.count()?;
            let batch = request.take(length)?;
            let round = topics.round;
            let taken = match topics.get(topic, index) {
                Some(partition) => partition.assign_offsets(batch, round),
                None => Err(UNKNOWN_PARTITION),
            };
            if taken.is_ok() {
                batches.push((topic, index), batch, topics)?;
            }
            out.put_i32(index);
            out.put_i16(taken.err().unwrap_or(0));
            out.put_i64(taken.unwrap_or(-1));
            // no log append time; the log start offset is 0
            out.put_i64(-1);
            out.put_i64(0);
        }
    }
    out.put_i32(0);
    Ok(acks != 0)
}

/// Handles every request other than Produce and Fetch.
fn handle_other(
    spoken: KeyAndVersion,
    request: &mut Fields<'_>,
    topics: &mut Topics,
    cluster: &Cluster,
    out: &mut Vec<u8>,
) -> Result<(), CloseReason> {
    match spoken {
        API_VERSIONS => versions(0, out),
        // unsupported ApiVersions version: send the error in version 0, which every client can
        // parse
        (key, _) if key == API_VERSIONS.0 => versions(UNSUPPORTED_VERSION, out),
        METADATA => return metadata(request, topics, cluster, out),
        // librdkafka uses lz4 only with a broker that has this request; there are no groups
        FIND_COORDINATOR => {
            out.put_i16(COORDINATOR_NOT_AVAILABLE);
            out.put_bytes(0, 10);
        }
        // every producer gets id 0 and epoch 0, since no sequence number is checked
        INIT_PRODUCER_ID => out.put_bytes(0, 16),
        CREATE_TOPICS => create(request, topics, out)?,
        DELETE_TOPICS => {
            out.put_i32(0);
            each(request, out, |request, out| {
                let name = request.text()?.unwrap_or_default();
                put_string(out, name);
                out.put_i16(topics.delete(name));
                Ok(())
            })?;
        }
        LIST_OFFSETS => offsets(request, topics, out)?,
        (key, version) => return Err(CloseReason::Unknown(key, version)),
    }
    Ok(())
}

/// Writes a response array with one element per element of a request array.
fn each<'a>(
    request: &mut Fields<'a>,
    out: &mut Vec<u8>,
    mut one: impl FnMut(&mut Fields<'a>, &mut Vec<u8>) -> Result<(), Truncated>,
) -> Result<(), Truncated> {
    let count = request.count()?;
    put_length(out, count);
    (0..count).try_for_each(|_| one(request, out))
}

fn versions(code: i16, out: &mut Vec<u8>) {
    out.put_i16(code);
    put_length(out, ALL.len());
    for (key, version) in ALL {
        out.put_i16(key);
        // librdkafka detects features by old versions, and then uses the newest
        out.put_i16(0);
        out.put_i16(version);
    }
}

fn metadata(
    request: &mut Fields<'_>,
    topics: &Topics,
    cluster: &Cluster,
    out: &mut Vec<u8>,
) -> Result<(), CloseReason> {
    let asked = request.i32()?;
    let names = (0..asked.max(0))
        .map(|_| Ok(request.text()?.unwrap_or_default()))
        .collect::<Result<Vec<&str>, Truncated>>();
    // a null array requests all topics
    let names = if asked < 0 { topics.names().collect() } else { names? };
    out.put_i32(0);
    let nodes = (1_i32..).take(cluster.ports.len());
    put_length(out, cluster.ports.len());
    for (node, port) in nodes.clone().zip(&cluster.ports) {
        out.put_i32(node);
        put_string(out, "127.0.0.1");
        out.put_i32((*port).into());
        // no rack
        out.put_i16(-1);
    }
    put_string(out, "bare");
    // the controller
    out.put_i32(1);
    put_length(out, names.len());
    for name in names {
        let partitions = topics.all(name).len();
        out.put_i16(if partitions > 0 { 0 } else { UNKNOWN_PARTITION });
        put_string(out, name);
        out.put_i8(0);
        put_length(out, partitions);
        for (partition, leader) in (0_i32..).zip(nodes.clone().cycle()).take(partitions) {
            out.put_i16(0);
            out.put_i32(partition);
            out.put_i32(leader);
            // the replicas and the ISR
            for _ in 0..2 {
                put_length(out, cluster.ports.len());
                nodes.clone().for_each(|node| out.put_i32(node));
            }
        }
        if out.len() > MAX_RESPONSE_BYTES {
            return Err(CloseReason::TooLarge);
        }
    }
    Ok(())
}

fn create(
    request: &mut Fields<'_>,
    topics: &mut Topics,
    out: &mut Vec<u8>,
) -> Result<(), Truncated> {
    out.put_i32(0);
    each(request, out, |request, out| {
        let (name, partitions, _) =
            (request.text()?.unwrap_or_default(), request.i32()?, request.i16()?);
        // skip the replica assignments and the configs: placement is fixed, and there is nothing
        // to configure
        for _ in 0..request.count()? {
            request.i32()?;
            let nodes = request.count()?;
            request.take(nodes.checked_mul(4).ok_or(Truncated)?)?;
        }
        for _ in 0..request.count()? {
            request.text()?;
            request.text()?;
        }
        put_string(out, name);
        // -1 selects the default partition count
        out.put_i16(topics.create(name, if partitions == -1 { 1 } else { partitions }));
        out.put_i16(-1);
        Ok(())
    })
}

fn offsets(
    request: &mut Fields<'_>,
    topics: &mut Topics,
    out: &mut Vec<u8>,
) -> Result<(), Truncated> {
    // skip the replica id and the isolation level
    request.take(5)?;
    out.put_i32(0);
    each(request, out, |request, out| {
        let topic = request.text()?.unwrap_or_default();
        put_string(out, topic);
        each(request, out, |request, out| {
            let (index, timestamp) = (request.i32()?, request.i64()?);
            let (code, offset) = match (topics.get(topic, index), timestamp) {
                (None, _) => (UNKNOWN_PARTITION, -1),
                (Some(partition), LATEST) => (0, partition.end),
                (Some(_), EARLIEST) => (0, 0),
                (Some(_), _) => (UNSUPPORTED_TIMESTAMP, -1),
            };
            out.put_i32(index);
            out.put_i16(code);
            out.put_i64(-1);
            out.put_i64(offset);
            Ok(())
        })
    })
}

#[cfg(test)]
#[path = "protocol_tests.rs"]
mod tests;
