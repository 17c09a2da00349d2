//! Protects the `kafka-protocol` decoders from excessive element counts in untrusted input.
//!
//! The `kafka-protocol` library preallocates an array for its declared count before reading any
//! element. It bounds the count only by the remaining bytes, though an element may take 200 bytes.
//! `Guard` is the buffer that the library reads from: it passes on the same bytes, but inspects
//! every count first. A count is *large* if it exceeds [`largest_count`]; a small count allocates
//! little, and decoding fails when the input runs out.
//!
//! - **Flexible versions** encode every count and length as an unsigned varint. A large one is
//!   replaced by 1, which means "empty" for arrays, strings and bytes alike. If the library then
//!   reads zero bytes, it was a length, and the library gets the declared bytes; if it reads one
//!   byte, it was the size of a tagged field. Anything else means it was a count, which is
//!   rejected.
//! - **Classic versions** encode counts as 32-bit integers, indistinguishable from other numbers. A
//!   first pass replaces every large one by -2, which is invalid for arrays and bytes. If that pass
//!   succeeds, they were all plain numbers, since a plain number never affects what is read next,
//!   and a second pass decodes the real values. Long byte fields, whose lengths may be large and
//!   valid, are detected as in flexible versions, by substituting 0.
//!
//! Nested arrays that are each within the count limit can still multiply to a huge total, so the
//! guard also limits the number of fields in a whole request.

use std::any::Any;

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};

use super::WireError;
use super::strings::{LONGEST_TEXT, Replacements, long_byte_fields};

/// Declared array counts up to this value are always accepted, however few bytes follow.
const SMALL_COUNT: usize = 4_096;
/// The maximum accepted count, above the size of any array in a legitimate request.
pub const MAX_COUNT: usize = 262_144;
/// The maximum [`RequestSize::fields`]: enough for a Fetch of [`MAX_COUNT`] topics.
pub(super) const MAX_FIELDS: usize = 8 * MAX_COUNT;
/// The maximum [`RequestSize::text_bytes`]: a million partitions with the longest topic name.
const MAX_TEXT_BYTES: usize = 256 << 20;

/// The dimensions of a request that determine the memory needed to serve it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestSize {
    /// The number of 32-bit integers, varints and strings: at least one for each name, partition
    /// or other entry.
    pub fields: usize,
    /// An estimate of the string bytes in the response. Each string's length is counted once, and
    /// again for every 32-bit integer (such as a partition index) up to the next string, because a
    /// topic name may be repeated in the error message of each of its partitions.
    pub text_bytes: usize,
}

/// The largest declared array count that is accepted when `remaining` bytes of input follow it.
fn largest_count(remaining: usize) -> usize {
    SMALL_COUNT.max(remaining.min(MAX_COUNT))
}

/// Decodes a request body; the header version determines the encoding. Invalid UTF-8 in a string
/// is replaced by U+FFFD. A request with a string longer than [`LONGEST_TEXT`] is rejected.
pub fn decode<T: Decodable + HeaderVersion + 'static>(
    body: &mut Bytes,
    version: i16,
) -> Result<T, WireError> {
    request(body, version).map(|(message, _)| message)
}

/// Decodes a request body only to return its `RequestSize`, from which the memory needed to serve
/// it is estimated. Meant for requests that consist mostly of names and numbers.
pub fn measure<T: Decodable + HeaderVersion + 'static>(
    body: &Bytes,
    version: i16,
) -> Result<RequestSize, WireError> {
    let (_, size) = request::<T>(&mut body.clone(), version)?;
    if size.text_bytes > MAX_TEXT_BYTES {
        let announced = i64::try_from(size.text_bytes).unwrap_or(i64::MAX);
        return Err(WireError::Count { announced, remaining: 0 });
    }
    Ok(size)
}

fn request<T: Decodable + HeaderVersion + 'static>(
    body: &mut Bytes,
    version: i16,
) -> Result<(T, RequestSize), WireError> {
    let mut message = None::<T>;
    let seen = request_passes(&mut message, body, version, T::header_version(version))?;
    let mut message = message.ok_or(WireError::Body { version })?;
    let size = check_strings(&mut message, seen)?;
    Ok((message, size))
}

