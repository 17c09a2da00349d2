//! Tests of ISR changes and the high watermark on a leader and its followers.

use super::super::{
    AppendEffect, Isolation, Leadership, LogBounds, LongPoll, Output, PartitionMachine,
    PartitionRules, PendingAck, ReadRequest, RequestId, WakeReason, Writers,
};
use super::*;

type Machine = PartitionMachine<u32, u32>;

const IDS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

fn leadership(leader: i32, epoch: i32, isr: &[BrokerId]) -> Leadership {
    let (leader, epoch) = (BrokerId(leader), LeaderEpoch(epoch));
    Leadership { leader, epoch, replicas: IDS.into(), isr: isr.into() }
}

/// The ISR change that `step` proposes, if any.
fn proposal(step: impl FnOnce(&mut Vec<Output<u32, u32>>)) -> Option<IsrProposal> {
    let mut out = Vec::new();
    step(&mut out);
    assert!(out.len() <= 1, "{out:?}");
    out.pop().map(|output| match output {
        Output::ProposeIsr(change) => change,
        other => panic!("{other:?} is no proposal"),
    })
}

fn proposed(machine: &mut Machine, id: BrokerId) -> Option<Vec<BrokerId>> {
    let change = proposal(|out| machine.maybe_expand_isr(id, 42, out))?;
    assert_eq!((change.leader_epoch, change.joining_epoch), (machine.leader_epoch(), Some(42)));
    Some(change.to)
}

fn shrunk(machine: &mut Machine, now_ms: u32) -> Option<IsrProposal> {
    proposal(|out| machine.maybe_shrink_isr(Tick::at(now_ms), 500, out))
}

fn stalled(machine: &mut Machine, id: BrokerId) -> Option<IsrProposal> {
    proposal(|out| machine.maybe_remove_stalled_follower(id, out))
}

fn progress(log_end: i64, committed: i64) -> ReplicaProgress {
    ReplicaProgress { log_start: Offset(0), log_end: Offset(log_end), committed: Offset(committed) }
}

/// Broker 1, with a log of ten records of which five are committed.
fn opened(leadership: Leadership, min_insync_replicas: usize) -> Machine {
    let rules = PartitionRules { min_insync_replicas, ..PartitionRules::default() };
    let mut machine = Machine::new(IDS[0], leadership, rules, 100);
    let (log_start, high_watermark, log_end) = (Offset(0), Offset(5), Offset(10));
    machine.on_attached(LogBounds { log_start, log_end, high_watermark }, &mut Vec::new());
    machine
}

fn append(machine: &mut Machine, log_end: i64) -> Vec<Output<u32, u32>> {
    let effect = AppendEffect { log_end: Offset(log_end), log_start: Offset(0), bytes: 10 };
    let mut out = Vec::new();
    machine.on_appended(effect, None, &mut out);
    out
}

/// A follower's fetch at `offset`, which gets everything up to the log end offset.
fn fetch(
    machine: &mut Machine,
    now_ms: u32,
    id: BrokerId,
    offset: i64,
    out: &mut Vec<Output<u32, u32>>,
) {
    let read = Offset(offset)..machine.bounds().log_end;
    machine.on_follower_fetch(Tick::at(now_ms), id, read, out);
}

fn poll(seen: Offset, deadline_ms: u64, request: RequestId, watcher: u32) -> LongPoll<u32> {
    LongPoll { seen, deadline_ms, request, watcher }
}

#[test]
fn a_write_that_ends_after_a_leader_change_is_rejected_at_once() {
    let mut machine = opened(leadership(1, 3, &IDS), 2);
    let mut out = Vec::new();
    machine.on_leadership(leadership(2, 4, &IDS), &mut out);
    let effect = AppendEffect { log_end: Offset(11), log_start: Offset(0), bytes: 10 };
    let ack = PendingAck { required: Offset(11), deadline_ms: 30_000, port: 7 };
    machine.on_appended(effect, Some(ack), &mut out);
    let error = PartitionError::NotLeader { leader: IDS[1], epoch: LeaderEpoch(4) };
    assert_eq!(out, [Output::Acked { port: 7, result: Err(error) }]);
}

