//! Serves the requests of share groups.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    share_group_describe_response as described,
};
use ottla_wire::base::Tick;

use super::topics::{BUSY, Requester};
use super::{Share, ShareRequest, ShareResponse, assignor};
use crate::group::coordinator::wire_string;
use crate::group::modern::{
    Context, Entry, Group, Heartbeat, MAX_STRING_BYTES, Member, Rejection, by_topic,
};
use crate::group::{Caller, GroupCoordinator, GroupId, GroupType, Outputs, Response};
use crate::runtime::Waiter;
use crate::share_state::StateChange;

const LEAVE_EPOCH: i32 = -1;

impl GroupCoordinator {
    pub(crate) fn serve_share(
        &mut self,
        now: Tick,
        caller: &Caller,
        id: &str,
        request: &ShareRequest,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let entry = if request.creates_group() { Entry::Create } else { Entry::Existing };
        let result = check(id, request).and_then(|()| {
            self.enter::<Share, _>(now, id, entry, out, |group, cx| {
                serve(group, cx, caller, request, waiter)
            })
        });
        let response = result
            .unwrap_or_else(|it| Some(request.error_response(id, it.error, it.message.as_deref())));
        if let Some(response) = response {
            self.reply_for(id, waiter, Response::Share(response), out);
        }
    }

    /// DeleteGroups. The group stays until its state is deleted.
    pub(crate) fn delete_share(&mut self, now: Tick, id: &str, waiter: Waiter, out: &mut Outputs) {
        let started = self.enter::<Share, _>(now, id, Entry::Existing, out, |group, cx| {
            Ok(group.delete_state(cx, None, Requester::GroupDeletion(waiter))?)
        });
        if let Err(rejection) = started {
            self.reply_for(id, waiter, Response::Delete(Err(rejection.error)), out);
        }
    }

    /// Creates the state of added partitions, for which an empty group gets no heartbeat.
    pub(crate) fn track_added_partitions(&mut self, now: Tick, out: &mut Outputs) {
        for id in self.ids_of(GroupType::Share) {
            _ = self.enter::<Share, _>(now, &id, Entry::Existing, out, |group, cx| {
                group.start_due_changes(cx);
                Ok(())
            });
        }
    }

    pub(crate) fn on_share_state_changed(
        &mut self,
        now: Tick,
        id: &GroupId,
        result: Result<(), ResponseError>,
        out: &mut Outputs,
    ) {
        let job = self.enter::<Share, _>(now, id, Entry::Existing, out, |group, cx| {
            Ok(group.finish_job(cx, result.is_ok()))
        });
        let Ok(Some(job)) = job else { return };
        let result = result.map_err(|_| ResponseError::CoordinatorNotAvailable);
        match job.requester {
            Requester::Nobody => {}
            Requester::Offsets(waiter) => {
                let topics = result.map(|()| job.changes.iter().map(|((id, _), _)| *id).collect());
                self.reply_for(id, waiter, Response::Share(ShareResponse::Topics(topics)), out);
            }
            Requester::GroupDeletion(waiter) => {
                let result = result.map(|()| self.delete_modern(id, out));
                self.reply_for(id, waiter, Response::Delete(result), out);
            }
        }
    }
}

fn check(id: &str, request: &ShareRequest) -> Result<(), Rejection> {
    let ShareRequest::Heartbeat(request) = request else {
        return if id.is_empty() { Err(ResponseError::InvalidGroupId.into()) } else { Ok(()) };
    };
    let topics = request.subscribed_topic_names.as_deref().unwrap_or_default();
    let fault = if request.member_id.trim().is_empty() {
        "The member id is empty."
    } else if request.member_epoch < LEAVE_EPOCH {
        "The member epoch is below -1."
    } else if request.member_epoch == 0 && topics.is_empty() {
        "A member that joins must name its topics."
    } else if topics.iter().any(|name| name.len() > MAX_STRING_BYTES) {
        "A topic name is too long."
    } else {
        return Ok(());
    };
    Err(Rejection::new(ResponseError::InvalidRequest, fault))
}

