//! The encoding of requests and responses between the nodes of the quorum.
//!
//! ```text
//! request     kind i8 · …
//!   0 vote      vote · last log id
//!               tag 0: the candidate's voters · tag 1: its current term, in a pre-vote
//!               · tag 2: the address that it advertises
//!   1 append    vote · previous log id · entries, each as in the log · committed log id · token
//!               tag 0: the leader has no majority · tag 1: chunk
//!   2 snapshot  vote · last log id · membership · id · position i64 · bytes · is last
//!   3 write     base offset i64 · whether there are records · those, as an entry
//!   4 status    nothing more
//!   5 set role  node i32 · role i8
//! response    outcome i8 · …
//!   to vote     tag 0: whether the pre-vote is granted
//!   to append   token · tag 0, empty: 0.4.0 sends no chunks without it
//! vote        term i64 · node i32 · whether a majority granted it
//! log id      offset i64 (-1: none) · term i64
//! token       process i64 · milliseconds on its clock i64
//! chunk       transfer i64 · position i64 · whether it is the last · bytes
//! ```
//!
//! Each message ends with tagged fields (KIP-482). A node skips those that it does not know. A
//! vote request for term 0, which nobody grants, is a probe.

use std::io;

use bytes::Bytes;
use ottla_metadata::{
    CodecError, EntryError, LogEntry, MetadataLevel, MetadataRecord, decode_entry, encode_entry,
};
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};

use self::DecodeError::Malformed;
use super::chunks::Chunk;
use super::lease::LeaseToken;
use super::types::{
    AppendEntriesRequest, Entry, LogId, SnapshotMeta, StoredMembership, Vote, VoteRequest,
    VoteResponse, candidate_of, epoch_of, from_log_entry, from_membership, log_id, node_id,
    offset_of, term_of, to_batch, to_membership,
};
use super::{QuorumRole, RoleChangeError};

/// A request from one node to another.
#[derive(Debug)]
pub(super) enum Request {
    Vote {
        request: VoteRequest,
        /// The voters in the candidate's membership.
        voters: Vec<BrokerId>,
        /// The address that the candidate advertises.
        address: Option<String>,
    },
    Probe(Probe),
    Append(Append),
    Snapshot(SnapshotChunk),
    /// A proposal, which only 0.4.0 sends. Its records are dropped.
    Write {
        base: Offset,
        is_no_op: bool,
    },
    Status,
    SetRole {
        node: BrokerId,
        role: QuorumRole,
    },
}

/// A request for a node's vote and last log id, which changes neither.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) sender: BrokerId,
    pub(super) last_log_id: Option<LogId>,
    /// The sender's current term, if it asks for a pre-vote.
    pub(super) pre_vote_term: Option<u64>,
    /// The voters that an empty or restored node must reach before it grants the pre-vote. A
    /// restored sender names none.
    pub(super) voters: Option<Vec<BrokerId>>,
    /// The address that the sender advertises, if it asks for a pre-vote.
    pub(super) address: Option<String>,
}

#[derive(Debug)]
pub(super) struct ProbeResponse {
    pub(super) state: VoteResponse,
    /// Whether the pre-vote is granted.
    pub(super) granted: Option<bool>,
}

/// An AppendEntries request.
#[derive(Debug)]
pub(super) struct Append {
    pub(super) request: AppendEntriesRequest,
    /// The token of the follower's previous response.
    pub(super) token: LeaseToken,
    pub(super) has_majority: bool,
    /// A part of a larger request, whose entries follow the same previous log id.
    pub(super) chunk: Option<Chunk>,
}

/// What a follower did with an AppendEntries request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppendOutcome {
    Success,
    /// Its log lacks the previous log id.
    Conflict,
    HigherVote(Vote),
}

#[derive(Debug)]
pub(super) struct AppendResponse {
    pub(super) outcome: AppendOutcome,
    pub(super) token: LeaseToken,
}

