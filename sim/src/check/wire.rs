//! Checks the traffic on one connection: each request gets exactly one response, in order.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The size of a request's length, API key, version and correlation id.
const REQUEST_HEADER_SIZE: usize = 12;
/// The size of a response's length and correlation id.
const RESPONSE_HEADER_SIZE: usize = 8;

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
}

impl Wire {
    /// Processes bytes written by the client, which arrive at `at`.
    pub(crate) fn on_request_bytes(&mut self, bytes: &[u8], at: Instant) {
        let Self { requests, pending, .. } = self;
        requests.take(bytes, REQUEST_HEADER_SIZE, |header| {
            crate::coverage::note_request(i16::from_be_bytes([header[4], header[5]]));
            pending.push_back((correlation_id(header), at));
        });
    }

    /// Processes bytes written by the broker. Returns a violation, if any.
    pub(crate) fn on_response_bytes(&mut self, bytes: &[u8]) -> Option<String> {
        let Self { responses, pending, .. } = self;
        let mut violation = None;
        responses.take(bytes, RESPONSE_HEADER_SIZE, |header| {
            let id = correlation_id(header);
            let next = pending.pop_front().map(|(next, _)| next);
            if next != Some(id) {
                violation = Some(format!("response has correlation id {id}, expected {next:?}"));
            }
        });
        violation
    }

    /// Returns the number of requests without a response that arrived more than `GRACE_PERIOD` ago.
    pub(crate) fn pending(&self) -> usize {
        let now = Instant::now();
        self.pending.iter().filter(|(_, at)| *at + GRACE_PERIOD < now).count()
    }
}

/// The correlation id, with which the header of a request or a response ends.
fn correlation_id(header: &[u8]) -> i32 {
    i32::from_be_bytes(header.last_chunk().copied().unwrap_or_default())
}

/// A parser for a stream of frames that reads only their headers.
#[derive(Debug, Default)]
struct Frames {
    head: Vec<u8>,
    /// The number of bytes of the current frame that remain after its header.
    left: usize,
}

impl Frames {
    /// Consumes the next bytes of the stream, and calls `each` with each header.
    fn take(&mut self, mut bytes: &[u8], head: usize, mut each: impl FnMut(&[u8])) {
        while !bytes.is_empty() {
            let missing = head - self.head.len();
            let (now, later) = bytes.split_at(bytes.len().min(missing.max(self.left)));
            bytes = later;
            if missing == 0 {
                self.left -= now.len();
            } else {
                self.head.extend_from_slice(now);
                if self.head.len() < head {
                    continue;
                }
                let length = self.head.first_chunk().copied().unwrap_or_default();
                let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(0);
                self.left = (length + 4).saturating_sub(head);
                each(&self.head);
            }
            if self.left == 0 {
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
        let requests = [request(1, 0), request(2, 30), request(3, 5)].concat();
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
