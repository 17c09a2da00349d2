//! The messages between nodes, outside the quorum's own. They must stay compatible with the
//! previous release, which skips unknown tagged fields.
//!
//! ```text
//! Envelope     principal: cluster id · client host address: sender · data
//!   no principal   asks for an introduction
//!   no data        handshake; tag 0, empty: the sender only asks whether its node id is taken
//!   data 0x40 …    an observer's poll: intent i8 · has response bool · response bytes
//!                  · tag 0: the incarnation id of its predecessor, if it has one
//!   data 0x41 …    forwarded commands (`forwarding/wire.rs`)
//!   other data     a quorum request
//! sender           node id i32 · incarnation id · restore id, if it has metadata
//! introduction     cluster id · formed bool · tag 0: the candidacy i8 of a node without metadata
//!                  · tag 1, after a restore: point i64 · superseded timeline · awaited node ids
//! leader hint      host · port u16; comes with NOT_CONTROLLER
//! identity         node id i32 · incarnation id · cluster id; a tagged field of ApiVersions
//! ```

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use ottla_client::{Connection, IDENTITY_TAG};
use ottla_cluster::bootstrap::{Answer, Candidacy};
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{BrokerId, Bug, host_and_port};
use uuid::Uuid;

/// The response of a process to its own request: its settings may list it under any name.
pub(super) const ITSELF: ResponseError = ResponseError::InvalidVoterKey;

/// The response to a process whose node id belongs to another live incarnation.
pub(super) const DUPLICATE: ResponseError = ResponseError::DuplicateBrokerRegistration;

/// The first byte of an observer's poll. Quorum requests begin with a lower one.
const POLL: u8 = 0x40;

const INQUIRY_TAG: i32 = 0;
const PREDECESSOR_TAG: u32 = 0;
const CANDIDACY_TAG: u32 = 0;
pub(super) const ORIGIN_TAG: u32 = 1;

/// What is wrong with a node that has another cluster id.
pub(super) const OTHER_CLUSTER: &str = "it belongs to another cluster: cluster.id in \
     meta.properties must be the same on all nodes, and CLUSTER_ID set on all or none; a node that \
     has never served can start over with empty log directories";

/// The response to a node whose metadata comes from another restore, or from none.
pub(super) const RESTORE_MISMATCH: ResponseError = ResponseError::InconsistentVoterSet;

/// What is wrong with such a node.
pub(super) const OTHER_RESTORE: &str = "it was not restored from the same point as this node: \
     restore all nodes with the same --time and ottla.backup.enable, or start the node that \
     differs with empty log directories";

/// What is wrong with a node whose authorizer rejects this one.
pub(super) const DENIED: &str = "its authorizer denies this node ClusterAction: add the principal \
     that its log names to super.users on every node";

/// Whether an Envelope error code occurs in a healthy cluster: a node has reached itself, or an
/// observer is redirected to the quorum leader.
pub(crate) fn is_routine_envelope_error(code: i16) -> bool {
    code == ITSELF.code() || code == ResponseError::NotController.code()
}

/// A response that has only an error code.
pub(super) fn rejection(error: ResponseError) -> EnvelopeResponse {
    EnvelopeResponse::default().with_error_code(error.code())
}

/// One process of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeIdentity {
    pub(crate) node_id: BrokerId,
    pub(crate) incarnation_id: Uuid,
    pub(crate) cluster_id: Arc<str>,
    /// Tells apart the clusters that restores have left with one cluster id. It is unset while the
    /// node has no metadata, and so may join any of them.
    pub(crate) restore_id: Arc<OnceLock<Uuid>>,
}