#[test]
fn a_follower_joins_the_isr_at_the_epoch_start_offset() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 1);
    let out = &mut Vec::new();
    machine.update_follower_offset(IDS[1], Offset(7), out);
    assert_eq!(machine.bounds().high_watermark, Offset(7));
    machine.update_follower_offset(IDS[2], Offset(9), out);
    assert_eq!(
        proposed(&mut machine, IDS[2]),
        None,
        "the follower lacks a record from an earlier epoch"
    );
    machine.update_follower_offset(IDS[2], Offset(10), out);
    assert_eq!(proposed(&mut machine, IDS[2]), Some(IDS.to_vec()));
    assert_eq!(proposed(&mut machine, IDS[2]), None, "one at a time");

    // The controller may already have accepted the ISR expansion, so the high watermark waits for
    // the joining follower.
    append(&mut machine, 12);
    machine.update_follower_offset(IDS[1], Offset(12), out);
    assert_eq!(machine.bounds().high_watermark, Offset(10));
    machine.on_isr_response(LeaderEpoch(2), out);
    assert_eq!(machine.bounds().high_watermark, Offset(10), "a response for an earlier epoch");
    machine.on_isr_response(LeaderEpoch(3), out);
    assert_eq!(machine.bounds().high_watermark, Offset(12));
}

/// Broker 2 has every append at once. Broker 3 fetches with a round trip of 100 ms, from `offset`.
/// Returns whether its joining the ISR is proposed.
fn write_and_fetch(machine: &mut Machine, now_ms: u32, offset: i64) -> bool {
    let end = machine.bounds().log_end.0 + 10;
    append(machine, end);
    fetch(machine, now_ms, IDS[1], end, &mut Vec::new());
    fetch(machine, now_ms, IDS[2], offset, &mut Vec::new());
    proposed(machine, IDS[2]).is_some()
}

#[test]
fn a_follower_that_left_the_isr_rejoins_under_steady_writes() {
    let mut machine = opened(leadership(1, 3, &IDS), 2);
    machine.on_leadership(leadership(1, 3, &IDS[..2]), &mut Vec::new());
    assert!(!write_and_fetch(&mut machine, 100, 10));
    assert!(!write_and_fetch(&mut machine, 200, 20));
    assert!(write_and_fetch(&mut machine, 300, 30));
    assert_eq!((machine.bounds().high_watermark, machine.next_deadline()), (Offset(30), None));
}

#[test]
fn the_high_watermark_does_not_wait_for_a_follower_that_is_still_behind() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 2);
    for (now_ms, offset) in [(100, 0), (200, 15), (300, 25), (9_000, 40), (9_100, 45)] {
        assert!(!write_and_fetch(&mut machine, now_ms, offset));
        assert_eq!(machine.bounds().high_watermark, machine.bounds().log_end);
    }
}

#[test]
fn the_high_watermark_waits_only_briefly_for_a_follower_that_dies_before_it_joins() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 2);
    write_and_fetch(&mut machine, 100, 10);
    write_and_fetch(&mut machine, 200, 20);
    append(&mut machine, 40);
    fetch(&mut machine, 250, IDS[1], 40, &mut Vec::new());
    assert_eq!((machine.bounds().high_watermark, machine.next_deadline()), (Offset(30), Some(600)));
    machine.on_tick(Tick::at(600), &mut Vec::new());
    assert_eq!((machine.bounds().high_watermark, machine.next_deadline()), (Offset(40), None));
}

#[test]
fn a_later_log_start_is_checked_unless_the_follower_may_be_elected_already() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 3);
    assert!(machine.must_check_log_start(IDS[2], Offset(1)));
    assert!(!machine.must_check_log_start(IDS[2], Offset(0)));
    assert!(!machine.must_check_log_start(IDS[1], Offset(1)));
    machine.set_elr(&IDS[2..]);
    assert!(!machine.must_check_log_start(IDS[2], Offset(1)));
}

