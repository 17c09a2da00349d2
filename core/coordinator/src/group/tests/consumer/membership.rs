//! Joining, fencing, timeouts, static members, patterns and heartbeat intervals.

use ottla_wire::base::BrokerId;

use super::*;

fn matching(member: &str, pattern: &str) -> Beat {
    entering(member)
        .with_subscribed_topic_names(None)
        .with_subscribed_topic_regex(Some(text(pattern)))
}

#[test]
fn a_bad_join_changes_nothing() {
    let long = "x".repeat(40_000);
    for mut harness in [with_partitions(2), pair()] {
        for request in [
            entering(""),
            entering(&long),
            entering("c").with_group_id(text(" ").into()),
            entering("c").with_group_id(text(&long).into()),
            entering("c").with_instance_id(Some(text(""))),
            entering("c").with_rack_id(Some(text(""))),
            entering("c").with_rebalance_timeout_ms(-1),
            entering("c").with_topic_partitions(None),
            entering("c").with_subscribed_topic_names(None),
            entering("c").with_subscribed_topic_names(Some(vec![text(&long).into()])),
            entering("c").with_member_epoch(-3),
        ] {
            rejects(&mut harness, request, E::InvalidRequest);
        }
        for pattern in ["[", "a)(b", "(?=t)", "t\\", "(a{1000}){1000}", &long] {
            rejects(&mut harness, matching("c", pattern), E::InvalidRegularExpression);
        }
        rejects(
            &mut harness,
            entering("c").with_server_assignor(Some(text("x"))),
            E::UnsupportedAssignor,
        );
    }
}

#[test]
fn a_member_without_a_pattern_is_described_with_an_empty_one() {
    let Response::ConsumerDescribe(group) = described(&mut pair()) else { panic!("not a group") };
    assert_eq!(group.members[0].subscribed_topic_regex, Some(text("")));
}

#[test]
fn a_description_shows_the_partitions_that_a_member_has_yet_to_release() {
    let held = |harness: &mut Harness| {
        let Response::ConsumerDescribe(group) = described(harness) else {
            panic!("no description")
        };
        group.members[0].assignment.topic_partitions[0].partitions.clone()
    };
    let mut harness = with_partitions(2);
    step(&mut harness, entering("a"));
    step(&mut harness, entering("b"));
    assert_eq!(step(&mut harness, beat("a", 2)), (2, Some(vec![0])));
    assert_eq!(held(&mut harness), [0, 1]);
    step(&mut harness, owning("a", 2, &[0]));
    assert_eq!(held(&mut harness), [0]);
}

#[test]
fn strangers_and_wrong_epochs_are_rejected() {
    rejects(&mut Harness::new(), beat("a", 1), E::GroupIdNotFound);
    let mut harness = pair();
    rejects(&mut harness, beat("c", 3), E::UnknownMemberId);
    rejects(&mut harness, beat("c", -1), E::UnknownMemberId);
    rejects(&mut harness, beat("a", -2), E::InvalidRequest);
    step(&mut harness, beat("a", 3));
    for request in [beat("a", 4), owning("a", 1, &[0]), owning("a", 2, &[0, 1]), beat("a", 2)] {
        rejects(&mut harness, request, E::FencedMemberEpoch);
    }
    harness.cluster.set("consumer.max.size", 2);
    rejects(&mut harness, entering("c"), E::GroupMaxSizeReached);
    assert_eq!(step(&mut harness, entering("a")), (3, Some(vec![0])), "epoch 0 always rejoins");
}

#[test]
fn a_member_survives_lost_responses() {
    let mut harness = pair();
    assert_eq!(step(&mut harness, owning("a", 2, &[0])), (3, Some(vec![0])));
    step(&mut harness, beat("b", -1));
    for _ in 0..2 {
        assert_eq!(step(&mut harness, owning("a", 2, &[0])), (4, Some(vec![0, 1])));
    }
}

#[test]
fn an_assignment_is_repeated_until_the_member_reports_it() {
    let mut harness = pair();
    step(&mut harness, beat("b", -1));
    for epoch in [3, 3, 4] {
        assert_eq!(step(&mut harness, beat("a", epoch)), (4, Some(vec![0, 1])));
        harness.reload();
    }
    assert_eq!(step(&mut harness, owning("a", 4, &[0, 1])), (4, None));
    assert_eq!(step(&mut harness, beat("a", 4)), (4, None));
}