impl NodeIdentity {
    /// The value of the tagged field in an ApiVersions response.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.i32(self.node_id.0);
        out.uuid(self.incarnation_id);
        out.string(&self.cluster_id);
        out.into()
    }

    /// The other end of `connection`; `None` if that has no cluster yet, or is no node.
    pub(super) fn of(connection: &Connection) -> Option<Self> {
        let mut fields: Reader<'_> = Reader::new(connection.tagged_field(IDENTITY_TAG)?);
        Some(Self {
            node_id: BrokerId(fields.i32().ok()?),
            incarnation_id: fields.uuid().ok()?,
            cluster_id: fields.string().ok()?.into(),
            restore_id: Arc::default(),
        })
    }

    /// What is wrong if this is not the expected node.
    pub(super) fn mismatch(&self, cluster_id: &str, node_id: BrokerId) -> Option<String> {
        if *self.cluster_id != *cluster_id {
            return Some(OTHER_CLUSTER.to_owned());
        }
        (self.node_id != node_id).then(|| wrong_node(&format!("node {}", self.node_id)))
    }

    /// A request signed by this process.
    pub(super) fn envelope(&self, data: Bytes) -> EnvelopeRequest {
        let restore_id = self.restore_id.get().map_or(&[][..], |id| id.as_bytes().as_slice());
        let sender =
            [&self.node_id.0.to_be_bytes()[..], self.incarnation_id.as_bytes(), restore_id]
                .concat();
        EnvelopeRequest::default()
            .with_request_data(data)
            .with_request_principal(Some(Bytes::copy_from_slice(self.cluster_id.as_bytes())))
            .with_client_host_address(sender.into())
    }

    /// Whether the metadata of the sender of `request` comes from another restore than this node's.
    pub(super) fn is_other_restore(&self, request: &EnvelopeRequest) -> bool {
        let theirs = || {
            let mut fields: Reader<'_> = Reader::new(&request.client_host_address);
            fields.take(size_of::<i32>() + size_of::<Uuid>()).ok()?;
            fields.uuid().ok()
        };
        self.restore_id.get().zip(theirs()).is_some_and(|(own, theirs)| *own != theirs)
    }

    /// A request that only presents this identity.
    pub(super) fn handshake(&self) -> EnvelopeRequest {
        self.envelope(Bytes::new())
    }

    /// The handshake of a process that has not joined the quorum, and so has acknowledged nothing.
    pub(super) fn inquiry(&self) -> EnvelopeRequest {
        self.handshake().with_unknown_tagged_field(INQUIRY_TAG, Bytes::new())
    }
}

/// Whether `request` is an [inquiry](NodeIdentity::inquiry).
pub(super) fn is_inquiry(request: &EnvelopeRequest) -> bool {
    request.unknown_tagged_fields.contains_key(&INQUIRY_TAG)
        && !Bug::InquiryCountsAsRestore.is_planted()
}

/// What is wrong if `found` responds at the address of another node.
pub(super) fn wrong_node(found: &str) -> String {
    format!("{found} responds at this address: its DNS record is stale, or the settings are wrong")
}

/// The process that signed a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sender {
    pub(crate) node_id: BrokerId,
    pub(crate) incarnation_id: Uuid,
}

impl Sender {
    pub(crate) fn of(request: &EnvelopeRequest) -> Option<Self> {
        let mut fields: Reader<'_> = Reader::new(&request.client_host_address);
        Some(Self { node_id: BrokerId(fields.i32().ok()?), incarnation_id: fields.uuid().ok()? })
    }
}

/// The address of a listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.string(&self.host);
        out.u16(self.port);
        out.no_tagged();
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut fields = Reader::<FieldError>::new(bytes);
        Ok(Self { host: fields.string()?, port: fields.u16()? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))
    }
}

/// What a node tells one that has no metadata about its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Introduction {
    /// Empty while the node looks for a cluster itself.
    pub(super) cluster_id: String,
    pub(super) is_formed: bool,
    /// Set by a node that has no metadata and is not forming a cluster yet.
    pub(super) candidacy: Option<Candidacy>,
}

impl Introduction {
    pub(super) fn response(&self) -> EnvelopeResponse {
        self.response_with(None)
    }

