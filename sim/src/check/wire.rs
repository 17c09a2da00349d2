//! Checks the traffic on one connection: each request gets exactly one response, in order, unless
//! it is a Produce request with acks=0.

use std::collections::VecDeque;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tokio::time::Instant;

/// How much of a frame is read: enough for a request's header, and the acks of a Produce request.
const HEAD_SIZE: usize = 64;
/// Where the fields of a frame start.
const API_KEY_AT: usize = 4;
const REQUEST_ID_AT: usize = 8;
const CLIENT_ID_AT: usize = 12;
const RESPONSE_ID_AT: usize = 4;

/// A request this recent does not count as left unanswered when the broker closes the connection,
/// because the broker may close an idle connection just as a request arrives.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// Tracks the requests of a connection that await a response.
#[derive(Debug, Default)]
pub(crate) struct Wire {
    requests: Frames,
    responses: Frames,
    /// The correlation id and arrival time of each pending request.
    pending: VecDeque<(i32, Instant)>,
    /// Whether the client has produced with acks=0. The broker reports a failure of that by closing
    /// the connection, whatever else is pending.
    has_unacknowledged_writes: bool,
}

impl Wire {
    /// Processes bytes written by the client, which arrive at `at`.
    pub(crate) fn on_request_bytes(&mut self, bytes: &[u8], at: Instant) {
        let Self { requests, pending, has_unacknowledged_writes, .. } = self;
        requests.take(bytes, |head| {
            let api_key = i16::from_be_bytes(field(head, API_KEY_AT));
            crate::coverage::note_request(api_key);
            if api_key == ApiKey::Produce as i16 && has_acks_0(head) {
                *has_unacknowledged_writes = true;
            } else {
                pending.push_back((i32::from_be_bytes(field(head, REQUEST_ID_AT)), at));
            }
        });
    }

    /// Processes bytes written by the broker. Returns a violation, if any.
    pub(crate) fn on_response_bytes(&mut self, bytes: &[u8]) -> Option<String> {
        let Self { responses, pending, .. } = self;
        let mut violation = None;
        responses.take(bytes, |head| {
            let id = i32::from_be_bytes(field(head, RESPONSE_ID_AT));
            let next = pending.pop_front().map(|(next, _)| next);
            if next != Some(id) {
                violation = Some(format!("response has correlation id {id}, expected {next:?}"));
            }
        });
        violation
    }

    /// Whether the broker has written only a part of a response.
    pub(crate) fn is_within_response(&self) -> bool {
        self.responses.left > 0 || !self.responses.head.is_empty()
    }

    /// Returns the number of requests that the broker must answer before it closes the connection.
    pub(crate) fn pending(&self) -> usize {
        if self.has_unacknowledged_writes {
            return 0;
        }
        let now = Instant::now();
        self.pending.iter().filter(|(_, at)| *at + GRACE_PERIOD < now).count()
    }
}

fn field<const N: usize>(head: &[u8], at: usize) -> [u8; N] {
    head.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0xff; N])
}

/// Whether the client id of a Produce request in a flexible version is followed by no tagged
/// fields, no transactional id and acks=0, which are all encoded as zeros.
fn has_acks_0(head: &[u8]) -> bool {
    let client_id = usize::try_from(i16::from_be_bytes(field(head, CLIENT_ID_AT))).unwrap_or(0);
    field(head, CLIENT_ID_AT + 2 + client_id) == [0; 4]
}

/// A parser for a stream of frames that reads only their first bytes.
#[derive(Debug, Default)]
struct Frames {
    head: Vec<u8>,
    /// The number of bytes of the current frame that remain after its head.
    left: usize,
}

impl Frames {
    /// Consumes the next bytes of the stream, and calls `each` with the head of each frame.
    fn take(&mut self, mut bytes: &[u8], mut each: impl FnMut(&[u8])) {
        loop {
            let skipped = self.left.min(bytes.len());
            self.left -= skipped;
            let Some((next, later)) = bytes[skipped..].split_first() else { return };
            self.head.push(*next);
            bytes = later;
            let Ok(length) = usize::try_from(i32::from_be_bytes(field(&self.head, 0))) else {
                continue;
            };
            if self.head.len() == HEAD_SIZE.min(4 + length) {
                each(&self.head);
                self.left = 4 + length - self.head.len();
                self.head.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: i32, body: usize) -> Vec<u8> {
        let length = i32::try_from(8 + body).expect("the length fits");
        let mut bytes = length.to_be_bytes().to_vec();
        bytes.extend([0, 3, 0, 1]);
        bytes.extend(id.to_be_bytes());
        bytes.resize(12 + body, 7);
        bytes
    }

    fn response(id: i32, body: usize) -> Vec<u8> {
        let length = i32::try_from(4 + body).expect("the length fits");
        let mut bytes = length.to_be_bytes().to_vec();
        bytes.extend(id.to_be_bytes());
        bytes.resize(8 + body, 7);
        bytes
    }

    fn long_ago() -> Instant {
        Instant::now().checked_sub(GRACE_PERIOD * 2).expect("the system has been up for longer")
    }

    #[test]
    fn pieces_of_any_size_are_put_together() {
        let requests = [request(1, 0), request(2, 90), request(3, 5)].concat();
        let responses = [response(1, 9), response(2, 0), response(3, 40)].concat();
        for size in 1..20 {
            let mut wire = Wire::default();
            requests.chunks(size).for_each(|chunk| wire.on_request_bytes(chunk, long_ago()));
            assert_eq!(wire.pending(), 3);
            assert!(responses.chunks(size).all(|chunk| wire.on_response_bytes(chunk).is_none()));
            assert_eq!(wire.pending(), 0);
        }
    }

    #[test]
    fn an_unexpected_response_is_reported() {
        let mut wire = Wire::default();
        wire.on_request_bytes(&[request(1, 0), request(2, 0)].concat(), long_ago());
        assert!(wire.on_response_bytes(&response(2, 1)).is_some());
        let mut wire = Wire::default();
        wire.on_request_bytes(&request(1, 0), long_ago());
        assert!(wire.on_response_bytes(&[response(1, 1), response(1, 1)].concat()).is_some());
    }
}
