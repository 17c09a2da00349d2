//! Holds a producer's writes until its coordinator has confirmed that the partition is part of its
//! transaction (KIP-890). A write outside a transaction would never get a marker.
//!
//! The coordinator is asked once per transaction. Its answer is only good until the next marker,
//! and a marker may overtake the answer. So the owner reports writes and markers in the order in
//! which it appends them, and an answer that was requested before a marker is requested again.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{HashMap, ProducerEpoch, ProducerId};

use super::transactions::marker_ends;

/// The maximum number of writes that wait for an answer.
const MAX_HELD: usize = 16_384;
/// The number of producers at which remembered answers are dropped; they can be requested again.
const MAX_PRODUCERS: usize = 100_000;
/// How often the coordinator is asked for one write while markers keep overtaking its answers.
const MAX_ATTEMPTS: u8 = 3;

/// The producer of a transactional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence of the first record.
    pub sequence: i32,
}

/// One question to a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    serial: u64,
}

/// An action for the owner of a [`Verifications`].
#[derive(Debug, PartialEq, Eq)]
pub enum Verification<T> {
    /// Ask the coordinator, and pass its answer to [`Verifications::on_verdict`].
    Ask(Ticket),
    /// Append the write now, before any later marker.
    Admit(T),
    /// Reject the write.
    Reject(T, ResponseError),
}

#[derive(Debug)]
struct Producer<T> {
    epoch: ProducerEpoch,
    /// The earliest sequence seen in this transaction, also in writes that must be retried.
    first_sequence: i32,
    state: State<T>,
}

#[derive(Debug)]
enum State<T> {
    Asking(Question<T>),
    Verified,
    /// The coordinator could not answer, and the producer will retry.
    Unanswered,
}

#[derive(Debug)]
struct Question<T> {
    serial: u64,
    attempts: u8,
    /// Whether a marker was appended since the coordinator was asked.
    is_overtaken: bool,
    held: Vec<(Write, T)>,
}

/// The verification state of one partition in one leader epoch. Every write, of type `T`, comes
/// back exactly once, and one producer's writes are admitted in their order of arrival.
#[derive(Debug)]
pub struct Verifications<T> {
    producers: HashMap<ProducerId, Producer<T>>,
    held: usize,
    serial: u64,
}

impl<T> Default for Verifications<T> {
    fn default() -> Self {
        Self { producers: HashMap::default(), held: 0, serial: 0 }
    }
}

impl<T> Verifications<T> {
    /// Admits, holds or rejects a transactional write.
    pub fn on_write(&mut self, write: Write, item: T, out: &mut Vec<Verification<T>>) {
        let (id, epoch) = (write.producer_id, write.producer_epoch);
        let mut first_sequence = write.sequence;
        let is_full = self.held >= MAX_HELD;
        if let Some(known) = self.producers.get_mut(&id) {
            if known.epoch == epoch {
                known.first_sequence = earlier(known.first_sequence, write.sequence);
                first_sequence = known.first_sequence;
            }
            match &mut known.state {
                State::Verified if known.epoch == epoch => {
                    return out.push(Verification::Admit(item));
                }
                State::Verified if known.epoch > epoch => {
                    let fenced = ResponseError::InvalidProducerEpoch;
                    return out.push(Verification::Reject(item, fenced));
                }
                State::Asking(question) if !is_full => {
                    self.held += 1;
                    return question.held.push((write, item));
                }
                State::Asking(_) => return out.push(Verification::Reject(item, BUSY)),
                State::Verified | State::Unanswered => {}
            }
        }
        if self.producers.len() >= MAX_PRODUCERS {
            self.producers.retain(|_, known| matches!(known.state, State::Asking(_)));
        }
        let state = if is_full {
            out.push(Verification::Reject(item, BUSY));
            State::Unanswered
        } else {
            self.held += 1;
            self.serial += 1;
            let (serial, held) = (self.serial, vec![(write, item)]);
            out.push(Verification::Ask(Ticket { producer_id: id, producer_epoch: epoch, serial }));
            State::Asking(Question { serial, attempts: 1, is_overtaken: false, held })
        };
        self.producers.insert(id, Producer { epoch, first_sequence, state });
    }

