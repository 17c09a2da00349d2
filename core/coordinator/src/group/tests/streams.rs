//! Tests of streams groups.

use std::collections::BTreeSet;

use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, KeyValue, Subtopology, TaskIds, TaskOffset, TopicInfo, Topology,
};
use kafka_protocol::messages::{
    StreamsGroupHeartbeatRequest as Beat, StreamsGroupHeartbeatResponse,
};
use proptest::prelude::*;

use super::*;

/// `clicks` is repartitioned, and then joined with `users` in a store.
fn topology() -> Topology {
    let topic = |name| vec![TopicInfo::default().with_name(text(name).into())];
    let reading = |id, source| {
        Subtopology::default()
            .with_subtopology_id(text(id))
            .with_source_topics(vec![text(source).into()])
    };
    let joined = CopartitionGroup::default()
        .with_source_topics(vec![0])
        .with_repartition_source_topics(vec![0]);
    Topology::default().with_subtopologies(vec![
        reading("0", "clicks").with_repartition_sink_topics(vec![text("by-user").into()]),
        reading("1", "users")
            .with_repartition_source_topics(topic("by-user"))
            .with_state_changelog_topics(topic("store"))
            .with_copartition_groups(vec![joined]),
    ])
}

fn ready_cluster() -> Harness {
    let h = Harness::new();
    h.cluster.set("streams.initial.rebalance.delay.ms", 0);
    for (name, partitions) in [("clicks", 2), ("users", 4), ("by-user", 4), ("store", 4)] {
        h.cluster.set_topic(name, partitions);
    }
    h
}

/// A stream thread that takes and gives up tasks as soon as it is told to.
struct Thread {
    next: Beat,
    last: StreamsGroupHeartbeatResponse,
    missing: Vec<TopicInfo>,
}

impl Thread {
    fn new(id: &str, process: &str) -> Self {
        let next = Beat::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(text(id))
            .with_rebalance_timeout_ms(60_000)
            .with_topology(Some(topology()))
            .with_active_tasks(Some(Vec::new()))
            .with_standby_tasks(Some(Vec::new()))
            .with_warmup_tasks(Some(Vec::new()))
            .with_process_id(Some(text(process)))
            .with_user_endpoint(Some(Endpoint::default().with_host(text(process)).with_port(80)));
        Self { next, last: Default::default(), missing: Vec::new() }
    }

    /// The only thread of an instance whose `group.instance.id` is its process id.
    fn of_static(id: &str, process: &str) -> Self {
        let mut thread = Self::new(id, process);
        thread.next.instance_id = Some(text(process));
        thread
    }

    /// Sends a heartbeat, and returns the codes of its statuses.
    fn beat(&mut self, h: &mut Harness) -> Result<Vec<i8>, ResponseError> {
        let waiter = h.call("c", Request::StreamsHeartbeat(Box::new(self.next.clone())));
        let Response::StreamsHeartbeat(last, missing) = h.responses[&waiter].clone() else {
            panic!("not a heartbeat")
        };
        ResponseError::try_from_code(last.error_code).map_or(Ok(()), Err)?;
        (self.next.member_epoch, self.next.topology) = (last.member_epoch, None);
        self.next.endpoint_information_epoch = last.endpoint_information_epoch;
        if last.active_tasks.is_some() {
            [self.next.active_tasks, self.next.standby_tasks] =
                [&last.active_tasks, &last.standby_tasks].map(|list| {
                    let owned = list.iter().flatten().map(|it| {
                        let ids = TaskIds::default().with_subtopology_id(it.subtopology_id.clone());
                        ids.with_partitions(it.partitions.clone())
                    });
                    Some(owned.collect())
                });
        }
        (self.last, self.missing) = (*last, missing);
        Ok(self.last.status.iter().flatten().map(|it| it.status_code).collect())
    }

    fn leave(mut self, h: &mut Harness) {
        self.next.member_epoch = -1;
        self.beat(h).unwrap();
    }

    /// Leaves as a static member that will be back.
    fn pause(&mut self, h: &mut Harness) {
        self.next.member_epoch = -2;
        self.beat(h).unwrap();
    }

    fn active(&self) -> Vec<String> {
        names(&self.next.active_tasks)
    }

    fn standby(&self) -> Vec<String> {
        names(&self.next.standby_tasks)
    }
}

fn names(tasks: &Option<Vec<TaskIds>>) -> Vec<String> {
    let each = tasks.iter().flatten().flat_map(|ids| {
        ids.partitions.iter().map(|partition| format!("{}_{partition}", ids.subtopology_id))
    });
    each.collect()
}