#[test]
fn a_partition_that_the_member_may_have_missed_is_sent_again_before_it_is_revoked() {
    let mut harness = with_partitions(2);
    step(&mut harness, entering("a"));
    for request in [entering("b"), beat("a", 2), owning("a", 2, &[0]), beat("b", 3)] {
        step(&mut harness, request);
    }
    harness.cluster.remove_topic("t");
    assert_eq!(step(&mut harness, beat("b", 3)), (3, Some(vec![1])));
    assert_eq!(step(&mut harness, beat("b", 3)), (3, Some(vec![])));
}

#[test]
fn a_report_from_before_a_grant_releases_nothing_even_after_a_failover() {
    let mut harness = with_partitions(2);
    step(&mut harness, entering("a"));
    step(&mut harness, entering("b"));
    for _ in 0..3 {
        assert_eq!(step(&mut harness, owning("a", 2, &[])), (2, Some(vec![0])));
        assert_eq!(step(&mut harness, owning("b", 3, &[])), (3, None));
        harness.reload();
    }
    assert_eq!(step(&mut harness, owning("a", 2, &[0])), (3, None));
    assert_eq!(step(&mut harness, beat("b", 3)), (3, Some(vec![1])));
}

#[test]
fn after_a_failover_a_member_must_report_before_it_loses_a_partition() {
    let mut harness = with_partitions(2);
    step(&mut harness, entering("a"));
    harness.reload();
    step(&mut harness, beat("a", 2));
    step(&mut harness, entering("b"));
    rejects(&mut harness, beat("a", 2), E::NotCoordinator);
    assert_eq!(step(&mut harness, owning("a", 2, &[0, 1])), (2, Some(vec![0])));
}

#[test]
fn a_whole_grant_is_taken_back_after_its_confirmation_or_the_rebalance_timeout() {
    for confirms in [true, false] {
        let mut harness = pair();
        for request in [beat("b", -1), beat("a", 3), entering("c")] {
            step(&mut harness, request);
        }
        for request in [beat("a", 4), owning("a", 4, &[0])] {
            assert_eq!(step(&mut harness, request), (4, Some(vec![0, 1])));
            assert_eq!(step(&mut harness, beat("c", 5)), (5, None));
        }
        if confirms {
            assert_eq!(step(&mut harness, owning("a", 4, &[0, 1])), (4, Some(vec![0])));
            assert_eq!(step(&mut harness, owning("a", 4, &[0])), (5, None));
        }
        harness.advance(20_000);
        let handed_over = if confirms { vec![1] } else { vec![0, 1] };
        assert_eq!(step(&mut harness, beat("c", 5)).1, Some(handed_over));
    }
}

#[test]
fn a_member_that_ignores_a_topic_hands_over_what_it_has_reported_as_revoked() {
    let entering_both =
        |member: &str| matching(member, "t|ignored").with_server_assignor(Some(text("range")));
    for revokes in [true, false] {
        let mut harness = with_partitions(2);
        harness.cluster.set_topic("ignored", 2);
        for request in
            [entering_both("a"), owning("a", 2, &[0, 1]), entering_both("b"), beat("a", 2)]
        {
            step(&mut harness, request);
        }
        if revokes {
            step(&mut harness, owning("a", 2, &[0]));
        }
        assert_eq!(step(&mut harness, beat("b", 3)), (3, None));
        harness.advance(10_000);
        for _ in 0..2 {
            step(&mut harness, beat("a", 2));
        }
        assert_eq!(step(&mut harness, beat("b", 3)), (3, revokes.then(|| vec![1, 1])));
    }
}

/// KAFKA-16147.
#[test]
fn a_partition_returns_to_its_owner_only_after_the_revocation() {
    let mut harness = with_partitions(2);
    for request in [entering("a"), entering("b"), beat("a", 2), beat("b", -1)] {
        step(&mut harness, request);
    }
    assert_eq!(step(&mut harness, owning("a", 2, &[0, 1])), (2, Some(vec![0])));
    assert_eq!(step(&mut harness, owning("a", 2, &[0])), (4, Some(vec![0, 1])));
    assert_eq!(step(&mut harness, entering("c")), (5, Some(vec![])));
}

