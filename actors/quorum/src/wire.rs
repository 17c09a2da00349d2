//! What voters say to each other, as bytes.
//!
//! ```text
//! request   kind i8 · vote, but for 3 to 5 · …
//!   0 vote      last entry
//!   1 append    entry before · entries, each as it lies in the log · last committed entry ·
//!               stamp of the answer before
//!   2 snapshot  last entry in it · voters, as an entry · id · position i64 · bytes · whether it
//!               ends here
//!   3 write     entry that it follows i64 · whether there are records · those, as an entry
//!   4 standing  nothing more
//!   5 part      node i32 · what it is from now on i8
//! answer    outcome i8 · …; to append also its stamp
//! vote      epoch i64 · node i32 · whether a majority gave it
//! entry     offset i64 (-1: none) · epoch i64
//! stamp     process i64 · milliseconds of its clock i64
//! ```
//!
//! Each ends with tagged fields (KIP-482), so that later versions can say more.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{LogId, SnapshotMeta, StoredMembership, Vote};
use ottla_metadata::{LogEntry, MetadataRecord, decode_entry, encode_entry};
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};

use super::agreement::Stamp;
use super::types::{
    Entry, NodeId, TypeConfig, broker_id, epoch_of, from_log_entry, from_membership, log_id,
    node_id, offset_of, to_log_entry, to_membership,
};
use super::write::Outcome;
use super::{NotChanged, Part, Proposed};

/// What a voter asks of another.
#[derive(Debug)]
pub(super) enum Request {
    Vote(VoteRequest<NodeId>),
    /// With what the answer before was stamped.
    Append(AppendEntriesRequest<TypeConfig>, Stamp),
    Snapshot(InstallSnapshotRequest<TypeConfig>),
    /// Write these records if `base` is the last entry.
    Write {
        base: Offset,
        records: Vec<MetadataRecord>,
    },
    /// How far is everybody?
    Standing,
    /// Give this node another part.
    Part {
        node: BrokerId,
        part: Part,
    },
}

/// How the quorum stands, as its leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Who leads; -1 if whoever was asked does not.
    pub leader: i32,
    /// In which epoch.
    pub epoch: i32,
    /// How many entries are committed.
    pub committed: i64,
    /// The voters: id, how many entries each has, and for how many milliseconds it was not heard;
    /// -1 where that is not known.
    pub voters: Vec<(i32, i64, i64)>,
    /// The same for nodes that do not vote.
    pub observers: Vec<(i32, i64, i64)>,
}

/// The bytes are no message of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Malformed;

impl From<FieldError> for Malformed {
    fn from(_: FieldError) -> Self {
        Self
    }
}

type Fields<'a> = Reader<'a, Malformed>;
type Read<T> = Result<T, Malformed>;

fn put_vote(out: &mut Writer, vote: &Vote<NodeId>) {
    out.i64(vote.leader_id().get_term().cast_signed());
    out.i32(vote.leader_id().voted_for().map_or(-1, |node| broker_id(node).0));
    out.bool(vote.is_committed());
}

fn read_vote(fields: &mut Fields<'_>) -> Read<Vote<NodeId>> {
    let (term, node) = (fields.i64()?.cast_unsigned(), BrokerId(fields.i32()?));
    let node = node_id(node);
    let is_committed = fields.bool()?;
    Ok(if is_committed { Vote::new_committed(term, node) } else { Vote::new(term, node) })
}

fn put_id(out: &mut Writer, id: Option<&LogId<NodeId>>) {
    out.i64(id.map_or(-1, |id| offset_of(id).0));
    out.i64(id.map_or(-1, |id| epoch_of(id).0.into()));
}

fn read_id(fields: &mut Fields<'_>) -> Read<Option<LogId<NodeId>>> {
    let (offset, epoch) = (fields.i64()?, fields.i64()?);
    let epoch = i32::try_from(epoch).map_err(|_| Malformed)?;
    Ok((offset >= 0).then(|| log_id(Offset(offset), LeaderEpoch(epoch))))
}

fn put_stamp(out: &mut Writer, stamp: Stamp) {
    out.i64(stamp.process.cast_signed());
    out.i64(stamp.at_ms.cast_signed());
}

fn read_stamp(fields: &mut Fields<'_>) -> Read<Stamp> {
    let (process, at_ms) = (fields.i64()?.cast_unsigned(), fields.i64()?.cast_unsigned());
    Ok(Stamp { process, at_ms })
}

fn read_entry(bytes: &[u8]) -> Read<Entry> {
    let (offset, epoch, entry) = decode_entry(bytes).map_err(|_| Malformed)?;
    Ok(from_log_entry(offset, epoch, entry))
}

fn read_bytes<'a>(fields: &mut Fields<'a>) -> Read<&'a [u8]> {
    let length = fields.count()?;
    fields.take(length)
}

