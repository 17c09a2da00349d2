//! Tests of broker liveness. Node 1 is the active controller, and node 2 is the one that fails.

use super::*;
use crate::testing::{FIRST, SECOND, fence, three_brokers, with_recovery, with_session};

const START: u64 = 10_000;
const FAILING: BrokerId = BrokerId(2);

/// Ticks every 100 ms from `from_ms`, with `each` before each tick, until a broker is fenced.
/// Returns how long that took, and the reason.
fn run(
    machine: &mut Liveness,
    from_ms: u64,
    mut each: impl FnMut(&mut Liveness, u64),
) -> Option<(u64, &'static str)> {
    let image = three_brokers();
    (from_ms..from_ms + 60_000).step_by(100).find_map(|now_ms| {
        let mut out = Vec::new();
        machine.on_response(now_ms, BrokerId(3), FIRST);
        each(machine, now_ms);
        machine.on_tick(now_ms, Some(1), &image, &mut out);
        assert!(out.iter().all(|fence| fence.broker == FAILING), "{out:?}");
        out.first().map(|fence| (now_ms - from_ms, fence.reason))
    })
}

fn machine() -> Liveness {
    Liveness::new(BrokerId(1), FIRST, 0)
}

#[test]
fn silence_fences_after_the_session_and_a_refusal_at_once() {
    assert_eq!(run(&mut machine(), START, |_, _| {}), Some((MIN_SESSION_MS, "session timed out")));
    let mut patient = Liveness::new(BrokerId(1), FIRST, 9_000);
    assert_eq!(run(&mut patient, START, |_, _| {}), Some((9_000, "session timed out")));
    let refuse = |machine: &mut Liveness, now_ms| machine.on_refused(now_ms, FAILING);
    assert_eq!(run(&mut machine(), START, refuse), Some((100, "connection refused")));
}

#[test]
fn silence_does_not_count_before_an_election() {
    for epoch in [None, Some(0)] {
        let mut machine = machine();
        for now_ms in (0..=START).step_by(100) {
            machine.on_tick(now_ms, epoch, &three_brokers(), &mut Vec::new());
        }
        assert_eq!(run(&mut machine, START, |_, _| {}).unwrap().0, MIN_SESSION_MS);
    }
}

#[test]
fn a_pause_of_the_controller_is_subtracted_from_the_silence() {
    let mut machine = machine();
    for now_ms in (0..=1_200).step_by(100) {
        machine.on_tick(now_ms, Some(1), &three_brokers(), &mut Vec::new());
    }
    assert_eq!(run(&mut machine, START, |_, _| {}).unwrap().0, MIN_SESSION_MS - 1_200);
}

#[test]
fn only_the_registered_process_renews_a_session_and_not_by_connecting() {
    let timed_out = Some((MIN_SESSION_MS, "session timed out"));
    let respond =
        |process| move |it: &mut Liveness, now_ms| it.on_response(now_ms, FAILING, process);
    assert_eq!(run(&mut machine(), START, respond(FIRST)), None);
    assert_eq!(run(&mut machine(), START, respond(SECOND)), timed_out);
    let poll = |it: &mut Liveness, now_ms| assert!(it.on_poll(now_ms, FAILING, SECOND));
    assert_eq!(run(&mut machine(), START, poll), timed_out);
    let connect = |it: &mut Liveness, now_ms| it.on_handshake(now_ms, FAILING, FIRST);
    assert_eq!(run(&mut machine(), START, connect), timed_out);
}

#[test]
fn an_active_controller_that_is_still_starting_fences_its_predecessor() {
    let mut successor = Liveness::new(FAILING, SECOND, 0);
    let others = |it: &mut Liveness, now_ms| it.on_response(now_ms, BrokerId(1), FIRST);
    assert_eq!(run(&mut successor, START, others), Some((MIN_SESSION_MS, "session timed out")));
    assert_eq!(run(&mut Liveness::new(FAILING, FIRST, 0), START, others), None);
}

#[test]
fn a_lowered_session_timeout_applies_once_the_earlier_leases_have_expired() {
    let mut machine = machine();
    machine.on_image(START, &with_session(&three_brokers(), 1, 9_000), &three_brokers());
    assert_eq!(run(&mut machine, START, |_, _| {}).unwrap().0, 9_000);
    machine.on_response(3 * START, FAILING, FIRST);
    assert_eq!(run(&mut machine, 3 * START, |_, _| {}).unwrap().0, MIN_SESSION_MS);
}

#[test]
fn a_transfer_extends_the_session_once() {
    let retry = |machine: &mut Liveness, now_ms| machine.on_send(now_ms, FAILING, 1_000_000);
    let mut machine = machine();
    assert_eq!(run(&mut machine, START, retry).unwrap().0, MIN_SESSION_MS + 2_000);
    machine.on_response(3 * START, FAILING, FIRST);
    assert_eq!(run(&mut machine, 3 * START, |_, _| {}).unwrap().0, MIN_SESSION_MS);
}

const STRANGER: Applicant = Applicant { incarnation: SECOND, predecessor: None };

