//! ConsumerGroupHeartbeat: a member joins, reports what it owns, learns its assignment, or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ottla_wire::base::{Tick, TopicName};

use super::kind::Consumer;
use super::patterns::{self, TopicFilter};
use crate::group::coordinator::wire_string;
use crate::group::modern::{
    Context, Entry, Group, Heartbeat, MAX_STRING_BYTES, Outcome, Partition, Rejection,
    STATIC_LEAVE_EPOCH, by_topic,
};
use crate::group::{Caller, GroupCoordinator, GroupSettings, Outputs, Response, Waiter};

type Request = ConsumerGroupHeartbeatRequest;
type Reply = Result<ConsumerGroupHeartbeatResponse, Rejection>;

impl GroupCoordinator {
    /// Handles ConsumerGroupHeartbeat.
    pub(in crate::group) fn consumer_heartbeat(
        &mut self,
        now: Tick,
        caller: &Caller,
        request: &Request,
        filter: Option<&TopicFilter>,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let id = request.group_id.as_str();
        // From version 1 on, the client chooses its member id.
        let needs_id =
            caller.version == 0 && request.member_epoch == 0 && request.member_id.is_empty();
        let generated = needs_id.then(|| caller.fresh_id.to_string());
        let beat = parse(caller, request, generated.as_deref().unwrap_or(&request.member_id));
        let reply = check(request, &beat, &self.settings).and_then(|()| {
            let upgrade = if beat.epoch == 0 { self.plan_upgrade(id)? } else { None };
            let entry =
                if upgrade.is_some() { Entry::Upgrade } else { Entry::of_epoch(beat.epoch) };
            self.enter::<Consumer, _>(now, id, entry, out, |group, cx| {
                if let Some(upgrade) = upgrade {
                    upgrade.apply(group, cx);
                }
                serve(group, cx, request, &beat, filter)
            })
        });
        let response = reply.unwrap_or_else(|rejection| {
            ConsumerGroupHeartbeatResponse::default()
                .with_error_code(rejection.code())
                .with_error_message(rejection.text())
        });
        self.reply_for(id, waiter, Response::ConsumerHeartbeat(response), out);
    }
}

fn parse<'a>(caller: &'a Caller, request: &'a Request, id: &'a str) -> Heartbeat<'a, Partition> {
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics.iter().flat_map(|it| it.partitions.iter().map(|at| (it.topic_id, *at))).collect()
    });
    Heartbeat {
        caller,
        member_id: id,
        epoch: request.member_epoch,
        instance_id: request.instance_id.as_deref(),
        rack_id: request.rack_id.as_deref(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        owned,
    }
}

fn has_subscription(request: &Request) -> bool {
    request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some()
}

fn check(
    request: &Request,
    beat: &Heartbeat<'_, Partition>,
    settings: &GroupSettings,
) -> Result<(), Rejection> {
    let is_too_long =
        request.subscribed_topic_names.iter().flatten().any(|name| name.len() > MAX_STRING_BYTES);
    let problem = match beat.epoch {
        _ if beat.member_id.trim().is_empty() => "The member id is empty.",
        _ if is_too_long => "A topic name is too long.",
        _ if beat.rebalance_timeout_ms < -1 => "The rebalance timeout is negative.",
        0 if beat.rebalance_timeout_ms == -1 => "A joining member must send its rebalance timeout.",
        0 if !beat.owned.as_ref().is_some_and(BTreeSet::is_empty) => {
            "A joining member must send an empty list of partitions."
        }
        0 if !has_subscription(request) => "A joining member must send topic names or a pattern.",
        ..STATIC_LEAVE_EPOCH => "The member epoch is below -2.",
        _ => return check_assignor(request.server_assignor.as_deref(), settings),
    };
    Err(Rejection::new(ResponseError::InvalidRequest, problem))
}

fn check_assignor(name: Option<&str>, settings: &GroupSettings) -> Result<(), Rejection> {
    let known = || settings.assignors.iter().map(|assignor| assignor.name());
    let Some(name) = name.filter(|name| known().all(|it| it != *name)) else { return Ok(()) };
    let known = known().collect::<Vec<_>>().join(", ");
    let message = format!("Assignor {name} is not supported. This broker has: {known}.");
    Err(Rejection::new(ResponseError::UnsupportedAssignor, message))
}

fn serve(
    group: &mut Group<Consumer>,
    cx: &mut Context<'_>,
    request: &Request,
    beat: &Heartbeat<'_, Partition>,
    filter: Option<&TopicFilter>,
) -> Reply {
    let response =
        ConsumerGroupHeartbeatResponse::default().with_member_id(Some(wire_string(beat.member_id)));
    if beat.epoch < 0 {
        group.leave(cx, beat)?;
        return Ok(response.with_member_epoch(beat.epoch));
    }
    admit(group, cx, request, beat)?;
    group.resolve_pattern(cx, beat.member_id, filter);
    group.require_report(cx, beat)?;
    let Outcome { epoch, interval_ms, send_assignment } = group.settle(cx, beat);
    // A client sends every field after an error, when it may have missed a response.
    let is_full =
        beat.rebalance_timeout_ms != -1 && has_subscription(request) && beat.owned.is_some();
    let assignment = (send_assignment || is_full).then(|| {
        let topics = by_topic(group.members[beat.member_id].current.assigned.keys()).into_iter();
        let topics = topics
            .map(|(id, all)| TopicPartitions::default().with_topic_id(id).with_partitions(all));
        Assignment::default().with_topic_partitions(topics.collect())
    });
    Ok(response
        .with_member_epoch(epoch)
        .with_heartbeat_interval_ms(interval_ms)
        .with_assignment(assignment))
}

fn admit(
    group: &mut Group<Consumer>,
    cx: &mut Context<'_>,
    request: &Request,
    beat: &Heartbeat<'_, Partition>,
) -> Result<(), Rejection> {
    let pattern = request.subscribed_topic_regex.as_deref();
    if let Some(new) = pattern.filter(|it| !it.is_empty() && !group.kind.patterns.contains_key(*it))
    {
        patterns::compile(new)?;
    }
    let topics = request.subscribed_topic_names.as_ref().map(|names| {
        let names: BTreeSet<_> = names.iter().map(|name| TopicName::from(name.as_str())).collect();
        // Members with the same topics share one set.
        let first = group.members.values().next().map(|it| &it.profile.details.subscription.topics);
        first.filter(|first| ***first == names).cloned().unwrap_or_else(|| Arc::new(names))
    });
    group.admit(cx, beat, |details| {
        // A joining member says everything, so a static one inherits no subscription.
        if beat.epoch == 0 {
            *details = Default::default();
        }
        if let Some(topics) = topics {
            details.subscription.topics = topics;
        }
        if let Some(pattern) = pattern {
            details.subscription.pattern = (!pattern.is_empty()).then(|| Arc::from(pattern));
        }
        if let Some(assignor) = request.server_assignor.as_deref() {
            details.assignor = Some(Arc::from(assignor));
        }
        details.classic = None;
    })
}