#[test]
fn nothing_is_committed_while_too_few_are_in_sync() {
    let mut machine = opened(leadership(1, 3, &IDS[..1]), 2);
    assert_eq!(machine.bounds().high_watermark, Offset(5));
    let out = &mut Vec::new();
    machine.update_follower_offset(IDS[1], Offset(10), out);
    assert_eq!(proposed(&mut machine, IDS[1]), Some(IDS[..2].to_vec()));
    machine.on_leadership(leadership(1, 3, &IDS[..2]), out);
    machine.on_isr_response(LeaderEpoch(3), out);
    assert_eq!(machine.bounds().high_watermark, Offset(10));
}

#[test]
fn a_mirror_below_the_minimum_isr_gives_up_its_lost_tail_so_that_followers_can_join() {
    let rules = PartitionRules {
        min_insync_replicas: 2,
        writers: Writers::Mirror,
        ..PartitionRules::default()
    };
    let mut machine = Machine::new(IDS[0], leadership(1, 3, &IDS[..1]), rules, 100);
    let out = &mut Vec::new();
    let log_start = Offset(0);
    machine
        .on_attached(LogBounds { log_start, log_end: Offset(10), high_watermark: Offset(10) }, out);
    // The records from offset 7 on were lost, so a follower gets no further.
    machine.update_follower_offset(IDS[1], Offset(7), out);
    assert_eq!(proposed(&mut machine, IDS[1]), None);

    let admit = |only_locates| machine.admit_mirrored(LeaderEpoch(3), only_locates);
    assert_eq!(admit(false), Err(PartitionError::NotEnoughReplicas));
    assert_eq!(admit(true), Ok(()));
    machine.on_mirrored(AppendEffect { log_end: Offset(7), log_start, bytes: 0 }, None, out);
    assert_eq!(proposed(&mut machine, IDS[1]), Some(IDS[..2].to_vec()));
}

#[test]
fn uncommitted_records_wake_a_waiting_follower() {
    let mut machine = opened(leadership(1, 3, &IDS), 2);
    let mut out = Vec::new();
    machine.on_watch_end(poll(Offset(10), 1_000, RequestId(1), 7), &mut out);
    machine.on_watch(poll(Offset(5), 1_000, RequestId(2), 8), &mut out);
    assert!(out.is_empty());
    assert_eq!(
        append(&mut machine, 11),
        [Output::Wake { watcher: 7, reason: WakeReason::Changed }]
    );
    machine.on_watch_end(poll(Offset(11), 1_000, RequestId(3), 9), &mut out);
    assert_eq!(machine.next_deadline().map(|at| at <= 1_000), Some(true));
    machine.on_tick(Tick::at(1_000), &mut out);
    let expired = |watcher| Output::Wake { watcher, reason: WakeReason::Expired };
    assert_eq!(out, [expired(8), expired(9)]);
}

#[test]
fn a_follower_takes_the_high_watermark_of_its_leader() {
    let mut machine = opened(leadership(2, 3, &IDS), 1);
    let mut out = Vec::new();
    assert_eq!(machine.check_following(LeaderEpoch(3)), Ok(()));
    assert!(machine.check_following(LeaderEpoch(2)).is_err());
    machine.on_replicated(progress(12, 20), &mut out);
    assert_eq!(machine.bounds().high_watermark, Offset(12));
    machine.on_replicated(progress(8, 4), &mut out);
    assert_eq!(machine.bounds().high_watermark, Offset(8), "truncation lowers the high watermark");
    machine.on_leadership(leadership(1, 4, &IDS), &mut Vec::new());
    assert!(machine.check_following(LeaderEpoch(4)).is_err());
    assert!(machine.serves());
}

