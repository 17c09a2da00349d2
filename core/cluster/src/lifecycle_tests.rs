//! Tests of the broker lifecycle.

use super::*;
use crate::testing::{FIRST, SECOND, fence, register, three_brokers};

const NOW: u64 = 10_000;
const LEASE_MS: u64 = 60_000;

fn active(image: &MetadataImage) -> Lifecycle {
    let mut machine = Lifecycle::new(BrokerId(1), FIRST);
    assert_eq!((machine.state(), machine.registration(image)), (State::Starting, None));
    machine.on_confirmed(0, LEASE_MS);
    assert_eq!(machine.lease_deadline_ms(), 0, "nothing is confirmed yet");
    machine.on_registered(image);
    machine.on_confirmed(NOW, LEASE_MS);
    assert_eq!(tick(&mut machine, NOW, image), []);
    assert_eq!(machine.state(), State::Active);
    machine
}

fn tick(machine: &mut Lifecycle, now_ms: u64, image: &MetadataImage) -> Vec<Output> {
    let mut out = Vec::new();
    machine.on_tick(now_ms, image, &mut out);
    out
}

#[test]
fn the_lease_expires_without_a_quorum_and_is_announced_again_after_a_restart() {
    let image = three_brokers();
    let mut machine = active(&image);
    assert_eq!(tick(&mut machine, NOW + LEASE_MS - 1, &image), []);
    let lost = tick(&mut machine, NOW + LEASE_MS, &image);
    assert_eq!(lost, [Output::QuorumLost, Output::LeaseExpired]);
    let mut again = Vec::new();
    machine.on_restart(&mut again);
    assert_eq!(again, [Output::LeaseExpired]);
    machine.on_confirmed(NOW + LEASE_MS, LEASE_MS);
    let restored = tick(&mut machine, NOW + LEASE_MS, &image);
    assert_eq!(restored, [Output::QuorumRestored, Output::LeaseRenewed]);
}

#[test]
fn a_broker_is_self_fenced_until_every_fault_is_gone() {
    let image = three_brokers();
    let mut machine = active(&image);
    assert!(machine.on_fault(Fault::StalledCore, true));
    assert!(!machine.on_fault(Fault::StalledCore, true));
    assert!(machine.on_fault(Fault::MetadataUnwritable, true));
    assert_eq!(tick(&mut machine, NOW, &image), [Output::LeaseExpired]);
    machine.on_fault(Fault::StalledCore, false);
    assert_eq!(machine.state(), State::SelfFenced);
    machine.on_fault(Fault::MetadataUnwritable, false);
    assert_eq!(tick(&mut machine, NOW, &fence(&image, 1)), [Output::LeaseRenewed]);
    assert_eq!(machine.state(), State::Fenced);
    tick(&mut machine, NOW, &register(&image, 1, FIRST));
    assert_eq!(machine.state(), State::Active);
}

#[test]
fn a_fatal_error_ends_the_lease() {
    let image = three_brokers();
    let mut machine = active(&image);
    machine.on_fatal_error();
    assert_eq!(tick(&mut machine, NOW, &image), [Output::LeaseExpired]);
}

#[test]
fn a_later_incarnation_replaces_this_one_for_good() {
    let image = three_brokers();
    let mut machine = active(&image);
    let out = tick(&mut machine, NOW, &register(&image, 1, SECOND));
    assert!(matches!(out[..], [Output::Exit(_), Output::LeaseExpired]), "{out:?}");
    machine.on_stop();
    assert_eq!(tick(&mut machine, NOW, &image), []);
    assert_eq!((machine.state(), machine.registration(&image)), (State::Replaced, None));
}

#[test]
fn a_stopping_broker_does_not_register_again() {
    let image = three_brokers();
    let mut machine = active(&image);
    assert!(machine.registration(&fence(&image, 1)).is_some());
    machine.on_stop();
    assert_eq!(machine.registration(&fence(&image, 1)), None);
}

#[test]
fn only_lasting_rejections_prove_a_duplicate() {
    let mut machine = Lifecycle::new(BrokerId(1), SECOND);
    let reject = |machine: &mut Lifecycle, from_ms: u64, for_ms: u64| {
        let times = (from_ms..=from_ms + for_ms).step_by(250);
        times.for_each(|now_ms| machine.on_duplicate(now_ms, Duplicate::HoldsSession));
        machine.state()
    };
    // The session of a dead predecessor, at two controllers in turn, and once more after success.
    assert_eq!(reject(&mut machine, 0, MIN_SESSION_MS), State::Starting);
    assert_eq!(reject(&mut machine, 2 * MIN_SESSION_MS, MIN_SESSION_MS), State::Starting);
    machine.on_accepted();
    assert_eq!(reject(&mut machine, 3 * MIN_SESSION_MS, MIN_SESSION_MS), State::Starting);
    assert_eq!(reject(&mut machine, 4 * MIN_SESSION_MS, MIN_SESSION_MS), State::Replaced);
    assert!(machine.duplicate().unwrap().contains("is running in this cluster"));
}
