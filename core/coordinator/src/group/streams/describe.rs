//! StreamsGroupDescribe.

use std::collections::BTreeSet;

use ottla_wire::messages::streams_group_describe_response::{
    self as wire, DescribedGroup, Subtopology, TopicInfo, Topology,
};

use super::kind::Streams;
use super::tasks::to_lists;
use crate::group::coordinator::wire_string;
use crate::group::modern::{Group, Member};
use crate::group::{GroupCoordinator, Outputs, Response};
use crate::runtime::Waiter;

impl GroupCoordinator {
    pub(crate) fn describe_streams(&self, id: &str, waiter: Waiter, out: &mut Outputs) {
        let described = DescribedGroup::default().with_group_id(wire_string(id).into());
        let described = match self.find::<Streams>(id) {
            Ok(group) => described
                .with_group_state(wire_string(group.state().name()))
                .with_group_epoch(group.epoch)
                .with_assignment_epoch(group.target_epoch)
                .with_topology(topology(group))
                .with_members(group.members.values().map(member).collect()),
            Err(why) => described.with_error_code(why.code()).with_error_message(why.text()),
        };
        self.reply_for(id, waiter, Response::StreamsDescribe(described), out);
    }
}

/// The group's topology, with the partition counts of the internal topics that exist.
fn topology(group: &Group<Streams>) -> Option<Topology> {
    let sized = |topic: &TopicInfo| {
        let found = group.topics.get(topic.name.as_str());
        topic.clone().with_partitions(found.map_or(topic.partitions, |it| it.partitions))
    };
    let topology = group.kind.topology.as_ref()?;
    let subtopologies = topology.subtopologies.iter().map(|sub| Subtopology {
        subtopology_id: sub.subtopology_id.clone(),
        source_topics: sub.source_topics.clone(),
        repartition_sink_topics: sub.repartition_sink_topics.clone(),
        state_changelog_topics: sub.state_changelog_topics.iter().map(sized).collect(),
        repartition_source_topics: sub.repartition_source_topics.iter().map(sized).collect(),
    });
    Some(Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) })
}

fn member(member: &Member<Streams>) -> wire::Member {
    let profile = &member.profile;
    wire::Member {
        member_id: wire_string(&member.id),
        member_epoch: member.current.epoch,
        rack_id: profile.rack_id.as_deref().map(wire_string),
        client_id: wire_string(&profile.client_id),
        client_host: wire_string(&profile.client_host),
        topology_epoch: profile.details.topology_epoch,
        process_id: profile.details.process_id.clone(),
        user_endpoint: profile.details.user_endpoint.clone(),
        client_tags: profile.details.client_tags.clone(),
        assignment: to_lists(member.current.held().collect::<BTreeSet<_>>()),
        target_assignment: to_lists(&member.target),
        ..wire::Member::default()
    }
}