fn request_passes(
    target: &mut dyn Target,
    body: &mut Bytes,
    version: i16,
    header_version: i16,
) -> Result<PassResult, WireError> {
    match passes(target, body, version, header_version, Input::Request) {
        // The `kafka-protocol` crate reports invalid UTF-8 like any other error, so decode again
        // with invalid UTF-8 replaced. Valid requests never need this second attempt.
        Err(WireError::Body { .. }) => {
            passes(target, body, version, header_version, Input::LossyRequest)
        }
        decoded => decoded,
    }
}

fn check_strings(message: &mut dyn Any, seen: PassResult) -> Result<RequestSize, WireError> {
    if let Some(replacements) = seen.replacements {
        replacements.restore_byte_fields(message)?;
    }
    // `seen.long` counts the string and bytes fields longer than `LONGEST_TEXT`. Only bytes fields
    // may be that long, so if they do not account for all of them, a string is too long.
    if seen.long > 0 && seen.long != long_byte_fields(message) {
        return Err(WireError::Text);
    }
    Ok(seen.size)
}

/// Decodes a response body on the client side. The encoding follows from the request's header
/// version, not the response's (ApiVersions always has response header 0).
pub fn decode_response<R: Request>(
    body: &mut Bytes,
    version: i16,
) -> Result<R::Response, WireError> {
    let mut message = None::<R::Response>;
    passes(&mut message, body, version, R::header_version(version), Input::Response)?;
    message.ok_or(WireError::Body { version })
}

/// Holds the decoded message and hides its type, so that the passes are compiled only once.
trait Target {
    /// Replaces the message. Returns false if the input is malformed.
    fn decode(&mut self, guard: &mut Guard, version: i16) -> bool;
}

impl<T: Decodable> Target for Option<T> {
    fn decode(&mut self, guard: &mut Guard, version: i16) -> bool {
        // Free the message of an earlier pass first.
        *self = None;
        *self = T::decode(guard, version).ok();
        self.is_some()
    }
}

/// Runs the decoder as often as the encoding needs, and advances `body` past the message.
fn passes(
    target: &mut dyn Target,
    body: &mut Bytes,
    version: i16,
    header_version: i16,
    input: Input,
) -> Result<PassResult, WireError> {
    let mut pass = |mode, lengths: Vec<usize>| {
        let mut guard = Guard::new(body, mode, input);
        guard.lengths = lengths;
        let is_decoded = target.decode(&mut guard, version);
        let seen = guard.finish()?;
        if is_decoded { Ok(seen) } else { Err(WireError::Body { version }) }
    };
    // Requests use header version 2 from their first flexible version on (KIP-482).
    let seen = if header_version >= 2 {
        pass(Mode::Flexible, Vec::new())?
    } else {
        let mut seen = pass(Mode::Probing, Vec::new())?;
        if seen.undecided {
            pass(Mode::Poisoning, seen.lengths.clone())?;
        }
        if seen.poisoned || seen.undecided {
            seen = pass(Mode::Trusting, seen.lengths)?;
        }
        // Report no overlong strings: in a classic version a string's length has 16 bits, so it
        // cannot exceed `LONGEST_TEXT`.
        PassResult { long: 0, ..seen }
    };
    body.advance(seen.read.min(body.len()));
    Ok(seen)
}

/// The kind of message being decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Input {
    /// A request, which has at most [`MAX_FIELDS`] fields.
    Request,
    /// A request in which invalid UTF-8 is replaced.
    LossyRequest,
    /// A response.
    Response,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// For flexible versions, where every count is a varint: inspect varints, and pass fixed-width
    /// numbers through.
    Flexible,
    /// The first pass over a classic version. A 32-bit number too large to be an accepted array
    /// count is replaced: by 0 if it could be the length of a bytes field, which the decoder's next
    /// read reveals, otherwise by -2, which makes decoding fail if it is a count.
    Probing,
    /// The second pass over a classic version, if the first left doubt. Every 32-bit number too
    /// large to be an accepted array count is replaced by -2, which makes decoding fail if it is a
    /// count. Numbers known to be lengths of bytes fields are exempt.
    Poisoning,
    /// The last pass over a classic version: pass large 32-bit numbers through, because the earlier
    /// passes proved that they are not array counts.
    Trusting,
}