#[test]
fn silent_members_and_those_that_do_not_revoke_are_removed_even_after_a_failover() {
    for fails_over in [false, true] {
        let mut harness = with_partitions(2);
        for request in [entering("a"), entering("b"), beat("a", 2)] {
            step(&mut harness, request);
        }
        if fails_over {
            harness.reload();
        }
        harness.advance(19_999);
        step(&mut harness, beat("a", 2));
        harness.advance(1);
        rejects(&mut harness, beat("a", 2), E::UnknownMemberId);
        assert_eq!(step(&mut harness, beat("b", 3)), (4, Some(vec![0, 1])));
        harness.advance(44_999);
        assert_eq!(harness.state(), GroupState::Stable);
        harness.advance(1);
        assert_eq!(harness.state(), GroupState::Empty);
        assert_eq!(harness.machine().held.members(), 0);
    }
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    let named = |request: Beat| request.with_instance_id(Some(text("i")));
    let mut harness = with_partitions(2);
    step(&mut harness, named(entering("a")));
    rejects(&mut harness, named(entering("b")), E::UnreleasedInstanceId);
    assert_eq!(step(&mut harness, named(beat("a", -2))), (-2, None));
    rejects(&mut harness, named(beat("a", 2)), E::FencedMemberEpoch);
    harness.reload();
    assert_eq!(step(&mut harness, named(entering("b"))), (2, Some(vec![0, 1])));
    rejects(&mut harness, named(beat("a", 2)), E::FencedInstanceId);
    assert_eq!(harness.leave(&[("", Some("i"))]).members[0].error_code, 0);
    assert_eq!(harness.state(), GroupState::Empty);
}

#[test]
fn assignments_follow_the_topics() {
    let mut harness = Harness::new();
    assert_eq!(step(&mut harness, entering("a")), (2, Some(vec![])));
    harness.cluster.set_topic("t", 1);
    assert_eq!(step(&mut harness, beat("a", 2)), (3, Some(vec![0])));
    harness.cluster.set_topic("other", 1);
    assert_eq!(step(&mut harness, owning("a", 3, &[0])), (3, None));
    harness.cluster.set_topic("t", 2);
    harness.reload();
    assert_eq!(step(&mut harness, beat("a", 3)), (4, Some(vec![0, 1])));
    harness.cluster.remove_topic("t");
    harness.cluster.set_topic("t", 2);
    assert_eq!(step(&mut harness, beat("a", 4)), (4, Some(vec![])));
    assert_eq!(step(&mut harness, owning("a", 4, &[])), (5, Some(vec![0, 1])));
}

#[test]
fn a_pattern_matches_whole_names_that_the_member_may_describe() {
    let mut harness = Harness::new();
    for name in ["log.a", "logxa", "my-log.a", "log.secret"] {
        harness.cluster.set_topic(name, 1);
    }
    let topics_after = |harness: &mut Harness, request: Beat| {
        let filter = TopicFilter(Arc::new(|name| name != "log.secret"));
        harness.call("c", Request::ConsumerHeartbeat(Box::new(request), Some(filter)));
        harness.reloaded().machine().scan_groups(None, 1)[0].topics.join(" ")
    };
    assert_eq!(topics_after(&mut harness, matching("a", r"my|\Qlog.\E\w+")), "log.a");
    harness.cluster.set_topic("log.b", 1);
    harness.advance(500);
    assert_eq!(topics_after(&mut harness, beat("a", 2)), "log.a log.b");
    let without = beat("a", 3).with_subscribed_topic_regex(Some(text("")));
    assert_eq!(topics_after(&mut harness, without), "");
    assert!(harness.compacted().records().iter().all(|record| record.key[1] != 16));
}

#[test]
fn a_costly_pattern_is_matched_over_several_heartbeats() {
    let mut harness = Harness::new();
    for index in 0..5 {
        harness.cluster.set_topic(&format!("t{index:0>240}"), 1);
    }
    let found =
        |harness: &Harness| harness.reloaded().machine().scan_groups(None, 1)[0].topics.len();
    let mut epoch = send(&mut harness, matching("a", "t.*|(?:x{100}){60}")).member_epoch;
    assert!((1..5).contains(&found(&harness)));
    for _ in 0..4 {
        harness.advance(500);
        epoch = send(&mut harness, beat("a", epoch)).member_epoch;
    }
    assert_eq!(found(&harness), 5);
    // A search of all names would take several heartbeats to reach the last.
    harness.cluster.remove_topic(&format!("t{:0>240}", 4));
    harness.cluster.set_topic("tx", 1);
    harness.cluster.set_topic("ty", 1);
    harness.advance(500);
    send(&mut harness, beat("a", epoch));
    assert_eq!(found(&harness), 6);
}

