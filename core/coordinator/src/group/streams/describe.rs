//! StreamsGroupDescribe.

use std::collections::BTreeSet;

use kafka_protocol::messages::streams_group_describe_response::{
    self as wire, DescribedGroup, Subtopology, Topology,
};
use kafka_protocol::messages::streams_group_heartbeat_request::TopicInfo;

use super::kind::Streams;
use super::records::{recast, recast_all};
use super::tasks::to_lists;
use crate::group::coordinator::wire_string;
use crate::group::modern::{Group, Member};
use crate::group::{GroupCoordinator, Outputs, Response};
use crate::runtime::Waiter;

/// The name of the only assignor, which is Kafka's default.
const ASSIGNOR: &str = "sticky";

impl GroupCoordinator {
    pub(crate) fn describe_streams(&self, id: &str, waiter: Waiter, out: &mut Outputs) {
        let described = DescribedGroup::default().with_group_id(wire_string(id).into());
        let described = match self.find::<Streams>(id) {
            Ok(group) => described
                .with_group_state(wire_string(group.state().name()))
                .with_group_epoch(group.epoch)
                .with_assignment_epoch(group.target_epoch)
                .with_topology(topology(group))
                .with_assignor_name(Some(wire_string(ASSIGNOR)))
                .with_members(group.members.values().map(|it| member(group, it)).collect()),
            Err(why) => described.with_error_code(why.code()).with_error_message(why.text()),
        };
        self.reply_for(id, waiter, Response::StreamsDescribe(described), out);
    }
}

/// The group's topology, with the partition counts of the internal topics that exist.
fn topology(group: &Group<Streams>) -> Option<Topology> {
    let sized = |topic: &TopicInfo| {
        let found = group.topics.get(topic.name.as_str());
        let partitions = found.map_or(topic.partitions, |it| it.partitions);
        recast::<wire::TopicInfo>(topic).with_partitions(partitions)
    };
    let topology = group.kind.topology.as_ref()?;
    let subtopologies = topology.subtopologies.iter().map(|sub| {
        Subtopology::default()
            .with_subtopology_id(sub.subtopology_id.clone())
            .with_source_topics(sub.source_topics.clone())
            .with_repartition_sink_topics(sub.repartition_sink_topics.clone())
            .with_state_changelog_topics(sub.state_changelog_topics.iter().map(sized).collect())
            .with_repartition_source_topics(
                sub.repartition_source_topics.iter().map(sized).collect(),
            )
    });
    let described = Topology::default().with_epoch(topology.epoch);
    Some(described.with_subtopologies(Some(subtopologies.collect())))
}

fn member(group: &Group<Streams>, member: &Member<Streams>) -> wire::Member {
    let (profile, report) = (&member.profile, group.kind.reports.get(&member.id));
    wire::Member::default()
        .with_member_id(wire_string(&member.id))
        .with_member_epoch(member.current.epoch)
        .with_instance_id(profile.instance_id.as_deref().map(wire_string))
        .with_rack_id(profile.rack_id.as_deref().map(wire_string))
        .with_client_id(wire_string(&profile.client_id))
        .with_client_host(wire_string(&profile.client_host))
        .with_topology_epoch(profile.details.topology_epoch)
        .with_process_id(profile.details.process_id.clone())
        .with_user_endpoint(profile.details.user_endpoint.as_ref().map(recast))
        .with_client_tags(recast_all(&profile.details.client_tags))
        .with_task_offsets(report.map(|it| it.offsets.clone()).unwrap_or_default())
        .with_task_end_offsets(report.map(|it| it.end_offsets.clone()).unwrap_or_default())
        .with_assignment(recast(&to_lists(member.current.held().collect::<BTreeSet<_>>())))
        .with_target_assignment(recast(&to_lists(&member.target)))
}
