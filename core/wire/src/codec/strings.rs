//! Strings in requests: their length limit, and the replacement of bytes that are not UTF-8.
//!
//! The string length limit, `LONGEST_TEXT`, is the most that non-flexible API versions can encode
//! and Java clients can read. Flexible versions could carry far longer strings. Once accepted, such
//! a string would appear in responses to every client, and Kafka's own clients could not parse
//! those responses.
//!
//! Invalid UTF-8 is replaced by U+FFFD because Kafka does the same, so clients that send ids in
//! another encoding work with Kafka.

use std::any::Any;
use std::borrow::Cow;

use bytes::Bytes;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, EnvelopeRequest, JoinGroupRequest, ProduceRequest,
    SaslAuthenticateRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::WireError;
use crate::base::HashMap;

/// The maximum length of a string in a request, a response or the metadata, in bytes.
pub const LONGEST_TEXT: usize = i16::MAX as usize;

/// Copies a string for a field of a message.
#[must_use]
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Visits the bytes fields of a request. Only these of the supported requests have any.
fn each_byte_field(message: &mut dyn Any, mut visit: impl FnMut(&mut Bytes)) {
    if let Some(request) = message.downcast_mut::<ProduceRequest>() {
        let partitions = request.topic_data.iter_mut().flat_map(|topic| &mut topic.partition_data);
        partitions.filter_map(|partition| partition.records.as_mut()).for_each(visit);
    } else if let Some(request) = message.downcast_mut::<JoinGroupRequest>() {
        request.protocols.iter_mut().map(|protocol| &mut protocol.metadata).for_each(visit);
    } else if let Some(request) = message.downcast_mut::<SyncGroupRequest>() {
        request.assignments.iter_mut().map(|member| &mut member.assignment).for_each(visit);
    } else if let Some(request) = message.downcast_mut::<EnvelopeRequest>() {
        visit(&mut request.request_data);
        request.request_principal.iter_mut().for_each(&mut visit);
        visit(&mut request.client_host_address);
    } else if let Some(request) = message.downcast_mut::<SaslAuthenticateRequest>() {
        visit(&mut request.auth_bytes);
    } else if let Some(request) = message.downcast_mut::<AlterUserScramCredentialsRequest>() {
        for upsertion in &mut request.upsertions {
            visit(&mut upsertion.salt);
            visit(&mut upsertion.salted_password);
        }
    }
}

/// Counts the bytes fields of a request that exceed the string limit.
pub(super) fn long_byte_fields(message: &mut dyn Any) -> usize {
    let mut long = 0;
    each_byte_field(message, |bytes| long += usize::from(bytes.len() > LONGEST_TEXT));
    long
}

/// Reads a client id. Replacement characters take three bytes each, so the result is cut to the
/// string limit: a client id is only a label, and is stored with the client's group membership.
pub(super) fn client_id_at(frame: &Bytes, id: &[u8]) -> StrBytes {
    StrBytes::from_utf8(frame.slice_ref(id)).unwrap_or_else(|_| {
        let mut text = String::from_utf8_lossy(id).into_owned();
        let end = (0..=LONGEST_TEXT).rev().find(|end| text.is_char_boundary(*end));
        text.truncate(end.unwrap_or(0));
        StrBytes::from_string(text)
    })
}

/// The fields of one request in which invalid UTF-8 was replaced.
///
/// The buffer that feeds the decoder cannot tell strings from bytes fields, so invalid UTF-8 is
/// replaced in both while decoding, and the bytes fields get their original contents back
/// afterwards.
#[derive(Debug, Default)]
pub(super) struct Replacements {
    /// Keyed by the memory address of the replacement bytes. The entry keeps those bytes allocated,
    /// so no other field can have that address.
    fields: HashMap<usize, Replacement>,
}

#[derive(Debug)]
struct Replacement {
    original: Bytes,
    replaced: Bytes,
}

impl Replacements {
    /// Returns `original` as valid UTF-8, unless it is too long to be a string.
    pub(super) fn replace(&mut self, original: Bytes) -> Bytes {
        if original.len() > LONGEST_TEXT {
            return original;
        }
        let Cow::Owned(text) = String::from_utf8_lossy(&original) else { return original };
        let replaced = Bytes::from(text);
        let address = replaced.as_ptr().addr();
        self.fields.insert(address, Replacement { original, replaced: replaced.clone() });
        replaced
    }

    /// Gives the bytes fields of `message` their original contents back. Fails if replacing invalid
    /// UTF-8 made a string longer than `LONGEST_TEXT`.
    pub(super) fn restore_byte_fields(mut self, message: &mut dyn Any) -> Result<(), WireError> {
        each_byte_field(message, |bytes| {
            if let Some(field) = self.fields.remove(&bytes.as_ptr().addr()) {
                *bytes = field.original;
            }
        });
        match self.fields.values().any(|field| field.replaced.len() > LONGEST_TEXT) {
            true => Err(WireError::Text),
            false => Ok(()),
        }
    }
}