    /// The response with the tagged field of a restored cluster.
    pub(super) fn response_with(&self, origin: Option<(u32, Writer)>) -> EnvelopeResponse {
        let mut out = Writer::default();
        out.string(&self.cluster_id);
        out.bool(self.is_formed);
        let candidacy = self.candidacy.map(|candidacy| {
            let mut field = Writer::default();
            field.i8(match candidacy {
                Candidacy::Undecided => 0,
                Candidacy::Forms => 1,
                Candidacy::Joins => 2,
            });
            (CANDIDACY_TAG, field)
        });
        out.tagged(candidacy.into_iter().chain(origin).collect());
        EnvelopeResponse::default().with_response_data(Some(out.into()))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Answer, FieldError> {
        let mut fields: Reader<'_> = Reader::new(bytes);
        let (cluster_id, is_formed, mut candidacy) = (fields.string()?, fields.bool()?, None);
        fields.tagged(|tag, field| {
            if tag == CANDIDACY_TAG {
                candidacy = Some(match field.i8()? {
                    1 => Candidacy::Forms,
                    2 => Candidacy::Joins,
                    _ => Candidacy::Undecided,
                });
            }
            Ok(())
        })?;
        Ok(match candidacy {
            _ if is_formed => Answer::Formed(cluster_id),
            Some(candidacy) => Answer::Empty(candidacy),
            None => Answer::Forming(cluster_id),
        })
    }
}

/// What an observer asks the quorum leader for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PollIntent {
    /// The metadata log.
    Replicate,
    /// The metadata log, and promotion to a voter.
    Vote,
    /// The end of its session: it is a voter, and reachable at its listener.
    Leave,
}

/// An observer's request for the leader's next quorum message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Poll {
    pub(super) intent: PollIntent,
    /// The response to the previous message.
    pub(super) response: Option<Bytes>,
    /// See [`ottla_cluster::liveness::Applicant::predecessor`].
    pub(super) predecessor: Option<Uuid>,
}

impl Poll {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.i8(POLL.cast_signed());
        out.i8(match self.intent {
            PollIntent::Replicate => 0,
            PollIntent::Vote => 1,
            PollIntent::Leave => 2,
        });
        out.bool(self.response.is_some());
        out.bytes(self.response.as_deref().unwrap_or_default());
        let predecessor = self.predecessor.map(|id| {
            let mut field = Writer::default();
            field.uuid(id);
            (PREDECESSOR_TAG, field)
        });
        out.tagged(predecessor.into_iter().collect());
        out.into()
    }

    /// Returns `None` for any other message.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields: Reader<'_> = Reader::new(bytes.strip_prefix(&[POLL])?);
        let intent = match fields.i8().ok()? {
            1 => PollIntent::Vote,
            2 => PollIntent::Leave,
            _ => PollIntent::Replicate,
        };
        let (has_response, length) = (fields.bool().ok()?, fields.count().ok()?);
        let response = Bytes::copy_from_slice(fields.take(length).ok()?);
        let mut predecessor = None;
        let tagged = fields.tagged(|tag, field| {
            if tag == PREDECESSOR_TAG {
                predecessor = Some(field.uuid()?);
            }
            Ok(())
        });
        tagged.ok()?;
        Some(Self { intent, response: has_response.then_some(response), predecessor })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_and_leader_hints_round_trip() {
        for response in [None, Some(Bytes::new()), Some(Bytes::from_static(b"a response"))] {
            for intent in [PollIntent::Replicate, PollIntent::Vote, PollIntent::Leave] {
                let poll =
                    Poll { intent, response: response.clone(), predecessor: Some(Uuid::max()) };
                assert_eq!(Poll::decode(&poll.encode()), Some(poll));
            }
        }
        assert_eq!(Poll::decode(&[1, 2, 3]), None);
        let hint = Address { host: "host".to_owned(), port: 9093 };
        assert_eq!(Address::decode(&hint.encode()), Ok(hint));
    }

    #[test]
    fn the_previous_release_has_the_same_bytes() {
        let poll = Poll { intent: PollIntent::Vote, response: None, predecessor: None };
        assert_eq!(*poll.encode(), [0x40, 1, 0, 1, 0]);
        assert_eq!(Poll::decode(&poll.encode()), Some(poll));
        let encode = |is_formed, candidacy| {
            let introduction = Introduction { cluster_id: "c".to_owned(), is_formed, candidacy };
            introduction.response().response_data.unwrap()
        };
        assert_eq!(*encode(true, None), [2, b'c', 1, 0]);
        assert_eq!(Introduction::decode(&[2, b'c', 0, 0]), Ok(Answer::Forming("c".to_owned())));
        let empty = encode(false, Some(Candidacy::Joins));
        assert!(empty.starts_with(&[2, b'c', 0]));
        assert_eq!(Introduction::decode(&empty), Ok(Answer::Empty(Candidacy::Joins)));
    }
}
