//! The client side of the NATS wire protocol: in-place parsing and encoding of operations.
//!
//! ```text
//! server → client   INFO {…}␍␊   PING␍␊   PONG␍␊   +OK␍␊   -ERR '…'␍␊
//!                   MSG subject sid [reply] length␍␊payload␍␊
//!                   HMSG subject sid [reply] headers length␍␊NATS/1.0[ status]␍␊…␍␊␍␊payload␍␊
//! client → server   CONNECT {…}␍␊   SUB subject sid␍␊   PING␍␊   PONG␍␊
//!                   PUB subject reply length␍␊payload␍␊
//!                   HPUB subject reply headers length␍␊NATS/1.0␍␊key: value␍␊␍␊payload␍␊
//! ```
//! In an operation with headers, `length` covers both the headers and the payload.

use std::ops::Range;

use bytes::BufMut;

/// The maximum accepted line length. INFO may list many servers.
const MAX_LINE_BYTES: usize = 64 * 1024;
/// The maximum accepted payload size.
const MAX_PAYLOAD_BYTES: usize = 64 * 1024 * 1024;

/// The error for bytes that are not a valid operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// The byte ranges of a message's parts, relative to the start of the operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Message {
    /// The subject that the message was published to. For a consumer's deliveries this is the
    /// stream's subject, not the subscribed one.
    pub(super) subject: Range<usize>,
    /// The subscription id.
    pub(super) subscription: usize,
    /// The reply subject; empty if there is none.
    pub(super) reply: Range<usize>,
    /// The headers; empty if there are none.
    pub(super) headers: Range<usize>,
    pub(super) payload: Range<usize>,
}

/// An operation sent by a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Server information, as JSON.
    Info(Range<usize>),
    Message(Message),
    Ping,
    Pong,
    Ok,
    /// The reason for closing the connection or rejecting an operation.
    Error(Range<usize>),
}

/// Parses the first operation in `bytes` and returns it with its length, or `None` if it is
/// incomplete.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Operation, usize)>, Malformed> {
    let Some(newline) = bytes.iter().take(MAX_LINE_BYTES).position(|byte| *byte == b'\n') else {
        return if bytes.len() < MAX_LINE_BYTES { Ok(None) } else { Err(Malformed) };
    };
    let line = bytes.get(..newline).and_then(|line| line.strip_suffix(b"\r")).ok_or(Malformed)?;
    let after = newline + 1;
    let name_end = line.iter().position(|byte| *byte == b' ').unwrap_or(line.len());
    let rest = (name_end + 1).min(line.len())..line.len();
    let (operation, length) = match line.get(..name_end).ok_or(Malformed)? {
        b"MSG" => return message(bytes, line, rest, after, false),
        b"HMSG" => return message(bytes, line, rest, after, true),
        b"PING" => (Operation::Ping, after),
        b"PONG" => (Operation::Pong, after),
        b"+OK" => (Operation::Ok, after),
        b"INFO" => (Operation::Info(rest), after),
        b"-ERR" => (Operation::Error(rest), after),
        _ => return Err(Malformed),
    };
    Ok(Some((operation, length)))
}

fn message(
    bytes: &[u8],
    line: &[u8],
    rest: Range<usize>,
    after: usize,
    with_headers: bool,
) -> Result<Option<(Operation, usize)>, Malformed> {
    let mut words: [Range<usize>; 5] = Default::default();
    let mut count = 0;
    let mut begin = rest.start;
    for end in rest.start..=rest.end {
        if line.get(end).is_none_or(|byte| *byte == b' ') {
            if end > begin {
                *words.get_mut(count).ok_or(Malformed)? = begin..end;
                count += 1;
            }
            begin = end + 1;
        }
    }
    let [subject, subscription, third, fourth, fifth] = words;
    let nothing = 0..0;
    let number = |range: &Range<usize>| digits(line.get(range.clone()).unwrap_or_default());
    let subscription = number(&subscription).ok_or(Malformed)?;
    let (reply, header, total) = match (with_headers, count) {
        (false, 3) => (nothing, 0, number(&third)),
        (false, 4) => (third, 0, number(&fourth)),
        (true, 4) => (nothing, number(&third).ok_or(Malformed)?, number(&fourth)),
        (true, 5) => (third, number(&fourth).ok_or(Malformed)?, number(&fifth)),
        _ => return Err(Malformed),
    };
    let total =
        total.filter(|total| *total <= MAX_PAYLOAD_BYTES && header <= *total).ok_or(Malformed)?;
    let end = after + total;
    match bytes.get(end..end + 2) {
        None => Ok(None),
        Some(b"\r\n") => {
            let (headers, payload) = (after..after + header, after + header..end);
            let message = Message { subject, subscription, reply, headers, payload };
            Ok(Some((Operation::Message(message), end + 2)))
        }
        Some(_) => Err(Malformed),
    }
}