#[test]
fn a_pattern_follows_the_rights_to_topics_that_it_has_matched() {
    let mut harness = with_partitions(1);
    let mut request = matching("a", "t.*");
    for is_allowed in [false, true, false] {
        let filter = TopicFilter(Arc::new(move |_| is_allowed));
        let waiter = harness.call("c", Request::ConsumerHeartbeat(Box::new(request), Some(filter)));
        assert_eq!(harness.machine().scan_groups(None, 1)[0].topics.len(), usize::from(is_allowed));
        request = beat("a", reply(&harness, waiter).unwrap().member_epoch);
        harness.cluster.set("unrelated", 1);
        harness.advance(500);
    }
}

#[test]
fn the_heartbeat_interval_adapts_unless_it_is_set() {
    let interval = |harness: &mut Harness| send(harness, beat("a", 2)).heartbeat_interval_ms;
    let mut harness = with_partitions(1);
    assert_eq!(send(&mut harness, entering("a")).heartbeat_interval_ms, 100);
    assert_eq!(interval(&mut harness), 500);
    let mut call = Call::internal(Request::ConsumerHeartbeat(Box::new(entering("a")), None));
    call.caller.library = ClientLibrary::named("confluent-kafka-python");
    let waiter = harness.driver.call(call);
    assert_eq!(reply(&harness, waiter).unwrap().heartbeat_interval_ms, 5_000);
    let _others: Vec<_> = (1..400).map(|_| harness.machine().held.reserve_member(1)).collect();
    assert_eq!(interval(&mut harness), 2_000);
    harness.driver.advance(7);
    assert_eq!(interval(&mut harness), 2_000, "Java would log every change");
    let mut call = Call::internal(Request::ConsumerHeartbeat(Box::new(beat("a", 2)), None));
    call.caller.library = ClientLibrary::FranzGo;
    let waiter = harness.driver.call(call);
    assert_eq!(reply(&harness, waiter).unwrap().heartbeat_interval_ms, 1_993);
    harness.cluster.set("consumer.session.timeout.ms", 3_000);
    assert_eq!(interval(&mut harness), 1_000);
    harness.cluster.set("consumer.heartbeat.interval.ms", 1_234);
    assert_eq!(send(&mut harness, entering("a")).heartbeat_interval_ms, 1_234);
}

#[test]
fn a_set_assignment_interval_collects_changes() {
    let mut harness = pair();
    harness.cluster.set("consumer.assignment.interval.ms", 1_000);
    step(&mut harness, beat("b", -1));
    assert_eq!(step(&mut harness, beat("a", 3)), (3, None));
    assert_eq!(harness.state(), GroupState::Assigning);
    harness.advance(1_000);
    assert_eq!(step(&mut harness, beat("a", 3)), (4, Some(vec![0, 1])));
}

#[test]
fn a_restarted_engine_does_not_wait_for_its_old_member() {
    let mut harness = with_partitions(2);
    for nonce in [1, 2] {
        let run = EngineRun { node: BrokerId(1), nonce };
        let request = Box::new(entering(&format!("a{run}")));
        let mut call = Call::internal(Request::ConsumerHeartbeat(request, None));
        call.caller.engine = Some(run);
        let waiter = harness.driver.call(call);
        assert_eq!(reply(&harness, waiter).and_then(assigned), Some(vec![0, 1]));
        harness.reload();
    }
}

#[test]
fn timeouts_start_afresh_after_calls_were_refused() {
    let mut harness = with_partitions(2);
    step(&mut harness, entering("a"));
    step(&mut harness, entering("b"));
    assert_eq!(step(&mut harness, beat("a", 2)), (2, Some(vec![0])));
    harness.refuse_for(100_000);
    harness.advance(19_000);
    assert_eq!(step(&mut harness, owning("a", 2, &[0])).0, 3);
    harness.advance(27_000);
    rejects(&mut harness, beat("b", 3), E::UnknownMemberId);
}

#[test]
fn a_classic_member_gets_its_id_while_another_group_waits_for_the_log() {
    let mut harness = with_partitions(2);
    harness.hold = true;
    start(&mut harness, entering("a").with_group_id(text("other").into()));
    let asked = harness.join(joining(""));
    assert_eq!(harness.joined(asked).unwrap().error_code, E::MemberIdRequired.code());
}