fn part(beat: &mut Beat, index: usize) -> &mut Subtopology {
    &mut beat.topology.as_mut().unwrap().subtopologies[index]
}

fn describe(h: &mut Harness) -> DescribedGroup {
    let waiter = h.call("c", Request::StreamsDescribe(GROUP.into()));
    let Response::StreamsDescribe(group) = &h.responses[&waiter] else { panic!("not a group") };
    group.clone()
}

fn settle(h: &mut Harness, threads: &mut [Thread]) {
    for at in (0..threads.len()).cycle().take(5 * threads.len()) {
        threads[at].beat(h).unwrap();
        assert_exclusive(threads);
    }
    assert_eq!(describe(h).group_state.as_str(), "Stable");
}

fn assert_exclusive(threads: &[Thread]) {
    let (mut active, mut directories) = (BTreeSet::new(), BTreeSet::new());
    for thread in threads {
        assert!(thread.active().into_iter().all(|task| active.insert(task)), "two owners");
        for task in [thread.active(), thread.standby()].concat() {
            assert!(directories.insert((&thread.next.process_id, task)), "a shared directory");
        }
    }
}

#[test]
fn tasks_wait_for_the_initial_delay_and_for_every_topic() {
    let (h, mut a) = (&mut Harness::new(), Thread::new("a", "p"));
    assert_eq!(a.beat(h), Ok(vec![5, 1]));
    assert_eq!(a.last.heartbeat_interval_ms, 5_000, "the client gives up after two intervals");
    h.cluster.set_topic("clicks", 2);
    h.cluster.set_topic("users", 4);
    assert_eq!(a.beat(h), Ok(vec![5, 3]));
    assert_eq!(describe(h).group_state.as_str(), "NotReady");
    let missing: Vec<_> = a.missing.iter().map(|it| (it.name.as_str(), it.partitions)).collect();
    assert_eq!(missing, [("by-user", 4), ("store", 4)]);
    h.cluster.set_topic("by-user", 4);
    h.cluster.set_topic("store", 4);
    assert_eq!((a.beat(h), a.active()), (Ok(vec![5]), vec![]));
    h.advance(3_000);
    assert_eq!((a.beat(h), a.active().len()), (Ok(vec![]), 6));
}

#[test]
fn only_joined_topics_and_changelogs_must_keep_their_size() {
    for (topic, statuses, tasks) in
        [("clicks", vec![], 9), ("users", vec![2], 0), ("store", vec![2], 0)]
    {
        let (h, mut a) = (&mut ready_cluster(), Thread::new("a", "p"));
        a.beat(h).unwrap();
        h.cluster.set_topic(topic, 5);
        assert_eq!((a.beat(h), a.active().len()), (Ok(statuses), tasks), "{topic}");
    }
}

#[test]
fn a_new_number_of_standbys_does_not_wait_for_the_assignment_interval() {
    let h = &mut ready_cluster();
    let threads = &mut [Thread::new("a", "p"), Thread::new("b", "q")];
    settle(h, threads);
    h.cluster.set("streams.assignment.interval.ms", 1_000);
    h.cluster.set("streams.num.standby.replicas", 1);
    settle(h, threads);
    assert_eq!(threads.iter().map(|it| it.standby().len()).sum::<usize>(), 4);
}

#[test]
fn a_bad_join_changes_nothing() {
    let requests: &[fn(&mut Beat)] = &[
        |it| it.member_id = text(""),
        |it| it.member_epoch = -2,
        |it| it.topology = None,
        |it| it.standby_tasks = None,
        |it| it.instance_id = Some(text("")),
        |it| it.warmup_tasks = Some(vec![TaskIds::default()]),
        |it| it.process_id = Some(text(&"p".repeat(40_000))),
        |it| part(it, 0).source_topic_regex.push(text(".*")),
    ];
    let topologies: &[fn(&mut Beat)] = &[
        |it| part(it, 0).source_topics.clear(),
        |it| part(it, 0).source_topics.push(text("users").into()),
        |it| part(it, 0).repartition_sink_topics.clear(),
        |it| part(it, 0).subtopology_id = text("1"),
        |it| part(it, 1).state_changelog_topics[0].partitions = 4,
        |it| part(it, 1).copartition_groups[0].source_topics.push(1),
    ];
    let h = &mut ready_cluster();
    for (faults, error) in [
        (requests, ResponseError::InvalidRequest),
        (topologies, ResponseError::StreamsInvalidTopology),
    ] {
        for (index, fault) in faults.iter().enumerate() {
            let mut a = Thread::new("a", "p");
            fault(&mut a.next);
            assert_eq!(a.beat(h), Err(error), "{index}");
        }
    }
    assert!(h.records().is_empty());
    h.stable_one();
    assert_eq!(Thread::new("a", "p").beat(h), Err(ResponseError::GroupIdNotFound));
}

