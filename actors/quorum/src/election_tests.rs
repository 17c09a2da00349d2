//! Tests of the election timer.

use super::*;

const ME: BrokerId = BrokerId(2);
const LOWER: BrokerId = BrokerId(1);
const HIGHER: BrokerId = BrokerId(3);
const LEADER: Leader = Leader { id: HIGHER, term: 4 };

fn three() -> Electorate {
    Electorate { voter_sets: vec![[LOWER, ME, HIGHER].into()], required: BTreeSet::new() }
}

/// A follower whose leader sent requests every `interval_ms`, the last one at 10,000.
fn follower(interval_ms: u64) -> ElectionTimer {
    let mut timer = ElectionTimer::new(0, ME, Some(LEADER), 0);
    for before in (0..4).rev() {
        timer.on_leader_request(10_000 - before * interval_ms, LEADER, true);
    }
    timer
}

fn tick(timer: &mut ElectionTimer, now_ms: u64, electorate: Electorate) -> Vec<ElectionOutput> {
    let mut out = Vec::new();
    timer.on_tick(now_ms, Some(electorate), 0, &mut out);
    out
}

/// Returns whether the response makes the node campaign.
fn respond(timer: &mut ElectionTimer, now_ms: u64, voter: BrokerId, granted: bool) -> bool {
    let mut out = Vec::new();
    timer.on_pre_vote_response(now_ms, timer.round, voter, Some(granted), &mut out);
    out == [ElectionOutput::Campaign]
}

fn request(candidate: BrokerId, log: Ordering) -> PreVoteRequest {
    PreVoteRequest { candidate, term: LEADER.term, log }
}

#[test]
fn the_timeout_follows_the_intervals_between_requests() {
    assert_eq!(follower(150).deadline_ms(), Some(10_450));
    assert_eq!(follower(400).deadline_ms(), Some(10_900));
    let mut timer = follower(3_000);
    assert_eq!(timer.deadline_ms(), Some(12_000));
    for step in 1..=8 {
        timer.on_leader_request(10_000 + step * 150, LEADER, true);
    }
    assert_eq!(timer.deadline_ms(), Some(11_200 + 450), "an old stall is forgotten");
}

#[test]
fn a_majority_of_pre_votes_starts_an_election_that_lasts_several_round_trips() {
    let mut timer = follower(150);
    assert_eq!(tick(&mut timer, 10_449, three()), []);
    let voters = [LOWER, HIGHER].into();
    let expected = ElectionOutput::RequestPreVotes { round: 1, voters };
    assert_eq!(tick(&mut timer, 10_450, three()), [expected]);
    assert!(respond(&mut timer, 10_750, LOWER, true));
    assert_eq!(timer.deadline_ms(), Some(10_750 + CAMPAIGN_MS + 4 * 300));
}

#[test]
fn a_request_from_the_leader_cancels_the_pre_vote() {
    let mut timer = follower(150);
    tick(&mut timer, 10_450, three());
    timer.on_leader_request(10_460, LEADER, true);
    assert!(!respond(&mut timer, 10_470, LOWER, true));
}

#[test]
fn a_silent_voter_does_not_hold_up_the_round_after_a_refusal() {
    let mut timer = follower(150);
    tick(&mut timer, 10_450, three());
    assert!(!respond(&mut timer, 10_451, LOWER, false));
    assert_eq!(tick(&mut timer, 10_451 + REFUSED_ROUND_MS, three()).len(), 1);
    let mut out = Vec::new();
    timer.on_pre_vote_response(10_900, 1, HIGHER, Some(true), &mut out);
    assert_eq!(out, [], "the response belongs to the previous round");
}

#[test]
fn both_voter_sets_and_all_required_nodes_must_agree() {
    let joint = vec![[LOWER, ME].into(), [ME, HIGHER].into()];
    for electorate in [
        Electorate { voter_sets: joint, ..three() },
        Electorate { required: [LOWER, ME, HIGHER].into(), ..three() },
    ] {
        let mut timer = follower(150);
        tick(&mut timer, 10_450, electorate);
        assert!(!respond(&mut timer, 10_451, LOWER, true));
        assert!(respond(&mut timer, 10_452, HIGHER, true));
    }
}

#[test]
fn a_single_voter_campaigns_at_once() {
    let mut timer = ElectionTimer::new(5, ME, None, 49);
    let out = tick(&mut timer, 5, Electorate { voter_sets: vec![[ME].into()], ..three() });
    assert_eq!(out.last(), Some(&ElectionOutput::Campaign));
}

#[test]
fn pre_votes_are_granted_only_without_a_leader_and_to_a_log_that_is_up_to_date() {
    let mut timer = follower(150);
    assert!(!timer.on_pre_vote_request(10_300, request(LOWER, Ordering::Greater)));
    assert!(!timer.on_pre_vote_request(10_400, request(LOWER, Ordering::Less)));
    assert!(timer.on_pre_vote_request(10_400, request(LOWER, Ordering::Equal)));
    timer.on_vote_granted(10_410);
    assert!(!timer.on_pre_vote_request(10_500, request(HIGHER, Ordering::Equal)));
}

#[test]
fn of_two_simultaneous_pre_votes_the_lower_id_goes_on() {
    for (rival, goes_on) in [(LOWER, false), (HIGHER, true)] {
        let mut timer = follower(150);
        tick(&mut timer, 10_450, three());
        assert!(timer.on_pre_vote_request(10_600, request(rival, Ordering::Equal)));
        assert_eq!(respond(&mut timer, 10_750, rival, true), goes_on);
        assert_eq!(timer.on_pre_vote_request(10_760, request(rival, Ordering::Equal)), !goes_on);
    }
}

#[test]
fn a_leader_that_seeks_votes_is_replaced_at_once() {
    let mut timer = follower(150);
    timer.on_candidate(LEADER.id, LEADER.term - 1);
    assert!(timer.is_in_contact(10_010, LEADER), "that request is from before its election");
    assert!(!timer.on_pre_vote_request(10_010, request(LEADER.id, Ordering::Equal)));
    assert!(!timer.is_in_contact(10_010, LEADER));
    assert_eq!(tick(&mut timer, 10_010, three()).len(), 1);
}

#[test]
fn a_leader_without_a_majority_does_not_delay_the_election() {
    let mut timer = follower(150);
    timer.on_leader_request(10_400, LEADER, false);
    assert_eq!(timer.deadline_ms(), Some(10_450));
    timer.on_leader_request(12_000, LEADER, false);
    assert!(!timer.is_in_contact(12_000, LEADER));
}
