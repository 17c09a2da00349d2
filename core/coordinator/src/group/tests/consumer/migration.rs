//! Conversions between classic groups and consumer groups.

use ottla_wire::base::fields::Writer;

use super::*;

fn write_partitions(out: &mut Writer, partitions: &[i32]) {
    out.length(1);
    out.string("t");
    out.list(partitions, |out, index| out.i32(*index));
}

/// An embedded assignment. Its bytes are all ASCII.
fn assignment(partitions: &[i32]) -> String {
    let mut out = Writer::classic();
    out.i16(0);
    write_partitions(&mut out, partitions);
    out.bytes(&[]);
    String::from_utf8(out.into_bytes()).unwrap()
}

/// The JoinGroup of a cooperative member that owns `partitions`.
fn keeping(member: &str, partitions: &[i32]) -> JoinGroupRequest {
    let mut owned = Writer::classic();
    write_partitions(&mut owned, partitions);
    let mut metadata = vec![0, 1];
    metadata.extend_from_slice(&subscription(&["t"])[2..]);
    metadata.extend(owned.into_bytes());
    joining(member).with_protocols(vec![protocol("range", &[]).with_metadata(metadata.into())])
}

/// A classic group whose only member owns both partitions in generation 1.
fn classic(settings: GroupSettings) -> (Harness, String) {
    let mut harness = Harness::with(settings);
    harness.cluster.set_topic("t", 2);
    let (id, _) = harness.enter();
    harness.advance(3_000);
    harness.sync(&id, 1, &[(&id, &assignment(&[0, 1]))]);
    harness.commit(&id, 1, "t", 7);
    (harness, id)
}

#[track_caller]
fn rejoin(harness: &mut Harness, id: &str, owned: &[i32], generation: i32, expected: &[i32]) {
    let joined = harness.join(keeping(id, owned));
    assert_eq!(harness.joined(joined).unwrap().generation_id, generation);
    let synced = harness.sync(id, generation, &[]);
    assert_eq!(harness.synced(synced).unwrap().assignment, assignment(expected));
}

#[track_caller]
fn assert_type(harness: &Harness, expected: GroupType) {
    assert_eq!(harness.machine().type_of(GROUP), Some(expected));
    for mut loaded in [harness.reloaded(), harness.compacted()] {
        assert_eq!(loaded.machine().type_of(GROUP), Some(expected));
        assert_eq!(loaded.fetch_all(true).unwrap(), [("t".to_owned(), 0, 7)]);
    }
}

#[test]
fn a_group_is_upgraded_and_downgraded_under_its_members() {
    let (mut harness, old) = classic(GroupSettings::default());
    assert_eq!(step(&mut harness, entering("new")), (2, Some(vec![])));
    assert_type(&harness, GroupType::Consumer);
    assert_eq!(harness.heartbeat(&old, 1), E::RebalanceInProgress.code());
    rejoin(&mut harness, &old, &[0, 1], 1, &[0]);
    assert_eq!(step(&mut harness, beat("new", 2)), (2, None));
    rejoin(&mut harness, &old, &[0], 2, &[0]);
    assert_eq!(step(&mut harness, beat("new", 2)), (2, Some(vec![1])));
    harness.reload();
    assert_eq!(harness.heartbeat(&old, 2), 0);
    assert_eq!(harness.heartbeat("new", 2), E::UnknownMemberId.code());

    step(&mut harness, beat("new", -1));
    assert_type(&harness, GroupType::Classic);
    assert_ne!(harness.reloaded().heartbeat(&old, 2), 0, "a successor rebalances too");
    assert_eq!(harness.heartbeat(&old, 2), E::RebalanceInProgress.code());
    let joined = harness.join(keeping(&old, &[0]));
    assert_eq!(harness.joined(joined).unwrap().leader.as_str(), old);
    assert_eq!(harness.compacted().records().len(), 2, "the group and its offset");
}

#[test]
fn an_upgrade_during_a_rebalance_respects_what_members_still_own() {
    let (mut harness, old) = classic(GroupSettings::default());
    harness.join(keeping(&old, &[0, 1]));
    // This join restarts the rebalance, which clears the assignments.
    let (_, waiting) = harness.enter();
    harness.cluster.set_topic("t", 3);
    let first = entering("a").with_server_assignor(Some(text("range")));
    assert_eq!(step(&mut harness, first), (3, Some(vec![])));
    assert_eq!(harness.joined(waiting).unwrap().error_code, E::RebalanceInProgress.code());
    rejoin(&mut harness, &old, &[], 3, &[1]);
    assert_eq!(step(&mut harness, beat("a", 3)), (3, Some(vec![0])));
}

#[test]
fn a_rejected_upgrade_leaves_the_classic_group_alone() {
    let (mut harness, _) = classic(GroupSettings { may_upgrade: false, ..Default::default() });
    rejects(&mut harness, entering("new"), E::GroupIdNotFound);
    let mut malformed = Harness::new();
    malformed.stable_one();
    rejects(&mut malformed, entering("new"), E::GroupIdNotFound);
    let (mut harness, old) = classic(GroupSettings::default());
    harness.cluster.set("consumer.max.size", 1);
    rejects(&mut harness, entering("new"), E::GroupMaxSizeReached);
    assert_eq!(harness.heartbeat(&old, 1), 0);
}

#[test]
fn without_downgrades_classic_members_stay_in_the_consumer_group() {
    let (mut harness, old) = classic(GroupSettings { may_downgrade: false, ..Default::default() });
    step(&mut harness, entering("new"));
    step(&mut harness, beat("new", -1));
    rejoin(&mut harness, &old, &[], 3, &[0, 1]);
    let other = harness.join(joining("").with_protocol_type(text("connect")));
    assert_eq!(harness.joined(other).unwrap().error_code, E::InconsistentGroupProtocol.code());
    harness.advance(10_000);
    assert_eq!(harness.state(), GroupState::Empty, "by the member's own session timeout");
    assert_type(&harness, GroupType::Consumer);
}

#[test]
fn an_empty_group_changes_its_type_under_any_policy_once_its_writes_are_committed() {
    let (mut harness, _) =
        classic(GroupSettings { may_upgrade: false, may_downgrade: false, ..Default::default() });
    harness.hold = true;
    harness.advance(10_000);
    let waiter = start(&mut harness, entering("new"));
    assert_eq!(harness.machine().type_of(GROUP), Some(GroupType::Classic));
    harness.hold = false;
    harness.finish_append(Ok(()));
    assert_eq!(reply(&harness, waiter).and_then(assigned), Some(vec![0, 1]));
    assert_type(&harness, GroupType::Consumer);
    step(&mut harness, beat("new", -1));
    harness.stable_one();
    assert_type(&harness, GroupType::Classic);
}
