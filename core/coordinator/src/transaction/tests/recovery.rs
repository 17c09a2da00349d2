//! Random requests, failed writes and failovers: the log always reproduces the state.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::runtime::{Coordinator, EncodedRecord, Origin};

#[derive(Clone, Debug)]
enum Action {
    Init { renews: bool },
    Add { partition: i32, v2: bool },
    End { commit: bool, v2: bool },
    CommitAppend,
    LoseAppend { is_written: bool },
    FinishMarkers { are_written: bool },
    FailOver,
    Advance(u64),
}

fn action() -> impl Strategy<Value = Action> {
    let (flag, mostly) = (any::<bool>, prop::bool::weighted(0.8));
    prop_oneof![
        2 => flag().prop_map(|renews| Action::Init { renews }),
        6 => (0..3, flag()).prop_map(|(partition, v2)| Action::Add { partition, v2 }),
        5 => (flag(), flag()).prop_map(|(commit, v2)| Action::End { commit, v2 }),
        10 => Just(Action::CommitAppend),
        1 => flag().prop_map(|is_written| Action::LoseAppend { is_written }),
        6 => mostly.prop_map(|are_written| Action::FinishMarkers { are_written }),
        1 => Just(Action::FailOver),
        2 => prop::sample::select(vec![1, 600, 6_000, EXPIRATION_MS]).prop_map(Action::Advance),
    ]
}

fn states(machine: &TransactionCoordinator) -> BTreeMap<&str, &Transaction> {
    machine.entries.iter().map(|(id, entry)| (&**id, &entry.transaction)).collect()
}

/// The state of `ID` in the committed log.
fn committed(h: &Harness) -> Option<Transaction> {
    let EncodedRecord { key, value } = h.records().pop()?;
    TransactionRecord::decode(&key, value.as_deref()).unwrap().transaction
}

/// Runs `action` as the producer that got the latest response, or the one before.
fn run(h: &mut Harness, first: Producer, is_stale: bool, action: &Action) {
    let producers = h.order.iter().rev().filter_map(|waiter| match h.responses[waiter] {
        Response::Producer(producer) => Some(producer),
        _ => None,
    });
    let producer = producers.chain([first, first]).nth(is_stale.into()).unwrap();
    assert!(producer.is_usable());
    let version = |v2| if v2 { V2 } else { V1 };
    let request = match *action {
        Action::Init { renews } => init(ID, renews.then_some(producer)),
        Action::Add { partition, v2 } => add(producer, &[partition], AddMode::Add(version(v2))),
        Action::End { commit, v2 } => end(producer, commit, version(v2)),
        Action::CommitAppend => return h.finish_append(Ok(())),
        Action::LoseAppend { .. } if h.in_flight.is_empty() => return,
        Action::LoseAppend { is_written } => {
            h.effects.clear();
            return h.time_out_append(is_written);
        }
        Action::FinishMarkers { are_written } => {
            let outcome = if are_written {
                MarkerOutcome::Written(Vec::new())
            } else {
                MarkerOutcome::Dropped
            };
            if h.effects.pop().is_some() {
                h.event(MarkersDone { transactional_id: ID.into(), outcome });
            }
            return;
        }
        Action::FailOver => return h.fail_over(),
        Action::Advance(ms) => return h.advance(ms),
    };
    h.send(request);
}

#[test]
fn a_retired_producer_id_is_replaced_once_by_whichever_coordinator_sees_the_next_instance() {
    let first = Producer::new(7, 3);
    let transaction =
        Some(Transaction { partitions: partitions(&[0]).into(), ..stored(first, Ongoing) });
    let mut h = Harness::with(TransactionSettings { min_producer_id: ProducerId(8), ..settings() });
    h.seed(&[TransactionRecord::new(ID.into(), transaction).encode().unwrap()]);
    h.fail_over();
    // A producer that has survived can still commit.
    let old = h.producer(end(first, true, V1));
    assert_eq!((old.id, h.write_markers().commit), (first.id, true));
    h.fail_over();
    let new = h.producer(init(ID, None));
    assert_ne!(new.id, old.id);
    assert_eq!(new.epoch.0, old.epoch.0 + 1);
    h.fail_over();
    h.rejects(add(old, &[0], AddMode::Add(V2)), E::ProducerFenced);
    h.rejects(init(ID, Some(old)), E::ProducerFenced);
    assert_eq!(Some(h.producer(init(ID, None))), new.bumped());
}

proptest! {
    #[test]
    fn recovered_state_equals_live_state_and_every_transaction_ends(
        epoch in prop_oneof![Just(0), 32_760..i16::MAX],
        actions in prop::collection::vec((prop::bool::weighted(0.2), action()), 0..80),
    ) {
        let first = Producer::new(7, epoch);
        let mut h = Harness::loading(stored(first, Empty));
        h.hold = true;
        for (is_stale, action) in &actions {
            run(&mut h, first, *is_stale, action);
            prop_assert!(h.effects.len() <= 1);
            if let Some(markers) = h.effects.first() {
                let decision = committed(&h).unwrap();
                let state = if markers.commit { PrepareCommit } else { PrepareAbort };
                prop_assert_eq!(decision.state, state);
                prop_assert_eq!(decision.producer, markers.producer);
                prop_assert_eq!(&decision.partitions, &markers.partitions);
            }
            if h.in_flight.is_empty() {
                let live = h.machine().transaction(ID).cloned();
                prop_assert_eq!(committed(&h), live);
            }
        }
        h.hold = false;
        h.finish_append(Ok(()));
        let recovered = h.reloaded();
        prop_assert_eq!(states(recovered.machine()), states(h.machine()));
        drop(recovered);
        for _ in 0..3 {
            h.advance(10_000);
            while !h.effects.is_empty() {
                h.write_markers();
            }
        }
        prop_assert_eq!((h.stats.read().open, h.machine().parked), (0, 0));
        prop_assert_eq!(h.responses.len() as u64, h.waiters);
    }
}

#[test]
#[should_panic(expected = "tx has the timer None")]
fn a_transaction_without_a_timeout_is_invalid() {
    let mut machine = TransactionCoordinator::new(settings(), Arc::default());
    let transaction = Some(stored(Producer::new(7, 0), Ongoing));
    let origin = Origin { offset: 0.into(), transaction: None };
    machine.replay(origin, TransactionRecord::new(ID.into(), transaction));
    machine.validate();
}