/// What the `Guard` observed during one run of the decoder over a message.
struct PassResult {
    read: usize,
    lengths: Vec<usize>,
    poisoned: bool,
    undecided: bool,
    /// The number of string and bytes fields in a flexible version that exceed the string limit.
    long: usize,
    size: RequestSize,
    replacements: Option<Replacements>,
}

/// A large number in the input for which the decoder was given a small placeholder. The decoder's
/// next read reveals whether the number was a length.
#[derive(Clone, Copy, Debug)]
struct Pending {
    position: usize,
    announced: u64,
}

#[derive(Debug)]
struct Guard {
    bytes: Bytes,
    total: usize,
    mode: Mode,
    pending: Option<Pending>,
    /// How many bytes of the current varint, which has already been checked, the decoder has yet to
    /// read.
    varint_left: usize,
    /// The last varint that was passed through unchanged.
    varint: u64,
    long: usize,
    rejected: Option<WireError>,
    lengths: Vec<usize>,
    poisoned: bool,
    undecided: bool,
    size: RequestSize,
    max_fields: usize,
    /// The length of the last string or bytes field.
    last_text: usize,
    replacements: Option<Replacements>,
}

impl Guard {
    fn new(bytes: &Bytes, mode: Mode, input: Input) -> Self {
        Self {
            bytes: bytes.clone(),
            total: bytes.len(),
            mode,
            pending: None,
            varint_left: 0,
            varint: 0,
            long: 0,
            rejected: None,
            lengths: Vec::new(),
            poisoned: false,
            undecided: false,
            size: RequestSize::default(),
            max_fields: if input == Input::Response { usize::MAX } else { MAX_FIELDS },
            last_text: 0,
            replacements: (input == Input::LossyRequest).then(Replacements::default),
        }
    }

    fn position(&self) -> usize {
        self.total - self.bytes.len()
    }

    fn finish(mut self) -> Result<PassResult, WireError> {
        self.resolve_pending();
        if let Some(refused) = self.rejected {
            return Err(refused);
        }
        let read = self.position();
        let Self { lengths, poisoned, undecided, long, size, replacements, .. } = self;
        Ok(PassResult { read, lengths, poisoned, undecided, long, size, replacements })
    }

    /// Handles a large number that was replaced by a placeholder and turned out not to be a length,
    /// because the decoder did not read bytes next. It may be an array count: reject the message
    /// or, in `Mode::Probing`, leave the decision to another pass.
    fn resolve_pending(&mut self) {
        let Some(pending) = self.pending.take() else { return };
        if self.mode == Mode::Probing {
            self.undecided = true;
        } else {
            self.reject(pending.announced);
        }
    }

    fn reject(&mut self, announced: u64) {
        let announced = i64::try_from(announced).unwrap_or(i64::MAX);
        self.rejected.get_or_insert(WireError::Count { announced, remaining: self.bytes.len() });
    }

    /// Counts a field, and fails if there are too many.
    fn count_field(&mut self) -> Result<(), TryGetError> {
        self.size.fields += 1;
        if self.size.fields > self.max_fields {
            self.reject(self.size.fields as u64);
            return Err(self.read_error());
        }
        Ok(())
    }

    fn read_error(&self) -> TryGetError {
        TryGetError { requested: usize::MAX, available: self.bytes.len() }
    }

    /// Returns the value to give the `kafka-protocol` decoder for a 32-bit `number` in a classic
    /// version: the number itself or, if it would be too large as an array count, a placeholder
    /// that depends on `self.mode`.
    fn substitute(&mut self, position: usize, number: i32) -> i32 {
        let remaining = self.bytes.len();
        let large = usize::try_from(number).ok().filter(|n| *n > largest_count(remaining));
        let Some(announced) = large else { return number };
        let pending = Pending { position, announced: announced as u64 };
        let is_length = self.lengths.binary_search(&position).is_ok();
        match self.mode {
            Mode::Flexible => number,
            Mode::Trusting if !is_length => number,
            Mode::Probing if announced <= remaining => {
                self.pending = Some(pending);
                0
            }
            Mode::Probing | Mode::Poisoning if !is_length => {
                self.poisoned = true;
                -2
            }
            Mode::Probing | Mode::Poisoning | Mode::Trusting => {
                self.pending = Some(pending);
                0
            }
        }
    }

