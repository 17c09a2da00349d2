//! Tests that a new coordinator loads exactly the state that the old one stored.

use proptest::prelude::*;

use super::*;

/// One random event for a coordinator.
#[derive(Clone, Debug)]
enum Step {
    Ask { version: i16 },
    Join { member: usize, sticky: bool },
    Static { instance: usize },
    Sync { member: usize },
    Heartbeat { member: usize },
    Leave { member: usize },
    Commit { member: Option<usize>, topic: u8 },
    TxnCommit { producer: i64, topic: u8, at: i64 },
    End { producer: i64, commit: bool },
    TimeOut { written: bool },
    Stall { ms: u64 },
    Delete,
    DeleteTopic { topic: u8 },
    Append { fails: bool },
    Pass { ms: u64 },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => prop_oneof![Just(3i16), Just(9i16)].prop_map(|version| Step::Ask { version }),
        4 => (0usize..4, any::<bool>()).prop_map(|(member, sticky)| Step::Join { member, sticky }),
        2 => (0usize..2).prop_map(|instance| Step::Static { instance }),
        5 => (0usize..4).prop_map(|member| Step::Sync { member }),
        2 => (0usize..4).prop_map(|member| Step::Heartbeat { member }),
        1 => (0usize..4).prop_map(|member| Step::Leave { member }),
        4 => (prop::option::of(0usize..4), 0u8..3)
            .prop_map(|(member, topic)| Step::Commit { member, topic }),
        4 => (0i64..3, 0u8..3, 10i64..99)
            .prop_map(|(producer, topic, at)| Step::TxnCommit { producer, topic, at }),
        3 => (0i64..3, any::<bool>()).prop_map(|(producer, commit)| Step::End { producer, commit }),
        1 => any::<bool>().prop_map(|written| Step::TimeOut { written }),
        2 => (0u64..12_000).prop_map(|ms| Step::Stall { ms }),
        1 => Just(Step::Delete),
        1 => (0u8..3).prop_map(|topic| Step::DeleteTopic { topic }),
        12 => prop::bool::weighted(0.15).prop_map(|fails| Step::Append { fails }),
        4 => prop_oneof![0u64..5_000, 5_000u64..70_000, Just(700_000), Just(604_800_000)]
            .prop_map(|ms| Step::Pass { ms }),
    ]
}

fn member(harness: &Harness, index: usize) -> String {
    let group = harness.machine().groups.get(GROUP);
    let ids = group.into_iter().flat_map(|g| g.members.keys().chain(g.pending_join.keys()));
    ids.cycle().nth(index).map_or_else(|| "nobody".to_owned(), |id| id.to_string())
}

fn generation(harness: &Harness) -> i32 {
    harness.machine().groups.get(GROUP).map_or(0, |group| group.generation)
}

fn act(harness: &mut Harness, step: Step) {
    match step {
        Step::Ask { version } => {
            harness.version = version;
            harness.join(joining(""));
            harness.version = 9;
        }
        Step::Join { member: index, sticky } => {
            let mut request = joining(&member(harness, index));
            if sticky {
                request.protocols.insert(0, protocol("sticky", &["t0", "t1"]));
            }
            harness.join(request);
        }
        Step::Static { instance } => {
            let instance = Some(text(&format!("i{instance}")));
            harness.join(joining("").with_group_instance_id(instance));
        }
        Step::Sync { member: index } => {
            let (id, generation) = (member(harness, index), generation(harness));
            harness.version = 4;
            let request = SyncGroupRequest::default()
                .with_group_id(text(GROUP).into())
                .with_member_id(text(&id))
                .with_generation_id(generation)
                .with_assignments(vec![
                    SyncGroupRequestAssignment::default()
                        .with_member_id(text(&id))
                        .with_assignment(Bytes::from("mine")),
                ]);
            harness.call("c", Request::Sync(request));
            harness.version = 9;
        }
        Step::Heartbeat { member: index } => {
            let (id, generation) = (member(harness, index), generation(harness));
            let request = HeartbeatRequest::default()
                .with_group_id(text(GROUP).into())
                .with_member_id(text(&id))
                .with_generation_id(generation);
            harness.call("c", Request::Heartbeat(request));
        }
        Step::Leave { member: index } => {
            let id = text(&member(harness, index));
            let request = LeaveGroupRequest::default()
                .with_group_id(text(GROUP).into())
                .with_members(vec![MemberIdentity::default().with_member_id(id)]);
            harness.call("c", Request::Leave(request));
        }
        Step::Commit { member: index, topic } => {
            let id = index.map_or_else(String::new, |index| member(harness, index));
            let generation = if index.is_some() { generation(harness) } else { -1 };
            harness.commit(&id, generation, &format!("t{topic}"), i64::from(topic));
        }
        Step::Delete => {
            harness.call("c", Request::Delete(Arc::from(GROUP)));
        }
        Step::DeleteTopic { topic } => harness.delete_topic(&format!("t{topic}")),
        Step::TxnCommit { producer, topic, at } => {
            harness.commit_in(producer, committing(GROUP, "", -1, &format!("t{topic}"), at));
        }
        Step::End { producer, commit } => {
            harness.end(producer, commit);
        }
        Step::TimeOut { written } => harness.time_out_append(written),
        Step::Stall { ms } => {
            // No other round starts before these appends are committed.
            while !harness.in_flight.is_empty() {
                harness.stall_append();
            }
            harness.advance(ms);
            harness.high_watermark = None;
            harness.advance(100);
        }
        Step::Append { fails: true } => harness.finish_append(Err(ResponseError::RequestTimedOut)),
        Step::Append { fails: false } => harness.finish_append(Ok(())),
        Step::Pass { ms } => harness.advance(ms),
    }
}