    /// Handles the coordinator's answer. An answer from before [`Self::reset`] is ignored.
    pub fn on_verdict(
        &mut self,
        ticket: Ticket,
        mut verdict: Result<(), ResponseError>,
        out: &mut Vec<Verification<T>>,
    ) {
        let Some(known) = self.producers.get_mut(&ticket.producer_id) else { return };
        let State::Asking(question) = &mut known.state else { return };
        if question.serial != ticket.serial {
            return;
        }
        if verdict.is_ok() && question.is_overtaken {
            if question.attempts < MAX_ATTEMPTS {
                self.serial += 1;
                (question.serial, question.is_overtaken) = (self.serial, false);
                question.attempts += 1;
                return out.push(Verification::Ask(Ticket { serial: self.serial, ..ticket }));
            }
            verdict = Err(BUSY);
        }
        let held = std::mem::take(&mut question.held);
        self.held -= held.len();
        match verdict {
            Ok(()) => known.state = State::Verified,
            Err(error) if is_transient_verdict(error) => known.state = State::Unanswered,
            Err(_) => drop(self.producers.remove(&ticket.producer_id)),
        }
        for (write, item) in held {
            match verdict {
                Err(error) if write.producer_epoch == ticket.producer_epoch => {
                    out.push(Verification::Reject(item, error));
                }
                _ => self.on_write(write, item, out),
            }
        }
    }

    /// The write for which the coordinator is to be asked, while `ticket` is unanswered.
    #[must_use]
    pub fn first_held(&self, ticket: Ticket) -> Option<&T> {
        match &self.producers.get(&ticket.producer_id)?.state {
            State::Asking(question) => question.held.first().map(|(_, item)| item),
            State::Verified | State::Unanswered => None,
        }
    }

    /// Handles a marker that is about to be appended. `bumps_epoch` means transaction version 2.
    pub fn on_marker(&mut self, producer_id: ProducerId, epoch: ProducerEpoch, bumps_epoch: bool) {
        let Some(known) = self.producers.get_mut(&producer_id) else { return };
        if marker_ends(known.epoch, epoch, bumps_epoch) {
            match &mut known.state {
                State::Asking(question) => question.is_overtaken = true,
                State::Verified | State::Unanswered => drop(self.producers.remove(&producer_id)),
            }
        }
    }

    /// The sequence at which a producer that is unknown to the log must start. Any later one would
    /// be written ahead of a batch that was rejected here and is about to be retried.
    #[must_use]
    pub fn first_sequence(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> Option<i32> {
        let known = self.producers.get(&producer_id).filter(|known| known.epoch == epoch)?;
        Some(known.first_sequence)
    }

    /// Forgets everything and hands back the held writes. Call it when the leader epoch changes,
    /// because another leader may append markers.
    pub fn reset(&mut self, released: &mut Vec<T>) {
        self.held = 0;
        for (_, known) in std::mem::take(&mut self.producers) {
            if let State::Asking(question) = known.state {
                released.extend(question.held.into_iter().map(|(_, item)| item));
            }
        }
    }
}

/// The error for a write that cannot be verified now.
const BUSY: ResponseError = ResponseError::ConcurrentTransactions;

/// Whether a failed verification may succeed when the same write is retried.
#[must_use]
pub fn is_transient_verdict(error: ResponseError) -> bool {
    error == ResponseError::ConcurrentTransactions || error.is_retriable()
}

/// The earlier of two nearby sequences, where 0 follows `i32::MAX`.
fn earlier(one: i32, other: i32) -> i32 {
    if (other.wrapping_sub(one) & i32::MAX) < (1 << 30) { one } else { other }
}

#[cfg(test)]
#[path = "verification_tests.rs"]
mod tests;