fn digits(bytes: &[u8]) -> Option<usize> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

/// Returns the status in the first header line, such as `503 No Responders`, or `None` if there is
/// no status.
pub(super) fn status(headers: &[u8]) -> Option<&str> {
    let line = headers.split(|byte| *byte == b'\r').next()?;
    let text = std::str::from_utf8(line.strip_prefix(b"NATS/1.0")?).ok()?.trim();
    (!text.is_empty()).then_some(text)
}

/// Returns the stream sequence number in a publish acknowledgement, or `None` if it reports an
/// error.
pub(super) fn acknowledged(payload: &[u8]) -> Option<u64> {
    const FIELD: &[u8] = b"\"seq\":";
    // an error response starts with the error, followed by a sequence number of 0
    if payload.starts_with(b"{\"error\"") {
        return None;
    }
    let at = payload.windows(FIELD.len()).position(|window| window == FIELD)?;
    let rest = payload.get(at + FIELD.len()..)?.trim_ascii_start();
    let length = rest.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(rest.len());
    std::str::from_utf8(rest.get(..length)?).ok()?.parse().ok()
}

/// Returns the stream sequence number in a delivered message's reply subject, shown as `STREAM` in
/// `$JS.ACK.stream.consumer.deliveries.STREAM.consumer.time.pending`. A server with JetStream
/// domains inserts the domain and the account hash before the stream name, and appends a token.
pub(super) fn delivered(reply: &[u8]) -> Option<u64> {
    let mut tokens = reply.split(|byte| *byte == b'.');
    let count = reply.iter().filter(|byte| **byte == b'.').count() + 1;
    if (tokens.next()?, tokens.next()?) != (b"$JS", b"ACK") {
        return None;
    }
    // skip the stream, consumer and delivery count, and the domain and hash if present
    let skipped = match count {
        9 => 3,
        11.. => 5,
        _ => return None,
    };
    std::str::from_utf8(tokens.nth(skipped)?).ok()?.parse().ok()
}

/// Encodes a PUB operation, or an HPUB if there are `headers`.
pub(super) fn publish(
    subject: &str,
    reply: &str,
    headers: &[(String, String)],
    payload: &[u8],
) -> Vec<u8> {
    let mut out = Vec::with_capacity(payload.len() + 128);
    let line = if headers.is_empty() {
        format!("PUB {subject} {reply} {}\r\n", payload.len())
    } else {
        let mut block = String::from("NATS/1.0\r\n");
        headers.iter().for_each(|(key, value)| block.extend([key, ": ", value, "\r\n"]));
        block.push_str("\r\n");
        let total = block.len() + payload.len();
        format!("HPUB {subject} {reply} {} {total}\r\n{block}", block.len())
    };
    out.put_slice(line.as_bytes());
    out.put_slice(payload);
    out.put_slice(b"\r\n");
    out
}

/// The client's handshake operation.
pub(super) const CONNECT: &str = concat!(
    "CONNECT {\"verbose\":false,\"pedantic\":false,\"tls_required\":false,\
     \"name\":\"ottla-bench\",\"lang\":\"rust\",\"version\":\"",
    env!("CARGO_PKG_VERSION"),
    "\",\"protocol\":1,\"echo\":true,\"headers\":true,\"no_responders\":true}\r\n"
);

#[cfg(test)]
#[path = "protocol_tests.rs"]
mod tests;
