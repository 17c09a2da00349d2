//! The state of a streams group, and its rules of assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::streams_group_heartbeat_request::Topology;
use ottla_wire::base::TopicName;
use ottla_wire::messages::field::Field;
use ottla_wire::tasks::{Candidate, TaskGroup, TaskId, balance};

use super::endpoints::Endpoints;
use super::layout::Layout;
use super::records::{self, Details, recast, recast_all};
use super::reports::Report;
use super::settings::MemberSettings;
use super::tasks::{self, Role, Task};
use super::topology::{inputs, topics_of_topology};
use crate::group::coordinator::wire_string;
use crate::group::layouts::{self, Assignment, KeyValue, STREAMS_KEYS, StreamsEpochValue};
use crate::group::modern::{
    Context, Current, Group, Keys, Kind, Member, Partition, Profile, Target, decode,
};
use crate::group::{GroupType, MemberId, RecordError};

const STANDBYS: &str = "num.standby.replicas";

/// What only a streams group has.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// Its subtopologies are sorted by id.
    pub(super) topology: Option<Topology>,
    /// The subtopology that reads each topic.
    readers: BTreeMap<TopicName, Arc<str>>,
    pub(super) layout: Layout,
    /// The metadata hash that the layout reflects.
    layout_hash: Option<i64>,
    /// The topology's epoch, if all its topics fit.
    validated_epoch: Option<i32>,
    standbys: usize,
    /// The monotonic time until which the first assignment waits for more members.
    pub(super) delayed_until: u64,
    /// The member that asked all instances to stop. As in Kafka, this is not stored.
    pub(super) shutdown_by: Option<MemberId>,
    /// `None` if outdated.
    pub(super) endpoints: Option<Endpoints>,
    pub(super) reports: BTreeMap<MemberId, Report>,
    pub(super) settings: MemberSettings,
}

impl Streams {
    pub(super) fn set_topology(&mut self, topology: Option<Topology>) {
        self.readers.clear();
        for sub in topology.iter().flat_map(|it| &it.subtopologies) {
            let id = Arc::from(sub.subtopology_id.as_str());
            self.readers.extend(inputs(sub).map(|topic| (Arc::from(topic), Arc::clone(&id))));
        }
        (self.topology, self.layout_hash) = (topology, None);
    }
}

/// Makes topologies comparable, for which the order of subtopologies does not count.
pub(super) fn sorted(stored: &layouts::Topology) -> Topology {
    let mut topology: Topology = recast(stored);
    topology.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    topology
}

impl Kind for Streams {
    type Unit = Task;
    type Details = Arc<Details>;

    const TYPE: GroupType = GroupType::Streams;
    const KEYS: Keys = STREAMS_KEYS;

    fn write_epoch(group: &Group<Self>) -> impl Field {
        let value = wire_string(&group.kind.standbys.to_string());
        StreamsEpochValue {
            epoch: group.epoch,
            metadata_hash: group.metadata_hash,
            validated_topology_epoch: group.kind.validated_epoch.unwrap_or(-1),
            last_assignment_configs: Some(vec![KeyValue { key: wire_string(STANDBYS), value }]),
        }
    }

    fn read_epoch(group: &mut Group<Self>, body: &[u8]) -> Result<(), RecordError> {
        let value: StreamsEpochValue = decode(body)?;
        (group.epoch, group.metadata_hash) = (value.epoch, value.metadata_hash);
        group.kind.validated_epoch = Some(value.validated_topology_epoch).filter(|it| *it >= 0);
        let mut settings = value.last_assignment_configs.iter().flatten();
        let standbys = settings.find(|it| it.key.as_str() == STANDBYS);
        group.kind.standbys = standbys.and_then(|it| it.value.parse().ok()).unwrap_or(0);
        Ok(())
    }

    fn write_member(profile: &Profile<Arc<Details>>) -> impl Field {
        records::write_member(profile)
    }

    fn read_member(body: &[u8]) -> Result<Profile<Arc<Details>>, RecordError> {
        records::read_member(body)
    }

    fn write_target(units: &BTreeSet<Task>) -> impl Field {
        tasks::to_lists(units)
    }

    fn read_target(body: &[u8]) -> Result<BTreeSet<Task>, RecordError> {
        let lists: Assignment = decode(body)?;
        let (active, standby) = (recast_all(&lists.active_tasks), recast_all(&lists.standby_tasks));
        Ok(tasks::from_lists(&active, &standby).collect())
    }

    fn write_current(current: &Current<Task>) -> impl Field {
        records::write_current(current)
    }

    fn read_current(body: &[u8]) -> Result<Current<Task>, RecordError> {
        records::read_current(body)
    }

    fn read_other(
        &mut self,
        _: i16,
        _: Option<&str>,
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        self.set_topology(value.map(decode).transpose()?.as_ref().map(sorted));
        Ok(())
    }

    fn subscribed_topics(group: &Group<Self>) -> BTreeSet<TopicName> {
        group.kind.topology.iter().flat_map(topics_of_topology).map(Arc::from).collect()
    }