#[test]
fn a_promoted_follower_reloads_its_log_state() {
    let mut machine = opened(leadership(2, 3, &IDS), 1);
    assert!(!machine.is_promoted_by(&leadership(3, 4, &IDS)), "another broker leads");
    assert!(!machine.is_promoted_by(&leadership(1, 2, &IDS)), "stale epoch");
    let promoted = leadership(1, 4, &IDS[..1]);
    assert!(machine.is_promoted_by(&promoted));
    let out = &mut Vec::new();
    machine.on_detached(out);
    machine.on_leadership(promoted.clone(), out);
    assert_eq!(machine.bounds().high_watermark, Offset(5), "the log may still be truncated");
    let (log_start, high_watermark, log_end) = (Offset(0), Offset(5), Offset(7));
    machine.on_attached(LogBounds { log_start, log_end, high_watermark }, out);
    assert!(machine.serves() && !machine.is_promoted_by(&promoted));
    assert_eq!(machine.bounds().high_watermark, Offset(7));
}

#[test]
fn a_follower_serves_only_committed_records() {
    let mut machine = opened(leadership(2, 3, &IDS), 1);
    let asks = |from| ReadRequest {
        fetch_offset: Offset(from),
        current_leader_epoch: LeaderEpoch(3),
        last_fetched_epoch: LeaderEpoch::NONE,
        isolation: Isolation::ReadUncommitted,
    };
    assert!(machine.plan_read(&asks(0)).is_err(), "another broker leads");
    let plan = machine.plan_follower_read(&asks(0)).expect("a follower serves reads");
    assert_eq!((plan.limit, plan.lookup), (Offset(5), true));
    assert!(
        machine.plan_follower_read(&asks(11)).is_err(),
        "the offset is past the follower's end"
    );

    // A caught-up consumer waits until the leader reports a higher high watermark.
    let mut out = Vec::new();
    machine.on_watch(poll(Offset(5), 9_000, RequestId(1), 7), &mut out);
    assert_eq!(out, []);
    machine.on_replicated(progress(12, 8), &mut out);
    assert_eq!(out, [Output::Wake { watcher: 7, reason: WakeReason::Changed }]);

    machine.set_lease_expired(true, &mut out);
    assert!(machine.plan_follower_read(&asks(0)).is_err(), "the lease has expired");
}

#[test]
fn a_follower_that_lags_leaves_after_a_while() {
    let mut machine = opened(leadership(1, 3, &IDS), 1);
    let out = &mut Vec::new();
    assert_eq!(shrunk(&mut machine, 1_000), None, "new followers get a grace period");
    fetch(&mut machine, 1_400, IDS[1], 10, out);
    // Broker 3 is always slightly behind, but each fetch reaches what was the leader's log end
    // offset at its previous fetch, so it counts as caught up.
    fetch(&mut machine, 1_400, IDS[2], 8, out);
    append(&mut machine, 12);
    fetch(&mut machine, 1_700, IDS[2], 10, out);
    assert_eq!(shrunk(&mut machine, 1_800), None);
    let change = shrunk(&mut machine, 1_901).expect("the followers lag");
    assert_eq!((change.from, change.to), (IDS.to_vec(), vec![IDS[0]]));
    assert_eq!(shrunk(&mut machine, 9_000), None, "one at a time");
}

#[test]
fn the_progress_of_a_dead_follower_is_ignored() {
    let mut machine = opened(leadership(1, 3, &IDS), 2);
    let out = &mut Vec::new();
    machine.update_follower_offset(IDS[1], Offset(10), out);
    machine.update_follower_offset(IDS[2], Offset(10), out);
    // Both followers were fenced, and one has returned.
    machine.on_leadership(leadership(1, 3, &IDS[..1]), out);
    machine.update_follower_offset(IDS[1], Offset(10), out);
    assert_eq!(proposed(&mut machine, IDS[1]), Some(IDS[..2].to_vec()));
}