/// A part of a snapshot.
#[derive(Debug)]
pub(super) struct SnapshotChunk {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    /// With the vote, it identifies the bytes of the snapshot.
    pub(super) id: String,
    pub(super) position: u64,
    pub(super) data: Bytes,
    pub(super) is_last: bool,
}

/// The response to [`Request::Write`]: the base is outdated, and the image is at this offset.
#[derive(Debug)]
pub(super) struct StaleResponse(pub(super) Offset);

/// The status of the quorum, as its leader knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The leader; -1 if the node that responded is not the leader.
    pub leader: i32,
    /// The leader's term.
    pub epoch: i32,
    /// The number of committed entries, which is the high watermark.
    pub committed: i64,
    /// The voters, in ascending order.
    pub voters: Vec<ReplicaProgress>,
    /// The nodes that replicate the log without a vote.
    pub observers: Vec<ReplicaProgress>,
}

/// How far one node has replicated the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The node.
    pub id: BrokerId,
    /// The number of entries that it has.
    pub log_end_offset: i64,
    /// The milliseconds since it last acknowledged a request; -1 if it never has.
    pub silent_ms: i64,
}

impl QuorumStatus {
    /// The index up to which a node must apply the log in order to have all that was committed
    /// `age_ms` ago. `None` unless a majority has followed the leader since then, because it may
    /// have been deposed before.
    ///
    /// This is the leader's last entry, since a new leader does not know yet which are committed.
    pub(super) fn read_index(&self, age_ms: u64) -> Option<u64> {
        let has_followed =
            |voter: &&ReplicaProgress| u64::try_from(voter.silent_ms).is_ok_and(|ms| ms <= age_ms);
        if self.voters.iter().filter(has_followed).count() <= self.voters.len() / 2 {
            return None;
        }
        let leader = self.voters.iter().find(|voter| voter.id.0 == self.leader)?;
        u64::try_from(leader.log_end_offset).ok()?.checked_sub(1)
    }
}

impl Default for QuorumStatus {
    fn default() -> Self {
        Self { leader: -1, epoch: 0, committed: 0, voters: Vec::new(), observers: Vec::new() }
    }
}

/// Why a message cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecodeError {
    /// The bytes are not a valid message.
    Malformed,
    /// An entry raises the metadata level above that of this build.
    UnsupportedLevel(MetadataLevel),
}

impl From<FieldError> for DecodeError {
    fn from(_: FieldError) -> Self {
        Malformed
    }
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        match error {
            Malformed => io::ErrorKind::InvalidData.into(),
            DecodeError::UnsupportedLevel(level) => {
                Self::new(io::ErrorKind::Unsupported, CodecError::UnsupportedLevel(level))
            }
        }
    }
}

type Tags = Vec<(u32, Writer)>;
type Fields<'a> = Reader<'a, DecodeError>;
type Read<T> = Result<T, DecodeError>;

fn tag(number: u32, put: impl FnOnce(&mut Writer)) -> (u32, Writer) {
    let mut field = Writer::default();
    put(&mut field);
    (number, field)
}

fn voters_tag(voters: &[BrokerId]) -> (u32, Writer) {
    tag(0, |out| out.list(voters, |out, id| out.i32(id.0)))
}

fn address_tag(address: &str) -> (u32, Writer) {
    tag(2, |out| out.string(address))
}

fn put_vote(out: &mut Writer, vote: &Vote) {
    out.i64(term_of(vote).cast_signed());
    out.i32(candidate_of(vote).0);
    out.bool(vote.is_committed());
}

fn read_vote(fields: &mut Fields<'_>) -> Read<Vote> {
    let (term, node) = (fields.i64()?.cast_unsigned(), BrokerId(fields.i32()?));
    let node = node_id(node);
    let is_committed = fields.bool()?;
    Ok(if is_committed { Vote::new_committed(term, node) } else { Vote::new(term, node) })
}

