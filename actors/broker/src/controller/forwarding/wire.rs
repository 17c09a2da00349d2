//! The encoding of forwarded commands, as the data of an Envelope request.
//!
//! ```text
//! request     0x41 · controller epoch i64 · attempt i64 · lane i8 · batch id · broker epoch i64
//!             · profile · [command with the verdicts on its broker settings; empty if abandoned]
//! response    offset i64 · [response; empty if the command has failed]
//! ```
//!
//! The profile, the commands and the responses are [`Encoded`]. There may be fewer responses than
//! commands: the others are not decided.

use bytes::Bytes;
use ottla_wire::base::Offset;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use uuid::Uuid;

use crate::controller::encoding::Encoded;

/// The first byte of a request. It differs from those of quorum requests and of an observer's poll.
const FORWARDED: u8 = 0x41;

/// Whether the data of an Envelope request holds forwarded commands.
pub(in crate::controller) fn is_forwarded(data: &[u8]) -> bool {
    data.first() == Some(&FORWARDED)
}

/// Whose commands a batch has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::controller) enum Lane {
    /// Those that the node makes for itself.
    Node,
    /// Those of its clients.
    Clients,
}

/// One attempt to have a batch decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// The epoch of the active controller that may decide it.
    pub(super) controller_epoch: u64,
    /// Increases with each request of a process.
    pub(super) attempt: u64,
    pub(super) lane: Lane,
    pub(super) batch: Uuid,
    /// The epoch of the node's last registration that the sender knows of; -1 if there is none.
    pub(super) broker_epoch: i64,
    pub(super) profile: Encoded,
    pub(super) commands: Vec<Encoded>,
}

/// The outcome of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Response {
    /// The offset of the committed entry after which the responses hold.
    pub(super) offset: Offset,
    pub(super) responses: Vec<Encoded>,
}

fn read_encoded(fields: &mut Reader<'_>) -> Result<Encoded, FieldError> {
    let length = fields.count()?;
    Ok(Encoded(Bytes::copy_from_slice(fields.take(length)?)))
}

/// Encodes the responses of a batch, for a receipt.
pub(super) fn encode_responses(responses: &[Encoded]) -> Vec<u8> {
    let mut out = Writer::default();
    out.list(responses, |out, response| out.bytes(&response.0));
    out.into_bytes()
}

pub(super) fn decode_responses(bytes: &[u8]) -> Result<Vec<Encoded>, FieldError> {
    Reader::new(bytes).list(read_encoded)
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.raw(&[FORWARDED]);
        out.i64(self.controller_epoch.cast_signed());
        out.i64(self.attempt.cast_signed());
        out.bool(self.lane == Lane::Clients);
        out.uuid(self.batch);
        out.i64(self.broker_epoch);
        out.bytes(&self.profile.0);
        out.list(&self.commands, |out, command| out.bytes(&command.0));
        out.no_tagged();
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let fields: &mut Reader<'_> = &mut Reader::new(bytes);
        fields.take(size_of_val(&FORWARDED))?;
        Ok(Self {
            controller_epoch: fields.i64()?.cast_unsigned(),
            attempt: fields.i64()?.cast_unsigned(),
            lane: if fields.bool()? { Lane::Clients } else { Lane::Node },
            batch: fields.uuid()?,
            broker_epoch: fields.i64()?,
            profile: read_encoded(fields)?,
            commands: fields.list(read_encoded)?,
        })
    }
}

impl Response {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.i64(self.offset.0);
        out.raw(&encode_responses(&self.responses));
        out.no_tagged();
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut fields: Reader<'_> = Reader::new(bytes);
        Ok(Self { offset: Offset(fields.i64()?), responses: decode_responses(fields.rest())? })
    }
}