    fn refresh(group: &mut Group<Self>, cx: &mut Context<'_>) -> bool {
        let kind = &mut group.kind;
        let Some(topology) = &kind.topology else { return false };
        if kind.layout_hash.replace(group.metadata_hash) != Some(group.metadata_hash) {
            kind.layout = Layout::of(topology, &group.topics);
            if let Some(status) =
                kind.layout.obstacle.as_ref().filter(|_| !group.members.is_empty())
            {
                let reason = status.status_detail.as_str();
                tracing::info!(group = %group.id, reason, "streams group is not ready");
            }
        }
        let before = (kind.validated_epoch, kind.standbys);
        let standbys = cx.cluster.setting(&group.id, "streams.num.standby.replicas");
        kind.standbys = standbys.and_then(|it| it.try_into().ok()).unwrap_or(0);
        kind.validated_epoch = kind.layout.obstacle.is_none().then_some(topology.epoch);
        kind.endpoints = None;
        kind.reports.retain(|id, _| group.members.contains_key(id));
        kind.settings = MemberSettings::read(cx.cluster, &group.id);
        if before.1 != kind.standbys {
            // The assignment interval batches the joins of members, not an operator's change.
            group.assigned_at = None;
        }
        before != (kind.validated_epoch, kind.standbys)
    }

    /// An instance may come back at another endpoint without a rebalance.
    fn affects_assignment(old: &Profile<Arc<Details>>, new: &Profile<Arc<Details>>) -> bool {
        let (old, new) = (&old.details, &new.details);
        old.topology_epoch != new.topology_epoch
            || old.process_id != new.process_id
            || old.client_tags != new.client_tags
    }

    fn assign(group: &Group<Self>, cx: &Context<'_>) -> Option<Target<Task>> {
        (cx.now.monotonic_ms >= group.kind.delayed_until).then(|| target(group))
    }

    /// A task is active on one member only. And its state directory belongs to one thread of an
    /// instance, whatever the role.
    fn is_free(group: &Group<Self>, member: &Member<Self>, task: &Task) -> bool {
        [Role::Active, Role::Standby].into_iter().all(|role| {
            let may_share = role == Role::Standby || task.role == Role::Standby;
            group.holders(&Task { role, ..task.clone() }).all(|holder| {
                holder.id == member.id || may_share && process(holder) != process(member)
            })
        })
    }

    fn unit_of(group: &Group<Self>, topic: &str, (_, partition): Partition) -> Option<Task> {
        let subtopology = Arc::clone(group.kind.readers.get(topic)?);
        Some(Task { role: Role::Active, subtopology, partition })
    }

    fn is_ready(group: &Group<Self>) -> bool {
        group.kind.validated_epoch.is_some()
    }
}

/// The member's instance. A member that names none is an instance of its own.
fn process(member: &Member<Streams>) -> &str {
    match member.profile.details.process_id.as_str() {
        "" => &member.id,
        process => process,
    }
}

fn target(group: &Group<Streams>) -> Target<Task> {
    let Streams { layout, standbys, reports, .. } = &group.kind;
    let ids: Vec<_> = layout.tasks.keys().collect();
    let groups = layout.tasks.values().map(|tasks| TaskGroup {
        partitions: tasks.count,
        standbys: if tasks.has_state { *standbys } else { 0 },
    });
    let id_of = |subtopology: &str, partition: i32| {
        let index = ids.binary_search_by(|id| str::cmp(id, subtopology)).ok()?;
        Some(TaskId::new(index, partition))
    };
    let number = |task: &Task| id_of(&task.subtopology, task.partition);
    let on_disk = |member: &Member<Streams>| {
        let offsets = reports.get(&member.id).into_iter().flat_map(|it| &it.offsets);
        offsets.filter_map(|it| id_of(&it.subtopology_id, it.partition)).collect::<Vec<_>>()
    };
    let members = by_preference(group);
    let candidates = members.iter().map(|member| Candidate {
        instance: process(member).to_owned(),
        owned: active(member).filter_map(number).collect(),
        warm: member
            .target
            .iter()
            .chain(member.current.assigned.keys())
            .filter_map(number)
            .chain(on_disk(member))
            .collect(),
        ..Candidate::default()
    });
    let shares = balance(&groups.collect::<Vec<_>>(), &candidates.collect::<Vec<_>>());
    let task = |role, id: TaskId| Task {
        role,
        subtopology: Arc::clone(ids[id.subtopology]),
        partition: id.partition,
    };
    let targets = members.iter().zip(shares).map(|(member, share)| {
        let active = share.active.into_iter().map(|id| task(Role::Active, id));
        let standby = share.standby.into_iter().map(|id| task(Role::Standby, id));
        (Arc::clone(&member.id), active.chain(standby).collect())
    });
    targets.collect()
}

fn active(member: &Member<Streams>) -> impl Iterator<Item = &Task> {
    member.target.iter().filter(|task| task.role == Role::Active)
}

/// The order in which members get spare tasks: the idlest first, and the instances in turn.
fn by_preference(group: &Group<Streams>) -> Vec<&Member<Streams>> {
    let mut threads = BTreeMap::<&str, usize>::new();
    let mut members: Vec<_> = group.members.values().collect();
    members.sort_by_cached_key(|&member| {
        let rank = threads.entry(process(member)).or_default();
        *rank += 1;
        (active(member).count(), *rank)
    });
    members
}