/// `None` if the response waits for the share coordinators.
fn serve(
    group: &mut Group<Share>,
    cx: &mut Context<'_>,
    caller: &Caller,
    request: &ShareRequest,
    waiter: Waiter,
) -> Result<Option<ShareResponse>, Rejection> {
    Ok(match request {
        ShareRequest::Heartbeat(request) => {
            Some(ShareResponse::Heartbeat(heartbeat(group, cx, caller, request)?))
        }
        ShareRequest::Describe => Some(ShareResponse::Describe(describe(group))),
        ShareRequest::ListTopics => {
            let live = group.kind.topics.iter().filter(|(_, topic)| !topic.is_deleting);
            Some(ShareResponse::Topics(Ok(live.map(|(id, _)| *id).collect())))
        }
        ShareRequest::ListCopied => {
            let copied = group.kind.topics.iter().map(|(id, topic)| (*id, topic.copied.clone()));
            Some(ShareResponse::Copied(copied.collect()))
        }
        ShareRequest::Reset(offsets) => {
            let changes = offsets.iter().map(|(at, start)| (*at, StateChange::Reset(*start)));
            group.reset_state(cx, changes.collect(), false, waiter).map(|()| None)?
        }
        ShareRequest::Import { states, is_copy } => {
            let changes = states.iter().map(|(at, it)| (*at, StateChange::Import(Arc::clone(it))));
            group.reset_state(cx, changes.collect(), *is_copy, waiter).map(|()| None)?
        }
        ShareRequest::DeleteTopics(topics) => {
            group.delete_state(cx, Some(topics), Requester::Offsets(waiter)).map(|()| None)?
        }
    })
}

fn heartbeat(
    group: &mut Group<Share>,
    cx: &mut Context<'_>,
    caller: &Caller,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Rejection> {
    let beat = Heartbeat {
        caller,
        member_id: &request.member_id,
        epoch: request.member_epoch,
        instance_id: None,
        rack_id: request.rack_id.as_deref(),
        rebalance_timeout_ms: -1,
        owned: None,
    };
    let response =
        ShareGroupHeartbeatResponse::default().with_member_id(Some(wire_string(beat.member_id)));
    if beat.epoch == LEAVE_EPOCH {
        return group.leave(cx, &beat).map(|()| response.with_member_epoch(LEAVE_EPOCH));
    }
    if beat.epoch == 0 && group.is_being_altered() {
        return Err(Rejection::new(BUSY, "The group's offsets are being reset or deleted."));
    }
    group.admit(cx, &beat, |topics| {
        if let Some(names) = &request.subscribed_topic_names {
            *topics = Arc::new(names.iter().map(|name| Arc::from(name.as_str())).collect());
        }
    })?;
    let outcome = group.settle(cx, &beat);
    // A client sends all fields again when it may have missed a response.
    let is_due = outcome.send_assignment || request.subscribed_topic_names.is_some();
    let assignment = is_due.then(|| {
        let topics = by_topic(group.members[beat.member_id].current.assigned.keys()).into_iter();
        let topics = topics.map(|(id, indexes)| {
            TopicPartitions::default().with_topic_id(id).with_partitions(indexes)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    Ok(response
        .with_member_epoch(outcome.epoch)
        .with_heartbeat_interval_ms(outcome.interval_ms)
        .with_assignment(assignment))
}

fn describe(group: &Group<Share>) -> described::DescribedGroup {
    described::DescribedGroup::default()
        .with_group_id(wire_string(&group.id).into())
        .with_group_state(wire_string(group.state().name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(wire_string(assignor::NAME))
        .with_members(group.members.values().map(|it| describe_member(&group.kind, it)).collect())
}

fn describe_member(share: &Share, member: &Member<Share>) -> described::Member {
    let Member { id, profile, current, .. } = member;
    let topics = by_topic(current.assigned.keys()).into_iter().filter_map(|(id, indexes)| {
        let name = wire_string(&share.topics.get(&id)?.name).into();
        let topic = described::TopicPartitions::default().with_topic_id(id);
        Some(topic.with_topic_name(name).with_partitions(indexes))
    });
    described::Member::default()
        .with_member_id(wire_string(id))
        .with_rack_id(profile.rack_id.as_deref().map(wire_string))
        .with_member_epoch(current.epoch)
        .with_client_id(wire_string(&profile.client_id))
        .with_client_host(wire_string(&profile.client_host))
        .with_subscribed_topic_names(
            profile.details.iter().map(|it| wire_string(it).into()).collect(),
        )
        .with_assignment(described::Assignment::default().with_topic_partitions(topics.collect()))
}
