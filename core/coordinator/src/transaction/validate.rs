//! The invariants of the transaction coordinator's whole state.

use ottla_wire::base::ProducerId;

use super::coordinator::{OpenTransaction, Timer, id_bytes, partition_bytes};
use super::expiry::NO_TIMEOUT;
use super::parking::MAX_PARKED_PER_ID;
use super::{Transaction, TransactionCoordinator, TransactionState, TransactionVersion};

impl TransactionCoordinator {
    /// Panics if an invariant is broken. Returns the number of entries visited.
    pub(super) fn validate_state(&self) -> usize {
        let (mut ids, mut partitions, mut visited) = (0, 0, 0);
        for (id, entry) in &self.entries {
            let known = &entry.transaction;
            ids += id_bytes(id, known);
            partitions += partition_bytes(known);
            visited += 1 + known.partitions.len();
            assert!(known.partitions.is_sorted_by(|a, b| a < b), "{id} has unsorted partitions");
            assert_eq!(known.state.is_open(), self.open.contains_key(id), "{id} is {known:?}");
            // A loaded record may be Kafka's, or anything else that can be decoded.
            if entry.written_at.is_some() {
                validate_written(id, known);
            }
        }
        assert_eq!((ids, partitions), (self.id_bytes, self.partition_bytes), "miscounted memory");
        for (id, open) in &self.open {
            self.validate_open(id, open);
        }
        let parked: usize = self.open.values().map(|open| open.parked.len()).sum();
        assert_eq!(parked, self.parked, "parked requests are miscounted");
        visited
    }

    fn validate_open(&self, id: &str, open: &OpenTransaction) {
        let known = self.transaction(id).expect("an open transaction has an entry");
        let timer = open.timer.and_then(|timer| self.timers.get(timer));
        if known.state == TransactionState::Ongoing {
            let times_out = matches!(timer, Some(Timer::Timeout(of)) if **of == *id);
            assert_eq!(times_out, known.timeout_ms != NO_TIMEOUT, "{id} has the timer {timer:?}");
            assert!(open.parked.is_empty(), "requests wait for the undecided {id}");
        } else {
            let unparks = matches!(timer, Some(Timer::Unpark(of)) if **of == *id);
            assert!(unparks || timer.is_none(), "the decided {id} has the timer {timer:?}");
            assert!(unparks || open.parked.is_empty(), "requests of {id} wait without a deadline");
            assert!(open.parked.len() <= MAX_PARKED_PER_ID, "too many requests wait for {id}");
        }
    }
}

fn validate_written(id: &str, known: &Transaction) {
    let check = |holds: bool, problem: &str| assert!(holds, "{id} {problem}: {known:?}");
    let Transaction { state, producer, outcomes, partitions, .. } = known;
    check(state.is_open() || partitions.is_empty(), "has partitions but no transaction");
    check(*state != TransactionState::Ongoing || !partitions.is_empty(), "has no partition");
    check(state.is_committed().is_some() || producer.is_usable(), "has no epoch left for markers");
    let may_rotate = state.is_completing() && known.version == TransactionVersion::V2;
    check(may_rotate || known.next_id == ProducerId::NONE, "has a stray next producer id");
    check(!outcomes.is_committed(known.successor()), "reuses a committed epoch");
    let aborted = known.predecessor().filter(|_| state.is_committed() == Some(false));
    check(aborted.is_none_or(|it| !outcomes.is_committed(it)), "is both aborted and committed");
}