fn put_id(out: &mut Writer, id: Option<&LogId>) {
    out.i64(id.map_or(-1, |id| offset_of(id).0));
    out.i64(id.map_or(-1, |id| epoch_of(id).0.into()));
}

fn read_id(fields: &mut Fields<'_>) -> Read<Option<LogId>> {
    let (offset, epoch) = (fields.i64()?, fields.i64()?);
    let epoch = i32::try_from(epoch).map_err(|_| Malformed)?;
    Ok((offset >= 0).then(|| log_id(Offset(offset), LeaderEpoch(epoch))))
}

fn put_token(out: &mut Writer, token: LeaseToken) {
    out.i64(token.process.cast_signed());
    out.i64(token.at_ms.cast_signed());
}

fn read_token(fields: &mut Fields<'_>) -> Read<LeaseToken> {
    let (process, at_ms) = (fields.i64()?.cast_unsigned(), fields.i64()?.cast_unsigned());
    Ok(LeaseToken { process, at_ms })
}

fn read_entry(bytes: &[u8]) -> Read<Entry> {
    let (offset, epoch, entry) = decode_entry(bytes).map_err(|error| match error {
        EntryError::Codec(CodecError::UnsupportedLevel(level)) => {
            DecodeError::UnsupportedLevel(level)
        }
        _ => Malformed,
    })?;
    Ok(from_log_entry(offset, epoch, entry))
}

fn read_bytes<'a>(fields: &mut Fields<'a>) -> Read<&'a [u8]> {
    let length = fields.count()?;
    fields.take(length)
}

fn put_membership(out: &mut Writer, membership: &StoredMembership) {
    let at = membership.log_id();
    put_id(out, at.as_ref());
    let entry = LogEntry::Membership(to_membership(membership.membership()));
    let (offset, epoch) =
        at.as_ref().map_or((Offset::ZERO, LeaderEpoch(0)), |id| (offset_of(id), epoch_of(id)));
    out.bytes(&encode_entry(&entry, offset, epoch, 0));
}

fn read_membership(fields: &mut Fields<'_>) -> Read<StoredMembership> {
    let at = read_id(fields)?;
    match decode_entry(read_bytes(fields)?) {
        Ok((_, _, LogEntry::Membership(voters))) => {
            Ok(StoredMembership::new(at, from_membership(&voters)))
        }
        _ => Err(Malformed),
    }
}

fn put_append(out: &mut Writer, append: &Append, wall_ms: i64) -> Tags {
    let Append { request, token, has_majority, chunk } = append;
    put_vote(out, &request.vote);
    put_id(out, request.prev_log_id.as_ref());
    out.list(&request.entries, |out, entry| {
        out.bytes(&to_batch(entry, candidate_of(&request.vote), &[], wall_ms));
    });
    put_id(out, request.leader_commit.as_ref());
    put_token(out, *token);
    let chunk = chunk.as_ref().map(|chunk| {
        tag(1, |out| {
            out.i64(chunk.transfer.cast_signed());
            out.i64(chunk.position.cast_signed());
            out.bool(chunk.is_last);
            out.bytes(&chunk.data);
        })
    });
    (!has_majority).then(|| tag(0, |_| {})).into_iter().chain(chunk).collect()
}