fn put_membership(out: &mut Writer, membership: &StoredMembership<NodeId, openraft::EmptyNode>) {
    let at = membership.log_id();
    put_id(out, at.as_ref());
    let entry = LogEntry::Membership(to_membership(membership.membership()));
    let (offset, epoch) =
        at.as_ref().map_or((Offset::ZERO, LeaderEpoch(0)), |id| (offset_of(id), epoch_of(id)));
    out.bytes(&encode_entry(&entry, offset, epoch, 0));
}

fn read_membership(fields: &mut Fields<'_>) -> Read<StoredMembership<NodeId, openraft::EmptyNode>> {
    let at = read_id(fields)?;
    match decode_entry(read_bytes(fields)?) {
        Ok((_, _, LogEntry::Membership(voters))) => {
            Ok(StoredMembership::new(at, from_membership(&voters)))
        }
        _ => Err(Malformed),
    }
}

impl Request {
    pub(super) fn encode(&self, wall_ms: i64) -> Bytes {
        let mut out = Writer::default();
        match self {
            Self::Vote(asked) => {
                out.i8(0);
                put_vote(&mut out, &asked.vote);
                put_id(&mut out, asked.last_log_id.as_ref());
            }
            Self::Append(asked, stamp) => {
                out.i8(1);
                put_vote(&mut out, &asked.vote);
                put_id(&mut out, asked.prev_log_id.as_ref());
                let leader = asked.vote.leader_id().voted_for().map_or(BrokerId(-1), broker_id);
                out.list(&asked.entries, |out, entry| {
                    let (offset, epoch) = (offset_of(&entry.log_id), epoch_of(&entry.log_id));
                    let entry = to_log_entry(entry, leader, &[]);
                    out.bytes(&encode_entry(&entry, offset, epoch, wall_ms));
                });
                put_id(&mut out, asked.leader_commit.as_ref());
                put_stamp(&mut out, *stamp);
            }
            Self::Snapshot(asked) => {
                out.i8(2);
                put_vote(&mut out, &asked.vote);
                put_id(&mut out, asked.meta.last_log_id.as_ref());
                put_membership(&mut out, &asked.meta.last_membership);
                out.string(&asked.meta.snapshot_id);
                out.i64(asked.offset.cast_signed());
                out.bytes(&asked.data);
                out.bool(asked.done);
            }
            Self::Standing => out.i8(4),
            Self::Part { node, part } => {
                out.i8(5);
                out.i32(node.0);
                out.i8(match part {
                    Part::Voter => 0,
                    Part::Observer => 1,
                    Part::Nothing => 2,
                });
            }
            Self::Write { base, records } => {
                out.i8(3);
                out.i64(base.0);
                out.bool(!records.is_empty());
                if !records.is_empty() {
                    let entry = LogEntry::Records(records.clone());
                    out.bytes(&encode_entry(&entry, Offset::ZERO, LeaderEpoch(0), wall_ms));
                }
            }
        }
        out.no_tagged();
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Read<Self> {
        let fields = &mut Fields::new(bytes);
        let kind = fields.i8()?;
        let vote = match kind {
            3 => return Self::decode_write(fields),
            4 => return fields.no_tagged().map(|()| Self::Standing),
            5 => {
                let node = BrokerId(fields.i32()?);
                let part = match fields.i8()? {
                    0 => Part::Voter,
                    1 => Part::Observer,
                    2 => Part::Nothing,
                    _ => return Err(Malformed),
                };
                return fields.no_tagged().map(|()| Self::Part { node, part });
            }
            _ => read_vote(fields)?,
        };
        let request = match kind {
            0 => Self::Vote(VoteRequest { vote, last_log_id: read_id(fields)? }),
            1 => {
                let asked = AppendEntriesRequest {
                    vote,
                    prev_log_id: read_id(fields)?,
                    entries: fields.list(|fields| read_entry(read_bytes(fields)?))?,
                    leader_commit: read_id(fields)?,
                };
                Self::Append(asked, read_stamp(fields)?)
            }
            2 => Self::Snapshot(InstallSnapshotRequest {
                vote,
                meta: SnapshotMeta {
                    last_log_id: read_id(fields)?,
                    last_membership: read_membership(fields)?,
                    snapshot_id: fields.string()?,
                },
                offset: fields.i64()?.cast_unsigned(),
                data: read_bytes(fields)?.to_vec(),
                done: fields.bool()?,
            }),
            _ => return Err(Malformed),
        };
        fields.no_tagged()?;
        Ok(request)
    }

    fn decode_write(fields: &mut Fields<'_>) -> Read<Self> {
        let (base, has_records) = (Offset(fields.i64()?), fields.bool()?);
        let records = match has_records.then(|| read_bytes(fields)).transpose()?.map(decode_entry) {
            None => Vec::new(),
            Some(Ok((_, _, LogEntry::Records(records)))) => records,
            Some(_) => return Err(Malformed),
        };
        fields.no_tagged()?;
        Ok(Self::Write { base, records })
    }
}

/// What a voter answers.
pub(super) trait Answer: Sized {
    /// Writes it down.
    fn put(&self, out: &mut Writer);
    /// Reads it.
    fn read(fields: &mut Reader<'_, Malformed>) -> Read<Self>;

    fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        self.put(&mut out);
        out.no_tagged();
        out.into()
    }