    /// Inspects the varint at the current position. If it is too large to be an accepted array
    /// count, consumes it and returns the placeholder 1 ("empty") for the decoder to read instead;
    /// otherwise returns `None`.
    fn varint(&mut self) -> Result<Option<u8>, TryGetError> {
        self.count_field()?;
        let mut value = 0u64;
        for (at, byte) in self.bytes.iter().take(5).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * at);
            if *byte >= 0x80 {
                continue;
            }
            let remaining = self.bytes.len() - at - 1;
            let max_count = u64::try_from(largest_count(remaining)).unwrap_or(u64::MAX);
            if value <= max_count.saturating_add(1) {
                self.varint_left = at + 1;
                self.varint = value;
                return Ok(None);
            }
            let position = self.position();
            self.bytes.advance(at + 1);
            self.pending = Some(Pending { position, announced: value });
            return Ok(Some(1));
        }
        // The varint is truncated, or too long for 32 bits.
        self.reject(value);
        Err(self.read_error())
    }
}

impl Buf for Guard {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.resolve_pending();
        self.varint_left = 0;
        self.bytes.advance(count);
    }

    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        self.resolve_pending();
        if self.rejected.is_some() {
            return Err(self.read_error());
        }
        if self.mode == Mode::Flexible {
            if self.varint_left == 0
                && let Some(stand_in) = self.varint()?
            {
                return Ok(stand_in);
            }
            self.varint_left = self.varint_left.saturating_sub(1);
        }
        self.bytes.try_get_u8()
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        self.resolve_pending();
        self.varint_left = 0;
        self.count_field()?;
        self.size.text_bytes = self.size.text_bytes.saturating_add(self.last_text);
        let position = self.position();
        let number = self.bytes.try_get_i32()?;
        Ok(self.substitute(position, number))
    }
}

impl ByteBuf for Guard {
    fn peek_bytes(&mut self, range: std::ops::Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.varint_left = 0;
        self.bytes.split_to(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        let is_flexible = self.mode == Mode::Flexible;
        // Tell tagged fields from strings and bytes fields by the preceding varint: for a tagged
        // field it equals the requested `size`, for the others it is `size + 1`.
        let varint = if self.pending.is_some() { 1 } else { self.varint };
        let is_tagged = is_flexible && varint == size as u64;
        let size = match self.pending.take() {
            None => {
                if !is_tagged {
                    self.note_long(size);
                }
                size
            }
            Some(pending) => self.announced_size(pending, size),
        };
        // Count this field towards `max_fields` only in a classic version; in a flexible one, it
        // was already counted when its varint length was read.
        if size > self.bytes.len() || !is_flexible && self.count_field().is_err() {
            return Err(NotEnoughBytesError);
        }
        let mut bytes = self.get_bytes(size);
        if !is_tagged {
            if let Some(replacements) = &mut self.replacements {
                bytes = replacements.replace(bytes);
            }
            self.last_text = bytes.len();
            self.size.text_bytes = self.size.text_bytes.saturating_add(bytes.len());
        }
        Ok(bytes)
    }
}

impl Guard {
    fn note_long(&mut self, length: usize) {
        self.long += usize::from(length > LONGEST_TEXT);
    }

    /// Returns the size that the input really declares for a field whose length was replaced by a
    /// placeholder. `requested` is the size that the decoder derived from that placeholder.
    fn announced_size(&mut self, pending: Pending, requested: usize) -> usize {
        let announced = match (self.mode, requested) {
            // A compact length is the size plus one; a tagged field's size is exact.
            (Mode::Flexible, 0) => {
                let length = pending.announced.saturating_sub(1);
                self.note_long(usize::try_from(length).unwrap_or(usize::MAX));
                length
            }
            (Mode::Flexible, _) => pending.announced,
            _ => {
                if self.mode == Mode::Probing {
                    self.lengths.push(pending.position);
                }
                pending.announced
            }
        };
        usize::try_from(announced).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
