//! ConsumerGroupDescribe: a group's epochs, and each member's current and target assignment.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use ottla_wire::base::TopicId;

use super::kind::Consumer;
use crate::group::coordinator::wire_string;
use crate::group::modern::{Member, by_topic};
use crate::group::{Cluster, GroupCoordinator, Outputs, Response, Waiter};

impl GroupCoordinator {
    /// Handles ConsumerGroupDescribe for one group.
    pub(in crate::group) fn describe_consumer(&self, id: &str, waiter: Waiter, out: &mut Outputs) {
        let response = DescribedGroup::default().with_group_id(wire_string(id).into());
        let response = match self.find::<Consumer>(id) {
            Ok(group) => response
                .with_group_state(wire_string(group.state().name()))
                .with_group_epoch(group.epoch)
                .with_assignment_epoch(group.target_epoch)
                .with_assignor_name(wire_string(group.preferred_assignor(&self.settings).name()))
                .with_members(
                    group.members.values().map(|it| member(it, &*self.cluster)).collect(),
                ),
            Err(_) if id.is_empty() => {
                response.with_error_code(ResponseError::InvalidGroupId.code())
            }
            Err(why) => response.with_error_code(why.code()).with_error_message(why.text()),
        };
        self.reply_for(id, waiter, Response::ConsumerDescribe(response), out);
    }
}

fn member(member: &Member<Consumer>, cluster: &dyn Cluster) -> DescribedMember {
    let Member { id, profile, current, target, .. } = member;
    let subscription = &profile.details.subscription;
    let topics = subscription.topics.iter().map(|name| wire_string(name).into());
    // With the partitions that it has yet to release, which show who holds up a rebalance.
    let held: BTreeSet<_> = current.held().collect();
    DescribedMember::default()
        .with_member_id(wire_string(id))
        .with_instance_id(profile.instance_id.as_deref().map(wire_string))
        .with_rack_id(profile.rack_id.as_deref().map(wire_string))
        .with_member_epoch(current.epoch)
        .with_client_id(wire_string(&profile.client_id))
        .with_client_host(wire_string(&profile.client_host))
        .with_subscribed_topic_names(topics.collect())
        .with_subscribed_topic_regex(Some(wire_string(
            subscription.pattern.as_deref().unwrap_or(""),
        )))
        .with_assignment(assignment(by_topic(held), cluster))
        .with_target_assignment(assignment(by_topic(target), cluster))
        .with_member_type(i8::from(!member.is_classic()))
}

fn assignment(topics: Vec<(TopicId, Vec<i32>)>, cluster: &dyn Cluster) -> Assignment {
    let topics = topics.into_iter().filter_map(|(id, partitions)| {
        let name = wire_string(&cluster.topic_by_id(id)?.name);
        let topic = TopicPartitions::default().with_topic_id(id).with_topic_name(name.into());
        Some(topic.with_partitions(partitions))
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