#[test]
fn a_leader_in_doubt_rejects_appends() {
    let mut machine = opened(leadership(1, 3, &IDS), 2);
    let mut out = Vec::new();
    let effect = AppendEffect { log_end: Offset(11), log_start: Offset(0), bytes: 10 };
    machine.on_appended(
        effect,
        Some(PendingAck { required: Offset(11), deadline_ms: 1_000, port: 7 }),
        &mut out,
    );
    assert_eq!(out, []);
    machine.set_lease_expired(true, &mut out);
    assert_eq!(out, [Output::Acked { port: 7, result: Err(PartitionError::LEADER_UNKNOWN) }]);
    for acks in [0, 1, -1] {
        assert_eq!(machine.admit(acks), Err(PartitionError::LEADER_UNKNOWN));
    }
    machine.set_lease_expired(false, &mut out);
    assert_eq!(machine.admit(-1), Ok(LeaderEpoch(3)));
}

#[test]
fn a_leader_without_its_lease_does_not_call_a_later_offset_out_of_range() {
    let mut machine = opened(leadership(1, 3, &IDS), 2);
    let read = |machine: &Machine, offset| {
        machine.plan_read(&ReadRequest::at(Offset(offset), Isolation::ReadUncommitted)).err()
    };
    assert!(matches!(read(&machine, 11), Some(PartitionError::OffsetOutOfRange { .. })));
    machine.set_lease_expired(true, &mut Vec::new());
    assert_eq!(
        (read(&machine, 10), read(&machine, 11)),
        (None, Some(PartitionError::LEADER_UNKNOWN))
    );
}

#[test]
fn the_only_isr_member_outlives_its_lease_only_if_no_other_replica_may_lead() {
    let admits = |min_insync_replicas, unclean_election, is_expanding: bool| {
        let mut machine = opened(leadership(1, 3, &IDS[..1]), min_insync_replicas);
        machine.on_rules(PartitionRules { unclean_election, ..machine.rules });
        if is_expanding {
            machine.update_follower_offset(IDS[1], Offset(10), &mut Vec::new());
            assert!(proposed(&mut machine, IDS[1]).is_some());
        }
        machine.set_lease_expired(true, &mut Vec::new());
        machine.admit(1).is_ok()
    };
    assert!(admits(1, false, false));
    assert!(!admits(2, false, false), "an eligible replica may lead");
    assert!(!admits(1, true, false), "an unclean election may follow");
    assert!(!admits(1, false, true), "the joining replica may lead");
}

#[test]
fn new_replicas_do_not_raise_the_minimum_isr_unless_there_is_an_elr() {
    for (has_elr, admits) in [(false, true), (true, false)] {
        let mut machine = opened(leadership(1, 3, &IDS[..1]), 2);
        machine.on_rules(machine.rules.while_adding_to(1, has_elr));
        assert_eq!(machine.admit(-1).is_ok(), admits);
    }
    let rules = PartitionRules { min_insync_replicas: 2, ..PartitionRules::default() };
    assert_eq!(rules.while_adding_to(3, false), rules);
}

/// Deletes the records before offset 4 on the leader.
fn delete(machine: &mut Machine, out: &mut Vec<Output<u32, u32>>) {
    machine.on_log_start(Offset(4), out);
    let ack = PendingAck { required: Offset(4), deadline_ms: 900, port: 7 };
    machine.on_records_deleted(LeaderEpoch(3), ack, out);
}

#[test]
fn a_deletion_waits_for_the_isr_and_keeps_others_out_until_they_have_it() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 1);
    let mut out = Vec::new();
    delete(&mut machine, &mut out);
    machine.on_follower_log_start(IDS[1], Offset(3), &mut out);
    assert_eq!(out, []);
    machine.on_follower_log_start(IDS[1], Offset(4), &mut out);
    assert_eq!(out, [Output::Acked { port: 7, result: Ok(()) }]);

    machine.update_follower_offset(IDS[2], Offset(10), &mut out);
    assert_eq!(proposed(&mut machine, IDS[2]), None);
    machine.on_follower_log_start(IDS[2], Offset(4), &mut out);
    assert_eq!(proposed(&mut machine, IDS[2]), Some(IDS.to_vec()));
}