    fn decode(bytes: &[u8]) -> Read<Self> {
        let fields = &mut Fields::new(bytes);
        let answer = Self::read(fields)?;
        fields.no_tagged()?;
        Ok(answer)
    }
}

impl Answer for VoteResponse<NodeId> {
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

impl Answer for (AppendEntriesResponse<NodeId>, Stamp) {
    fn put(&self, out: &mut Writer) {
        match &self.0 {
            AppendEntriesResponse::Success => out.i8(0),
            AppendEntriesResponse::PartialSuccess(upto) => {
                out.i8(1);
                put_id(out, upto.as_ref());
            }
            AppendEntriesResponse::Conflict => out.i8(2),
            AppendEntriesResponse::HigherVote(vote) => {
                out.i8(3);
                put_vote(out, vote);
            }
        }
        put_stamp(out, self.1);
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        let answer = match fields.i8()? {
            0 => AppendEntriesResponse::Success,
            1 => AppendEntriesResponse::PartialSuccess(read_id(fields)?),
            2 => AppendEntriesResponse::Conflict,
            3 => AppendEntriesResponse::HigherVote(read_vote(fields)?),
            _ => return Err(Malformed),
        };
        Ok((answer, read_stamp(fields)?))
    }
}

/// A snapshot of which a piece was taken, or the position that was expected instead: then it is
/// sent again from its start.
pub(super) type PieceTaken = Result<InstallSnapshotResponse<NodeId>, u64>;

impl Answer for PieceTaken {
    fn put(&self, out: &mut Writer) {
        out.i8(i8::from(self.is_err()));
        match self {
            Ok(taken) => put_vote(out, &taken.vote),
            Err(expected) => out.i64(expected.cast_signed()),
        }
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        match fields.i8()? {
            0 => Ok(Ok(InstallSnapshotResponse { vote: read_vote(fields)? })),
            1 => Ok(Err(fields.i64()?.cast_unsigned())),
            _ => Err(Malformed),
        }
    }
}

/// How far each of these nodes is.
fn put_states(out: &mut Writer, states: &[(i32, i64, i64)]) {
    out.list(states, |out, (id, end, silent_ms)| {
        out.i32(*id);
        out.i64(*end);
        out.i64(*silent_ms);
    });
}

fn read_states(fields: &mut Fields<'_>) -> Read<Vec<(i32, i64, i64)>> {
    fields.list(|fields| Ok((fields.i32()?, fields.i64()?, fields.i64()?)))
}

impl Answer for Standing {
    fn put(&self, out: &mut Writer) {
        out.i32(self.leader);
        out.i32(self.epoch);
        out.i64(self.committed);
        put_states(out, &self.voters);
        put_states(out, &self.observers);
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        Ok(Self {
            leader: fields.i32()?,
            epoch: fields.i32()?,
            committed: fields.i64()?,
            voters: read_states(fields)?,
            observers: read_states(fields)?,
        })
    }
}

impl Answer for Result<(), NotChanged> {
    fn put(&self, out: &mut Writer) {
        out.i8(match self {
            Ok(()) => 0,
            Err(NotChanged::Later) => 1,
            Err(NotChanged::Unknown) => 2,
            Err(NotChanged::Nothing) => 3,
            Err(NotChanged::Last) => 4,
        });
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        Ok(match fields.i8()? {
            0 => Ok(()),
            1 => Err(NotChanged::Later),
            2 => Err(NotChanged::Unknown),
            3 => Err(NotChanged::Nothing),
            4 => Err(NotChanged::Last),
            _ => return Err(Malformed),
        })
    }
}

impl Answer for Outcome {
    fn put(&self, out: &mut Writer) {
        match self {
            Self::Written(at) => {
                out.i8(0);
                put_id(out, Some(&log_id(at.offset, at.epoch)));
            }
            Self::Late(last) => {
                out.i8(1);
                out.i64(last.0);
            }
            Self::NotLeader => out.i8(2),
            Self::Refused => out.i8(3),
        }
    }

    fn read(fields: &mut Fields<'_>) -> Read<Self> {
        match fields.i8()? {
            0 => {
                let id = read_id(fields)?.ok_or(Malformed)?;
                Ok(Self::Written(Proposed { offset: offset_of(&id), epoch: epoch_of(&id) }))
            }
            1 => Ok(Self::Late(Offset(fields.i64()?))),
            2 => Ok(Self::NotLeader),
            3 => Ok(Self::Refused),
            _ => Err(Malformed),
        }
    }
}