#[test]
fn a_topology_changes_only_while_the_group_is_empty() {
    let (h, mut old, mut new) =
        (&mut ready_cluster(), Thread::new("a", "p"), Thread::new("b", "q"));
    old.beat(h).unwrap();
    new.next.topology.as_mut().unwrap().subtopologies.pop();
    new.next.topology.as_mut().unwrap().epoch = 1;
    assert_eq!(new.beat(h), Err(ResponseError::InvalidRequest));
    let foreign = old.next.active_tasks.clone();
    old.leave(h);
    new.beat(h).unwrap();
    assert_eq!(new.active(), ["0_0", "0_1"]);
    new.next.active_tasks = foreign;
    assert_eq!(new.beat(h), Err(ResponseError::InvalidRequest));
    assert_eq!(Thread::new("a", "p").beat(h), Ok(vec![0]));
}

#[test]
fn a_shutdown_request_lasts_until_all_members_have_left() {
    let (h, mut all) = (&mut ready_cluster(), [Thread::new("a", "p"), Thread::new("b", "q")]);
    settle(h, &mut all);
    let [mut a, mut b] = all;
    a.next.shutdown_application = true;
    a.leave(h);
    assert_eq!(b.beat(h), Ok(vec![4]));
    b.leave(h);
    assert_eq!(Thread::new("c", "p").beat(h), Ok(vec![]));
}

#[test]
fn an_endpoint_has_the_partitions_of_all_its_threads() {
    let h = &mut ready_cluster();
    let mut all = [Thread::new("a", "p"), Thread::new("b", "p"), Thread::new("c", "q")];
    settle(h, &mut all);
    h.reload();
    let [mut a, _, c] = all;
    a.beat(h).unwrap();
    assert_eq!(a.last.partitions_by_user_endpoint, None);
    a.next.endpoint_information_epoch = 0;
    a.beat(h).unwrap();
    let table = a.last.partitions_by_user_endpoint.take().unwrap();
    let partitions =
        table.iter().flat_map(|it| &it.active_partitions).map(|it| it.partitions.len());
    assert_eq!((table.len(), partitions.sum::<usize>()), (2, 10));
    c.leave(h);
    a.beat(h).unwrap();
    assert_eq!(a.last.partitions_by_user_endpoint.unwrap().len(), 1);
}

#[test]
fn an_older_epoch_commits_only_for_a_task_held_since_then() {
    let (h, mut all) = (&mut ready_cluster(), [Thread::new("a", "p"), Thread::new("b", "q")]);
    settle(h, &mut all[..1]);
    let old = all[0].next.member_epoch;
    settle(h, &mut all);
    h.reload();
    for (member, code) in [("a", 0), ("b", ResponseError::StaleMemberEpoch.code())] {
        let waiter = h.commit(member, old, "by-user", 7);
        assert_eq!(h.commit_code(waiter), Some(code));
    }
}

#[test]
fn a_static_member_gets_its_tasks_back_without_a_rebalance() {
    let (h, mut all) = (&mut ready_cluster(), [Thread::of_static("a", "p"), Thread::new("b", "q")]);
    settle(h, &mut all);
    let [mut old, mut other] = all;
    let mut new = Thread::of_static("a2", "p");
    assert_eq!(new.beat(h), Err(ResponseError::UnreleasedInstanceId));
    let (tasks, epoch) = (old.active(), old.next.member_epoch);
    old.pause(h);
    h.reload();
    let away = describe(h).members.remove(0);
    assert_eq!((away.instance_id, away.member_epoch), (Some(text("p")), -2));
    other.beat(h).unwrap();

    new.next.user_endpoint.as_mut().unwrap().port = 81;
    new.beat(h).unwrap();
    assert_eq!((new.active(), new.next.member_epoch), (tasks, epoch));
    other.beat(h).unwrap();
    assert_eq!(other.last.partitions_by_user_endpoint.unwrap()[0].user_endpoint.port, 81);
    h.reload();
    old.next.member_epoch = epoch;
    assert_eq!(old.beat(h), Err(ResponseError::FencedInstanceId));
    assert_eq!((new.beat(h), describe(h).group_epoch), (Ok(vec![]), epoch));
}

