//! Checks the traffic on one connection: each request gets exactly one response, in order.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The size of a request's length, API key, version and correlation id.
const REQUEST: usize = 12;
/// The size of a response's length and correlation id.
const ANSWER: usize = 8;

/// The grace period for a new request: the broker may close an idle connection just as a request
/// arrives.
const SEEN: Duration = Duration::from_millis(100);

/// Tracks the requests of a connection that await a response.
#[derive(Debug, Default)]
pub(crate) struct Wire {
    requests: Frames,
    answers: Frames,
    /// The correlation id and arrival time of each pending request.
    open: VecDeque<(i32, Instant)>,
}

impl Wire {
    /// Processes bytes written by the client, which arrive at `at`.
    pub(crate) fn asked(&mut self, bytes: &[u8], at: Instant) {
        let Self { requests, open, .. } = self;
        requests.take(bytes, REQUEST, |id| open.push_back((id, at)));
    }

    /// Processes bytes written by the broker. Returns a violation, if any.
    pub(crate) fn answered(&mut self, bytes: &[u8]) -> Option<String> {
        let Self { answers, open, .. } = self;
        let mut wrong = None;
        answers.take(bytes, ANSWER, |id| match open.pop_front() {
            Some((next, _)) if next == id => {}
            next => {
                let next = next.map(|(next, _)| next);
                wrong = Some(format!("response has correlation id {id}, expected {next:?}"));
            }
        });
        wrong
    }

    /// Returns the number of requests without a response, excluding those in the grace period.
    pub(crate) fn open(&self) -> usize {
        let now = Instant::now();
        self.open.iter().filter(|(_, at)| *at + SEEN < now).count()
    }
}

/// A parser for a stream of frames that reads only their headers.
#[derive(Debug, Default)]
struct Frames {
    head: Vec<u8>,
    /// The number of bytes of the current frame that remain after its header.
    left: usize,
}

impl Frames {
    /// Consumes the next bytes of the stream, and calls `each` with the correlation id that ends
    /// each header.
    fn take(&mut self, mut bytes: &[u8], head: usize, mut each: impl FnMut(i32)) {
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
                let number = |at: usize| self.head[at..].first_chunk().copied().unwrap_or_default();
                let length = usize::try_from(i32::from_be_bytes(number(0))).unwrap_or(0);
                self.left = (length + 4).saturating_sub(head);
                each(i32::from_be_bytes(number(head - 4)));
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

    fn answer(id: i32, body: usize) -> Vec<u8> {
        let length = i32::try_from(4 + body).expect("the length fits");
        let mut bytes = length.to_be_bytes().to_vec();
        bytes.extend(id.to_be_bytes());
        bytes.resize(8 + body, 7);
        bytes
    }

    fn long_ago() -> Instant {
        Instant::now().checked_sub(SEEN * 2).expect("the system has been up for longer")
    }

    #[test]
    fn pieces_of_any_size_are_put_together() {
        let requests = [request(1, 0), request(2, 30), request(3, 5)].concat();
        let answers = [answer(1, 9), answer(2, 0), answer(3, 40)].concat();
        for size in 1..20 {
            let mut wire = Wire::default();
            requests.chunks(size).for_each(|piece| wire.asked(piece, long_ago()));
            assert_eq!(wire.open(), 3);
            assert!(answers.chunks(size).all(|piece| wire.answered(piece).is_none()));
            assert_eq!(wire.open(), 0);
        }
    }

    #[test]
    fn an_answer_that_nobody_waits_for_is_named() {
        let mut wire = Wire::default();
        wire.asked(&[request(1, 0), request(2, 0)].concat(), long_ago());
        assert!(wire.answered(&answer(2, 1)).is_some());
        let mut wire = Wire::default();
        wire.asked(&request(1, 0), long_ago());
        assert!(wire.answered(&[answer(1, 1), answer(1, 1)].concat()).is_some());
    }
}