#[test]
fn a_registered_process_keeps_its_id_until_it_is_fenced() {
    let (mut machine, image) = (machine(), three_brokers());
    let registered = image.broker(FAILING).unwrap();
    let apply = |it: &mut Liveness, now_ms| it.admit(now_ms, registered, STRANGER, true);
    assert_eq!(apply(&mut machine, START), Err(Refusal::InSession), "after an election");
    assert!(machine.on_poll(START, FAILING, FIRST));
    assert_eq!(apply(&mut machine, START), Err(Refusal::Running));
    assert_eq!(apply(&mut machine, START + MIN_SESSION_MS), Err(Refusal::InSession), "a stall");
    machine.on_session_closed(FAILING, FIRST);
    assert_eq!(apply(&mut machine, START), Err(Refusal::InSession), "a lost connection");
    let fenced = fence(&image, 2);
    assert_eq!(machine.admit(START, fenced.broker(FAILING).unwrap(), STRANGER, true), Ok(()));
}

#[test]
fn a_restart_on_the_same_disk_waits_for_no_session_and_a_clone_gives_way() {
    let image = three_brokers();
    let registered = image.broker(FAILING).unwrap();
    let (mut machine, next) = (machine(), Applicant { predecessor: Some(FIRST), ..STRANGER });
    assert_eq!(machine.admit(START, registered, next, true), Ok(()));
    assert!(machine.on_poll(START, FAILING, SECOND));
    let owner = Applicant { incarnation: FIRST, ..STRANGER };
    assert_eq!(machine.admit(START, registered, owner, true), Ok(()));
    assert!(machine.on_poll(START, FAILING, FIRST));
    assert!(!machine.on_poll(START, FAILING, SECOND));
}

#[test]
fn a_leader_that_cannot_fence_frees_an_id_after_the_session_timeout() {
    let (mut machine, image) = (Liveness::new(BrokerId(1), FIRST, 9_000), three_brokers());
    machine.on_response(START, FAILING, FIRST);
    let mut apply = |now_ms| machine.admit(now_ms, image.broker(FAILING).unwrap(), STRANGER, false);
    assert_eq!(apply(START + 8_999), Err(Refusal::InSession));
    assert_eq!(apply(START + 9_000), Ok(()));
}

#[test]
fn one_live_process_holds_a_session() {
    let mut machine = machine();
    machine.on_response(START, FAILING, FIRST);
    assert!(!machine.on_poll(START + MIN_SESSION_MS - 1, FAILING, SECOND));
    assert!(machine.on_poll(START + MIN_SESSION_MS, FAILING, SECOND));
    machine.on_response(START + MIN_SESSION_MS, FAILING, FIRST);
    machine.on_session_closed(FAILING, FIRST);
    assert!(!machine.on_poll(START + MIN_SESSION_MS, FAILING, FIRST));
    machine.on_session_closed(FAILING, SECOND);
    assert!(machine.on_poll(START + MIN_SESSION_MS, FAILING, FIRST));
}

#[test]
fn a_broker_counts_as_running_only_through_its_registered_process() {
    let (mut machine, image) = (machine(), three_brokers());
    let own = BrokerId(1);
    machine.on_handshake(START, FAILING, FIRST);
    assert_eq!(machine.running(START, &image), [own], "a handshake takes no disk");
    machine.on_response(START, FAILING, FIRST);
    assert_eq!(machine.running(START, &image), [own, FAILING]);
    assert_eq!(machine.running(START, &fence(&image, 2)), [own]);
    assert_eq!(machine.running(START + RUNNING_WITHIN_MS, &image), [own]);
    machine.on_response(START, FAILING, SECOND);
    assert_eq!(machine.running(START, &image), [own], "its successor is still loading");
    assert!(Liveness::new(own, SECOND, 0).running(START, &image).is_empty());
}

#[test]
fn a_node_that_polls_is_heard_although_it_refuses_connections() {
    let mut machine = machine();
    assert!(machine.on_poll(START, FAILING, SECOND));
    machine.on_refused(START + 1, FAILING);
    assert!(!machine.is_responsive(START + 2, FAILING));
    assert!(machine.was_heard_recently(START + 2, FAILING));
    assert!(!machine.was_heard_recently(START + MIN_SESSION_MS, FAILING));
}

#[test]
fn a_failover_is_pending_until_the_broker_is_fenced() {
    let (mut machine, image) = (machine(), three_brokers());
    machine.on_connection(START, FAILING, false);
    assert!(machine.is_failover_pending(START, &image));
    assert!(!machine.is_failover_pending(START + FAILOVER_MS, &image));
    machine.on_image(START, &image, &fence(&image, 2));
    assert!(!machine.is_failover_pending(START, &image));
    assert!(machine.was_recently_fenced(START, FAILING));
    assert!(!machine.was_recently_fenced(START + RECENTLY_FENCED_MS, FAILING));
}

#[test]
fn a_failover_is_pending_at_the_start_of_a_replica_recovery() {
    let (mut machine, healthy) = (machine(), three_brokers());
    let recovering = with_recovery(&healthy);
    machine.on_image(START, &healthy, &recovering);
    machine.on_image(START + 1, &recovering, &recovering);
    assert!(machine.is_failover_pending(START + 1, &recovering));
    assert!(!machine.is_failover_pending(START + RECOVERY_MS, &recovering));
    machine.on_image(START + 2, &recovering, &healthy);
    assert!(!machine.is_failover_pending(START + 2, &healthy));
}