#[test]
fn a_deletion_also_waits_for_a_replica_that_stays_eligible() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 2);
    let mut out = Vec::new();
    delete(&mut machine, &mut out);
    machine.set_elr(&[IDS[1]]);
    machine.on_leadership(leadership(1, 3, &IDS[..1]), &mut out);
    assert_eq!(out, []);
    machine.on_follower_log_start(IDS[1], Offset(4), &mut out);
    assert_eq!(out, [Output::Acked { port: 7, result: Ok(()) }]);
}

#[test]
fn a_waiting_deletion_always_gets_one_response() {
    let result = |end: fn(&mut Machine, &mut Vec<Output<u32, u32>>)| {
        let (mut machine, mut out) = (opened(leadership(1, 3, &IDS[..2]), 1), Vec::new());
        delete(&mut machine, &mut out);
        assert_eq!(machine.next_deadline(), Some(900));
        end(&mut machine, &mut out);
        assert_eq!(machine.next_deadline(), None);
        let [Output::Acked { result, .. }] = out[..] else { panic!("{out:?}") };
        result
    };
    assert_eq!(result(|it, out| it.on_tick(Tick::at(900), out)), Err(PartitionError::TimedOut));
    assert!(result(|it, out| it.on_leadership(leadership(2, 4, &IDS[..2]), out)).is_err());
    assert_eq!(result(|it, out| it.on_leadership(leadership(1, 3, &IDS[..1]), out)), Ok(()));
    // A follower of an older release reports no log start offset.
    assert_eq!(result(|it, out| it.on_follower_log_start(IDS[1], Offset::NONE, out)), Ok(()));
}

#[test]
fn consumers_are_sent_only_to_followers_that_have_their_offset() {
    let mut machine = opened(leadership(1, 3, &IDS), 1);
    let out = &mut Vec::new();
    assert_eq!(machine.followers_with_offset(Offset(0)), []);
    for (id, start, end) in [(IDS[1], 0, 6), (IDS[2], 4, 10)] {
        machine.on_follower_log_start(id, Offset(start), out);
        machine.update_follower_offset(id, Offset(end), out);
    }
    assert_eq!(machine.followers_with_offset(Offset(3)), [IDS[1]]);
    assert_eq!(machine.followers_with_offset(Offset(6)), [IDS[1], IDS[2]]);
    assert_eq!(machine.followers_with_offset(Offset(7)), [IDS[2]]);
}

#[test]
fn a_new_leader_withholds_the_end_offset_until_it_is_committed() {
    let mut machine = opened(leadership(1, 3, &IDS[..2]), 1);
    assert_eq!(machine.check_latest_offset(), Err(PartitionError::LEADER_UNKNOWN));
    machine.update_follower_offset(IDS[1], Offset(10), &mut Vec::new());
    assert_eq!(machine.check_latest_offset(), Ok(()));
    append(&mut machine, 12);
    assert_eq!(machine.check_latest_offset(), Ok(()), "later appends do not matter");
    assert_eq!(opened(leadership(1, 3, &IDS[..1]), 1).check_latest_offset(), Ok(()));
}

#[test]
fn a_stalled_follower_leaves_the_isr_to_unblock_commits() {
    for (least, left) in [(2, Some(IDS[..2].to_vec())), (3, None)] {
        let mut machine = opened(leadership(1, 3, &IDS), least);
        assert_eq!(stalled(&mut machine, IDS[2]), None, "the follower has not fetched yet");
        fetch(&mut machine, 1_000, IDS[2], 10, &mut Vec::new());
        assert_eq!(stalled(&mut machine, IDS[2]), None, "the follower delays no commit");
        append(&mut machine, 12);
        assert_eq!(stalled(&mut machine, IDS[2]).map(|change| change.to), left);
    }
}

#[test]
fn a_fetch_under_the_leaders_own_id_cannot_remove_it_from_the_isr() {
    let mut machine = opened(leadership(1, 3, &IDS), 1);
    fetch(&mut machine, 1_000, IDS[0], 3, &mut Vec::new());
    assert_eq!(stalled(&mut machine, IDS[0]), None);
}