/// The coordinator's persistent state.
fn stored(harness: &Harness) -> (BTreeMap<GroupId, GroupMetadata>, super::super::offsets::Offsets) {
    let groups = harness.machine().groups.iter();
    let groups = groups.filter_map(|(id, group)| Some((Arc::clone(id), group.stored()?.clone())));
    (groups.collect(), harness.machine().offsets.clone())
}

fn check(harness: &Harness) -> Result<(), TestCaseError> {
    // A batch that timed out may be in the log while the rest of its round delays the reload.
    if harness.is_stale() {
        return Ok(());
    }
    let again = harness.reloaded();
    prop_assert_eq!(&harness.machine().pending_offsets, &again.machine().pending_offsets);
    prop_assert_eq!(stored(harness), stored(&again));
    let Some(group) = harness.machine().groups.get(GROUP) else { return Ok(()) };
    prop_assert_eq!(
        group.joined,
        group.members.values().filter(|m| m.awaiting_join.is_some()).count()
    );
    prop_assert!(group.leader.as_ref().is_none_or(|leader| group.members.contains_key(leader)));
    prop_assert!(!group.is(GroupState::Empty) || group.members.is_empty());
    if group.is(GroupState::Stable) && harness.in_flight.is_empty() {
        // The log has the full state of a stable group: its members and their assignments.
        let found = &again.machine().groups[GROUP];
        prop_assert_eq!(found.state, GroupState::Stable);
        prop_assert_eq!(found.generation, group.generation);
        prop_assert_eq!(&found.leader, &group.leader);
        prop_assert_eq!(found.assignments(), group.assignments());
        prop_assert_eq!(&found.subscribed_topics, &group.subscribed_topics);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]
    #[test]
    fn recovered_state_is_live_state(
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let mut harness = Harness::with_batches_of(700);
        harness.hold = true;
        for step in steps {
            act(&mut harness, step);
            check(&harness)?;
        }
        // Every call eventually gets a response.
        harness.hold = false;
        harness.finish_append(Ok(()));
        harness.advance(3_600_000);
        let unanswered =
            (1..=harness.waiters).filter(|n| !harness.responses.contains_key(&Waiter(*n)));
        prop_assert_eq!(unanswered.collect::<Vec<_>>(), Vec::<u64>::new());
        check(&harness)?;
    }

    #[test]
    fn compaction_changes_nothing(steps in prop::collection::vec(step(), 1..120)) {
        let mut harness = Harness::new();
        for step in steps {
            act(&mut harness, step);
        }
        let mut compacted = harness.compacted();
        prop_assert_eq!(stored(&harness), stored(&compacted));
        for producer in 0..3 {
            harness.end(producer, true);
            compacted.end(producer, true);
        }
        prop_assert_eq!(stored(&harness), stored(&compacted));
    }
}