fn read_append(fields: &mut Fields<'_>) -> Read<Request> {
    let request = AppendEntriesRequest {
        vote: read_vote(fields)?,
        prev_log_id: read_id(fields)?,
        entries: fields.list(|fields| read_entry(read_bytes(fields)?))?,
        leader_commit: read_id(fields)?,
    };
    let mut append =
        Append { request, token: read_token(fields)?, has_majority: true, chunk: None };
    fields.tagged(|tag, field| {
        match tag {
            0 => append.has_majority = false,
            1 => {
                append.chunk = Some(Chunk {
                    transfer: field.i64()?.cast_unsigned(),
                    position: field.i64()?.cast_unsigned(),
                    is_last: field.bool()?,
                    data: Bytes::copy_from_slice(read_bytes(field)?),
                });
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(Request::Append(append))
}

fn read_vote_request(fields: &mut Fields<'_>) -> Read<Request> {
    let (vote, last_log_id) = (read_vote(fields)?, read_id(fields)?);
    let (mut voters, mut pre_vote_term, mut address) = (None, None, None);
    fields.tagged(|tag, field| {
        match tag {
            0 => voters = Some(field.list(|field| field.i32().map(BrokerId))?),
            1 => pre_vote_term = Some(field.i64()?.cast_unsigned()),
            2 => address = Some(field.string()?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(match term_of(&vote) {
        0 => Request::Probe(Probe {
            sender: candidate_of(&vote),
            last_log_id,
            pre_vote_term,
            voters,
            address,
        }),
        _ => Request::Vote {
            request: VoteRequest::new(vote, last_log_id),
            voters: voters.ok_or(Malformed)?,
            address,
        },
    })
}

fn read_write(fields: &mut Fields<'_>) -> Read<Request> {
    let (base, has_records) = (Offset(fields.i64()?), fields.bool()?);
    let records = match has_records.then(|| read_bytes(fields)).transpose()?.map(decode_entry) {
        None => Vec::new(),
        Some(Ok((_, _, LogEntry::Records(records)))) => records,
        Some(_) => return Err(Malformed),
    };
    Ok(Request::Write { base, is_no_op: records == [MetadataRecord::NoOp] })
}

impl Request {
    pub(super) fn encode(&self, wall_ms: i64) -> Bytes {
        let (mut out, mut tags) = (Writer::default(), Tags::new());
        match self {
            Self::Vote { request, voters, address } => {
                out.i8(0);
                put_vote(&mut out, &request.vote);
                put_id(&mut out, request.last_log_id.as_ref());
                tags.push(voters_tag(voters));
                tags.extend(address.as_deref().map(address_tag));
            }
            Self::Probe(Probe { sender, last_log_id, pre_vote_term, voters, address }) => {
                out.i8(0);
                put_vote(&mut out, &Vote::new(0, node_id(*sender)));
                put_id(&mut out, last_log_id.as_ref());
                tags.extend(voters.as_deref().map(voters_tag));
                tags.extend(pre_vote_term.map(|term| tag(1, |out| out.i64(term.cast_signed()))));
                tags.extend(address.as_deref().map(address_tag));
            }
            Self::Append(append) => {
                out.i8(1);
                tags = put_append(&mut out, append, wall_ms);
            }
            Self::Snapshot(request) => {
                out.i8(2);
                put_vote(&mut out, &request.vote);
                put_id(&mut out, request.meta.last_log_id.as_ref());
                put_membership(&mut out, &request.meta.last_membership);
                out.string(&request.id);
                out.i64(request.position.cast_signed());
                out.bytes(&request.data);
                out.bool(request.is_last);
            }
            Self::Write { .. } => unreachable!("only the leader proposes"),
            Self::Status => out.i8(4),
            Self::SetRole { node, role } => {
                out.i8(5);
                out.i32(node.0);
                out.i8(match role {
                    QuorumRole::Voter => 0,
                    QuorumRole::Observer => 1,
                    QuorumRole::NonMember => 2,
                });
            }
        }
        out.tagged(tags);
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Read<Self> {
        let fields = &mut Fields::new(bytes);
        let request = match fields.i8()? {
            0 => return read_vote_request(fields),
            1 => return read_append(fields),
            2 => Self::Snapshot(SnapshotChunk {
                vote: read_vote(fields)?,
                meta: SnapshotMeta {
                    last_log_id: read_id(fields)?,
                    last_membership: read_membership(fields)?,
                },
                id: fields.string()?,
                position: fields.i64()?.cast_unsigned(),
                data: Bytes::copy_from_slice(read_bytes(fields)?),
                is_last: fields.bool()?,
            }),
            3 => return read_write(fields),
            4 => Self::Status,
            5 => Self::SetRole {
                node: BrokerId(fields.i32()?),
                role: match fields.i8()? {
                    0 => QuorumRole::Voter,
                    1 => QuorumRole::Observer,
                    2 => QuorumRole::NonMember,
                    _ => return Err(Malformed),
                },
            },
            _ => return Err(Malformed),
        };
        fields.no_tagged()?;
        Ok(request)
    }
}

/// The response to a [`Request`].
pub(super) trait Response: Sized {
    /// Writes the fields before the tagged ones.
    fn put(&self, out: &mut Writer);
    /// Reads the fields before the tagged ones.
    fn read(fields: &mut Reader<'_, DecodeError>) -> Read<Self>;

    fn tags(&self) -> Tags {
        Tags::new()
    }

    fn read_tag(&mut self, _tag: u32, _field: &mut Reader<'_, DecodeError>) -> Read<()> {
        Ok(())
    }

    fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        self.put(&mut out);
        out.tagged(self.tags());
        out.into()
    }

    fn decode(bytes: &[u8]) -> Read<Self> {
        let fields = &mut Fields::new(bytes);
        let mut response = Self::read(fields)?;
        fields.tagged(|tag, field| response.read_tag(tag, field))?;
        Ok(response)
    }
}

impl Response for ProbeResponse {
    fn put(&self, out: &mut Writer) {
        self.state.put(out);
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        Ok(Self { state: VoteResponse::read(fields)?, granted: None })
    }

    fn tags(&self) -> Tags {
        self.granted.map(|granted| tag(0, |out| out.bool(granted))).into_iter().collect()
    }

    fn read_tag(&mut self, tag: u32, field: &mut Fields<'_>) -> Read<()> {
        if tag == 0 {
            self.granted = Some(field.bool()?);
        }
        Ok(())
    }
}

impl Response for VoteResponse {
    fn put(&self, out: &mut Writer) {
        out.bool(self.vote_granted);
        put_vote(out, &self.vote);
        put_id(out, self.last_log_id.as_ref());
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        let vote_granted = fields.bool()?;
        Ok(Self { vote_granted, vote: read_vote(fields)?, last_log_id: read_id(fields)? })
    }
}

impl Response for AppendResponse {
    fn put(&self, out: &mut Writer) {
        match &self.outcome {
            AppendOutcome::Success => out.i8(0),
            AppendOutcome::Conflict => out.i8(2),
            AppendOutcome::HigherVote(vote) => {
                out.i8(3);
                put_vote(out, vote);
            }
        }
        put_token(out, self.token);
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        let outcome = match fields.i8()? {
            0 => AppendOutcome::Success,
            2 => AppendOutcome::Conflict,
            3 => AppendOutcome::HigherVote(read_vote(fields)?),
            _ => return Err(Malformed),
        };
        Ok(Self { outcome, token: read_token(fields)? })
    }

    fn tags(&self) -> Tags {
        vec![tag(0, |_| {})]
    }
}

/// The response to a chunk of a snapshot: the follower's vote. The error is the position that was
/// expected instead; the leader then starts over.
pub(super) type SnapshotResponse = Result<Vote, u64>;

impl Response for SnapshotResponse {
    fn put(&self, out: &mut Writer) {
        out.i8(i8::from(self.is_err()));
        match self {
            Ok(vote) => put_vote(out, vote),
            Err(expected) => out.i64(expected.cast_signed()),
        }
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        match fields.i8()? {
            0 => Ok(Ok(read_vote(fields)?)),
            1 => Ok(Err(fields.i64()?.cast_unsigned())),
            _ => Err(Malformed),
        }
    }
}

fn put_progress(out: &mut Writer, replica: &ReplicaProgress) {
    out.i32(replica.id.0);
    out.i64(replica.log_end_offset);
    out.i64(replica.silent_ms);
}

fn read_progress(fields: &mut Fields<'_>) -> Read<ReplicaProgress> {
    let id = BrokerId(fields.i32()?);
    Ok(ReplicaProgress { id, log_end_offset: fields.i64()?, silent_ms: fields.i64()? })
}

impl Response for QuorumStatus {
    fn put(&self, out: &mut Writer) {
        out.i32(self.leader);
        out.i32(self.epoch);
        out.i64(self.committed);
        out.list(&self.voters, put_progress);
        out.list(&self.observers, put_progress);
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        Ok(Self {
            leader: fields.i32()?,
            epoch: fields.i32()?,
            committed: fields.i64()?,
            voters: fields.list(read_progress)?,
            observers: fields.list(read_progress)?,
        })
    }
}

impl Response for Result<(), RoleChangeError> {
    fn put(&self, out: &mut Writer) {
        out.i8(match self {
            Ok(()) => 0,
            Err(RoleChangeError::Unavailable) => 1,
            Err(RoleChangeError::NotObserver) => 2,
            Err(RoleChangeError::Unchanged) => 3,
            Err(RoleChangeError::LastVoter) => 4,
        });
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        Ok(match fields.i8()? {
            0 => Ok(()),
            1 => Err(RoleChangeError::Unavailable),
            2 => Err(RoleChangeError::NotObserver),
            3 => Err(RoleChangeError::Unchanged),
            4 => Err(RoleChangeError::LastVoter),
            _ => return Err(Malformed),
        })
    }
}

impl StaleResponse {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.i8(1);
        out.i64(self.0.0);
        out.no_tagged();
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vote (term 3, node 1, committed), as 0.4.0 encodes it.
    const VOTE: [u8; 13] = [0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 1, 1];
    const NO_LOG_ID: [u8; 16] = [0xff; 16];

    #[test]
    fn the_previous_release_has_the_same_bytes() {
        let heartbeat = [&[1][..], &VOTE, &NO_LOG_ID, &[1], &NO_LOG_ID, &[0; 16], &[0]].concat();
        let request = Request::decode(&heartbeat).unwrap();
        assert!(matches!(request, Request::Append(Append { has_majority: true, chunk: None, .. })));
        assert_eq!(request.encode(0), heartbeat);
        let accepts_chunks = [&[0; 17][..], &[1, 0, 0]].concat();
        assert_eq!(AppendResponse::decode(&accepts_chunks).unwrap().encode(), accepts_chunks);
        assert_eq!(*StaleResponse(Offset(9)).encode(), [1, 0, 0, 0, 0, 0, 0, 0, 9, 0]);
    }

    #[test]
    fn an_entry_above_the_supported_level_says_so() {
        let name = ottla_metadata::METADATA_LEVEL_FEATURE.to_owned();
        let entry = LogEntry::Records(vec![MetadataRecord::FeatureLevel { name, level: 99 }]);
        let bytes = encode_entry(&entry, Offset(1), LeaderEpoch(1), 0);
        let error = io::Error::from(read_entry(&bytes).unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        assert!(error.to_string().contains("metadata level 99"), "{error}");
    }

    #[test]
    fn a_truncated_request_is_malformed() {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(3, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let chunk = Some(Chunk { transfer: 1, position: 2, is_last: true, data: "abc".into() });
        let token = LeaseToken::default();
        let append = Append { request, token, has_majority: false, chunk: chunk.clone() };
        let bytes = Request::Append(append).encode(0);
        let Ok(Request::Append(decoded)) = Request::decode(&bytes) else { panic!("malformed") };
        assert_eq!((decoded.has_majority, decoded.chunk), (false, chunk));
        for length in 0..bytes.len() {
            assert!(Request::decode(&bytes[..length]).is_err(), "{length}");
        }
    }
}