#[test]
fn inconsistent_metadata_causes_no_panic() {
    let isr = [IDS[0], IDS[1], BrokerId(9)];
    let mut machine = opened(leadership(1, 3, &isr), 1);
    fetch(&mut machine, 1_000, IDS[2], 10, &mut Vec::new());
    assert_eq!(proposed(&mut machine, IDS[2]), Some([&isr[..], &IDS[2..]].concat()));
}

#[test]
fn a_leader_resigns_if_a_follower_has_more_of_its_own_epoch() {
    let mut machine = opened(leadership(1, 3, &IDS), 1);
    let fetch = |offset, last_epoch| ReadRequest {
        current_leader_epoch: LeaderEpoch(3),
        last_fetched_epoch: LeaderEpoch(last_epoch),
        ..ReadRequest::at(Offset(offset), Isolation::LogEnd)
    };
    let mut out = Vec::new();
    for (follower, request) in [(2, fetch(10, 3)), (2, fetch(12, 2)), (9, fetch(12, 3))] {
        assert_eq!(
            machine.check_follower_not_ahead(BrokerId(follower), &request, &mut out),
            Ok(())
        );
    }
    assert!(out.is_empty() && machine.admit(1).is_ok());
    let resignation = proposal(|out| {
        assert!(machine.check_follower_not_ahead(IDS[1], &fetch(12, 3), out).is_err());
    });
    assert_eq!(resignation.map(|proposal| proposal.to), Some(Vec::new()));
    machine.set_lease_expired(false, &mut out);
    assert!(machine.admit(1).is_err(), "a renewed lease does not undo the resignation");
}

/// A transaction from offset 10 whose marker is at offset 11.
fn short_transaction() -> [super::super::TransactionChange; 2] {
    use super::super::{CompletedTxn, TransactionChange};
    let txn = CompletedTxn { first_offset: Offset(10), last_offset: Offset(11) };
    [
        TransactionChange { first_open: Some(Offset(10)), completed: None },
        TransactionChange { first_open: None, completed: Some(txn) },
    ]
}

#[test]
fn a_marker_counts_when_the_high_watermark_has_passed_it() {
    let mut machine = opened(leadership(1, 0, &IDS[..2]), 1);
    for (log_end, change) in (11..).zip(short_transaction()) {
        machine.on_transaction_change(Offset(log_end), change);
        append(&mut machine, log_end);
    }
    let mut out = Vec::new();
    fetch(&mut machine, 1, IDS[1], 10, &mut out);
    machine.on_watch_stable(poll(Offset(10), 1_000, RequestId(1), 7), &mut out);
    fetch(&mut machine, 1, IDS[1], 11, &mut out);
    assert_eq!((machine.limit(Isolation::ReadCommitted), &out), (Offset(10), &vec![]));
    fetch(&mut machine, 1, IDS[1], 12, &mut out);
    assert_eq!(machine.limit(Isolation::ReadCommitted), Offset(12));
    assert_eq!(out, [Output::Wake { watcher: 7, reason: WakeReason::Changed }]);
}

#[test]
fn a_follower_serves_committed_reads_up_to_its_own_last_stable_offset() {
    let mut machine = opened(leadership(2, 0, &IDS), 1);
    let mut unstable = super::super::UnstableOffsets::default();
    short_transaction().into_iter().for_each(|change| unstable.apply(change));
    let mut out = Vec::new();
    machine.set_unstable_offsets(unstable);
    machine.on_replicated(progress(12, 11), &mut out);
    let read = ReadRequest::at(Offset(0), Isolation::ReadCommitted);
    assert_eq!(machine.plan_follower_read(&read).map(|plan| plan.limit), Ok(Offset(10)));
    machine.on_watch_stable(poll(Offset(10), 1_000, RequestId(1), 7), &mut out);
    assert_eq!(out, []);
    machine.on_replicated(progress(12, 12), &mut out);
    assert_eq!(out, [Output::Wake { watcher: 7, reason: WakeReason::Changed }]);
}