#[test]
fn the_tasks_of_a_static_member_move_when_its_session_expires() {
    let (h, mut all) = (&mut ready_cluster(), [Thread::of_static("a", "p"), Thread::new("b", "q")]);
    settle(h, &mut all);
    all[0].pause(h);
    for tasks in [3, 6] {
        h.advance(30_000);
        all[1].beat(h).unwrap();
        assert_eq!(all[1].active().len(), tasks);
    }
}

#[test]
fn an_application_has_stopped_once_its_static_members_have_left() {
    let (h, mut a) = (&mut ready_cluster(), Thread::of_static("a", "p"));
    a.beat(h).unwrap();
    a.next.shutdown_application = true;
    a.pause(h);
    let mut restarted = Thread::of_static("b", "p");
    assert_eq!(restarted.beat(h), Ok(vec![]));
    restarted.pause(h);
    let mut changed = Thread::of_static("c", "p");
    changed.next.topology.as_mut().unwrap().subtopologies.pop();
    changed.beat(h).unwrap();
    assert_eq!(changed.active(), ["0_0", "0_1"]);
}

#[test]
fn a_task_goes_to_the_member_that_reports_its_state() {
    for partition in 0..4 {
        let h = &mut ready_cluster();
        h.cluster.set("streams.initial.rebalance.delay.ms", 1_000);
        let mut all = [Thread::new("a", "p"), Thread::new("b", "q")];
        let offset = TaskOffset::default().with_subtopology_id(text("1")).with_partition(partition);
        all[1].next.task_offsets = Some(vec![offset.with_offset(7)]);
        all.iter_mut().for_each(|it| _ = it.beat(h).unwrap());
        all[1].next.task_offsets = None;
        h.advance(1_000);
        settle(h, &mut all);
        assert!(all[1].active().contains(&format!("1_{partition}")));
        assert_eq!(describe(h).members[1].task_offsets[0].offset, 7);
    }
}

#[test]
fn members_learn_the_settings_and_the_tags_that_they_lack() {
    let (h, mut a) = (&mut ready_cluster(), Thread::new("a", "p"));
    let told = |it: &Thread| (it.last.task_offset_interval_ms, it.last.acceptable_recovery_lag);
    assert_eq!((a.beat(h), told(&a)), (Ok(vec![]), (60_000, 10_000)));
    h.cluster.set("streams.task.offset.interval.ms", 20_000);
    h.cluster.set("streams.acceptable.recovery.lag", 5);
    h.cluster.set_list("streams.rack.aware.assignment.tags", &["zone"]);
    assert_eq!((a.beat(h), told(&a)), (Ok(vec![6]), (20_000, 5)));
    h.version = 0;
    assert_eq!(a.beat(h), Ok(vec![]));
    h.version = 1;
    a.next.client_tags = Some(vec![KeyValue::default().with_key(text("zone"))]);
    assert_eq!(a.beat(h), Ok(vec![]));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_task_is_shared_through_joins_leaves_and_failovers(
        steps in prop::collection::vec((0..10_u8, 0..60_usize), 40),
    ) {
        churn(&steps);
    }
}

fn churn(steps: &[(u8, usize)]) {
    let (h, mut all) = (&mut ready_cluster(), vec![Thread::new("first", "0")]);
    settle(h, &mut all);
    h.cluster.set("streams.num.standby.replicas", 1);
    settle(h, &mut all);
    for (number, (action, choice)) in steps.iter().enumerate() {
        let at = choice % all.len();
        match action {
            0 | 1 => {
                let mut thread = Thread::new(&number.to_string(), &(choice % 3).to_string());
                thread.next.instance_id = (*action == 1).then(|| thread.next.member_id.clone());
                thread.beat(h).unwrap();
                all.push(thread);
            }
            4 if all[at].next.instance_id.is_some() => {
                all[at].pause(h);
                let Beat { instance_id, process_id, .. } = all[at].next.clone();
                all[at] = Thread::new(&number.to_string(), &process_id.unwrap());
                all[at].next.instance_id = instance_id;
                all[at].beat(h).unwrap();
            }
            2 if all.len() > 1 => all.remove(at).leave(h),
            3 => {
                let before = describe(h);
                h.reload();
                assert_eq!(describe(h), before);
            }
            _ => _ = all[at].beat(h).unwrap(),
        }
        assert_exclusive(&all);
    }
    settle(h, &mut all);
    let processes: BTreeSet<_> = all.iter().map(|it| &it.next.process_id).collect();
    assert_eq!(all.iter().flat_map(Thread::active).count(), 6);
    assert!(all.iter().all(|it| it.active().len() <= 6_usize.div_ceil(all.len())));
    assert_eq!(all.iter().flat_map(Thread::standby).count(), 4 * usize::from(processes.len() > 1));
}
