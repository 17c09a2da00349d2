//! StreamsGroupHeartbeat.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::streams_group_heartbeat_request::Topology;
use kafka_protocol::messages::streams_group_heartbeat_response::Status;
use kafka_protocol::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse,
};
use kafka_protocol::protocol::Encodable;
use ottla_wire::base::Tick;

use super::endpoints::Endpoints;
use super::kind::{Streams, sorted};
use super::layout::Condition;
use super::records::{Details, recast, recast_all};
use super::tasks::{self, Task};
use super::topology;
use crate::group::coordinator::wire_string;
use crate::group::layouts::{self, TOPOLOGY_KEY};
use crate::group::modern::{
    Context, Entry, Group, Heartbeat, MAX_STRING_BYTES, Member, Outcome, Rejection,
    STATIC_LEAVE_EPOCH,
};
use crate::group::{Caller, GroupCoordinator, Outputs, Response};
use crate::runtime::Waiter;

const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The first version whose clients know the status about missing tags.
const KNOWS_MISSING_TAGS: i16 = 1;

/// Kafka's heartbeat interval.
const PATIENT_INTERVAL_MS: i64 = 5_000;

impl GroupCoordinator {
    pub(crate) fn streams_heartbeat(
        &mut self,
        now: Tick,
        caller: &Caller,
        request: &Request,
        waiter: Waiter,
        out: &mut Outputs,
    ) {
        let result = check_request(request).and_then(|size| {
            let owned = request.active_tasks.as_ref().zip(request.standby_tasks.as_ref());
            let beat = Heartbeat {
                caller,
                member_id: &request.member_id,
                epoch: request.member_epoch,
                instance_id: request.instance_id.as_deref(),
                rack_id: request.rack_id.as_deref(),
                rebalance_timeout_ms: request.rebalance_timeout_ms,
                owned: owned.map(|(active, standby)| tasks::from_lists(active, standby).collect()),
            };
            let has_room = self.held.allows(0, size);
            self.enter(now, &request.group_id, Entry::of_epoch(beat.epoch), out, |group, cx| {
                step(group, cx, request, &beat, has_room)
            })
        });
        let response = result.unwrap_or_else(|rejection| {
            let response = StreamsGroupHeartbeatResponse::default()
                .with_error_code(rejection.code())
                .with_error_message(rejection.text());
            Response::StreamsHeartbeat(Box::new(response), Vec::new())
        });
        self.reply_for(&request.group_id, waiter, response, out);
    }
}

fn invalid(message: impl Into<String>) -> Rejection {
    Rejection::new(ResponseError::InvalidRequest, message)
}

/// Makes the checks that need no group, and returns the request's size in bytes.
fn check_request(request: &Request) -> Result<usize, Rejection> {
    let size = request.compute_size(0).unwrap_or(usize::MAX);
    let joins = request.member_epoch == 0;
    let owned = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks]
        .map(|list| list.as_ref().map(Vec::len));
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let has_pattern = subtopologies.any(|sub| !sub.source_topic_regex.is_empty());
    let process_bytes = request.process_id.as_ref().map_or(0, |it| it.len());
    let faults = [
        (size > MAX_REQUEST_BYTES, "The heartbeat exceeds 4 MiB."),
        (process_bytes > MAX_STRING_BYTES, "The process id is too long."),
        (request.member_id.trim().is_empty(), "The member id is empty."),
        (has_pattern, "Streams groups cannot select source topics by pattern."),
        (owned[2] > Some(0), "Streams groups have no warm-up tasks."),
        (request.member_epoch < STATIC_LEAVE_EPOCH, "The member epoch is below -2."),
        (joins && request.rebalance_timeout_ms < 0, "A joining member needs a rebalance timeout."),
        (joins && owned != [Some(0); 3], "A joining member must send empty task lists."),
        (owned.contains(&None) && owned != [None; 3], "The task lists must be sent together."),
        (joins != request.topology.is_some(), "A member sends its topology exactly when it joins."),
    ];
    if let Some((_, fault)) = faults.into_iter().find(|(applies, _)| *applies) {
        return Err(invalid(fault));
    }
    let checked = request.topology.as_ref().map_or(Ok(()), topology::validate);
    checked.map_err(|fault| Rejection::new(ResponseError::StreamsInvalidTopology, fault))?;
    Ok(size)
}

fn step(
    group: &mut Group<Streams>,
    cx: &mut Context<'_>,
    request: &Request,
    beat: &Heartbeat<'_, Task>,
    has_room: bool,
) -> Result<Response, Rejection> {
    if beat.epoch < 0 {
        group.leave(cx, beat)?;
    } else {
        admit(group, cx, request, beat, has_room)?;
    }
    if request.shutdown_application && group.kind.shutdown_by.is_none() {
        tracing::warn!(group = %group.id, member = beat.member_id, "member stops its application");
        group.kind.shutdown_by = Some(Arc::from(beat.member_id));
    }
    let (response, missing) = if beat.epoch < 0 {
        (StreamsGroupHeartbeatResponse::default().with_member_epoch(beat.epoch), Vec::new())
    } else {
        group.require_report(cx, beat)?;
        let outcome = group.settle(cx, beat);
        (
            respond(group, cx, request, beat.caller.version, outcome),
            group.kind.layout.missing.clone(),
        )
    };
    let response = response.with_member_id(request.member_id.clone());
    Ok(Response::StreamsHeartbeat(Box::new(response), missing))
}

fn admit(
    group: &mut Group<Streams>,
    cx: &mut Context<'_>,
    request: &Request,
    beat: &Heartbeat<'_, Task>,
    has_room: bool,
) -> Result<(), Rejection> {
    check_owned(group, beat)?;
    let topology = new_topology(group, request)?;
    if topology.is_some() && !has_room {
        let message = "The topology exceeds the broker's memory limit for groups.";
        return Err(Rejection::new(ResponseError::GroupMaxSizeReached, message));
    }
    let was_stopped = is_stopped(group);
    if topology.is_some() {
        // Static members must not come back to tasks of the old topology.
        for id in group.members.keys().cloned().collect::<Vec<_>>() {
            group.remove(cx, &id, "has an outdated topology");
        }
    }
    let was_empty = group.members.is_empty();
    group.admit(cx, beat, |details| update(details, request))?;
    if let Some(topology) = topology {
        group.store(cx, TOPOLOGY_KEY, None, &recast::<layouts::Topology>(&topology));
        group.kind.set_topology(Some(topology));
        group.invalidate();
    }
    if was_empty {
        let delay = cx.cluster.setting(&group.id, "streams.initial.rebalance.delay.ms");
        let delay = delay.unwrap_or(cx.settings.initial_rebalance_delay_ms.into());
        group.kind.delayed_until = cx.now.monotonic_ms.saturating_add_signed(delay);
    }
    if was_stopped {
        group.kind.shutdown_by = None;
    }
    if beat.epoch == 0 || request.user_endpoint.is_some() {
        // A static member may have replaced another, or have moved, without a rebalance.
        group.invalidate();
    }
    if request.task_offsets.is_some() || request.task_end_offsets.is_some() {
        group.kind.reports.entry(Arc::from(beat.member_id)).or_default().update(request, cx.memory);
    }
    Ok(())
}

/// Whether no instance runs: the group is empty, or has only static members that have left.
fn is_stopped(group: &Group<Streams>) -> bool {
    group.members.values().all(|member| member.current.epoch == STATIC_LEAVE_EPOCH)
}

/// Rejects a task that does not exist, unless the member got it before the topics changed.
fn check_owned(group: &Group<Streams>, beat: &Heartbeat<'_, Task>) -> Result<(), Rejection> {
    let layout = &group.kind.layout;
    let current = group.members.get(beat.member_id).map(|member| &member.current);
    let Some(current) = current.filter(|it| it.epoch == beat.epoch && layout.obstacle.is_none())
    else {
        return Ok(());
    };
    let is_known = |task: &Task| {
        let count = layout.tasks.get(&task.subtopology).map_or(0, |tasks| tasks.count);
        (0..count).contains(&task.partition)
            || current.assigned.contains_key(task)
            || current.revoking.contains_key(task)
    };
    match beat.owned.iter().flatten().find(|task| !is_known(task)) {
        Some(Task { subtopology, partition, .. }) => {
            Err(invalid(format!("The topology has no task {subtopology}_{partition}.")))
        }
        None => Ok(()),
    }
}

/// The request's topology, if it replaces the group's. Kafka 4.4 never replaces one, so that a
/// changed application must give up its offsets. Here it only has to stop first.
fn new_topology(group: &Group<Streams>, request: &Request) -> Result<Option<Topology>, Rejection> {
    let Some(offered) = request.topology.as_ref().map(|it| sorted(&recast(it))) else {
        return Ok(None);
    };
    match &group.kind.topology {
        Some(known) if *known == offered || known.epoch > offered.epoch => Ok(None),
        Some(_) if !is_stopped(group) => Err(invalid(
            "The group runs another topology. Stop all instances before starting a changed one.",
        )),
        _ => Ok(Some(offered)),
    }
}

fn update(details: &mut Arc<Details>, request: &Request) {
    if let Some(topology) = &request.topology {
        Arc::make_mut(details).topology_epoch = topology.epoch;
    }
    if let Some(process) = &request.process_id {
        Arc::make_mut(details).process_id = wire_string(process);
    }
    // A static member that joins without an endpoint does not inherit one.
    if request.member_epoch == 0 || request.user_endpoint.is_some() {
        Arc::make_mut(details).user_endpoint = request.user_endpoint.as_ref().map(recast);
    }
    if let Some(tags) = &request.client_tags {
        Arc::make_mut(details).client_tags = recast_all(tags);
    }
}

fn respond(
    group: &mut Group<Streams>,
    cx: &Context<'_>,
    request: &Request,
    version: i16,
    outcome: Outcome,
) -> StreamsGroupHeartbeatResponse {
    let member = &group.members[request.member_id.as_str()];
    let mut response = StreamsGroupHeartbeatResponse::default()
        .with_member_epoch(outcome.epoch)
        .with_heartbeat_interval_ms(outcome.interval_ms.max(least_interval_ms(group, cx)))
        .with_task_offset_interval_ms(group.kind.settings.task_offset_interval_ms)
        .with_acceptable_recovery_lag(group.kind.settings.acceptable_recovery_lag)
        .with_status(Some(statuses(group, member, version)));
    if outcome.send_assignment {
        let lists = tasks::to_lists(member.current.assigned.keys());
        response.active_tasks = Some(recast_all(&lists.active_tasks));
        response.standby_tasks = Some(recast_all(&lists.standby_tasks));
        response.warmup_tasks = Some(Vec::new());
        group.kind.endpoints.take_if(|_| member.profile.details.user_endpoint.is_some());
    }
    let members = group.members.values().filter_map(|member| {
        Some((member.profile.details.user_endpoint.as_ref()?, &member.current.assigned))
    });
    let Streams { endpoints, layout, .. } = &mut group.kind;
    let Endpoints { epoch, table } =
        endpoints.get_or_insert_with(|| Endpoints::of(members, layout));
    let is_news = *epoch != request.endpoint_information_epoch;
    response
        .with_endpoint_information_epoch(*epoch)
        .with_partitions_by_user_endpoint(is_news.then(|| table.clone()))
}

/// Kafka Streams gives up on a missing source topic after two intervals, and logs a warning for
/// every status. So a member that can only wait gets a long interval, unless one is set.
fn least_interval_ms(group: &Group<Streams>, cx: &Context<'_>) -> i32 {
    let Streams { layout, delayed_until, .. } = &group.kind;
    let wait = match layout.obstacle {
        Some(_) if layout.missing.is_empty() => PATIENT_INTERVAL_MS,
        _ => delayed_until.saturating_sub(cx.now.monotonic_ms).cast_signed(),
    };
    let setting = |name| cx.cluster.setting(&group.id, name);
    if wait == 0 || setting("streams.heartbeat.interval.ms").is_some() {
        return 0;
    }
    let safe = setting("streams.session.timeout.ms").map_or(wait, |session| session / 3);
    wait.min(safe).min(PATIENT_INTERVAL_MS) as i32
}

fn statuses(group: &Group<Streams>, member: &Member<Streams>, version: i16) -> Vec<Status> {
    let mut all = Vec::new();
    let own = member.profile.details.topology_epoch;
    if let Some(epoch) = group.kind.topology.as_ref().map(|it| it.epoch).filter(|it| *it > own) {
        let detail = format!("The group runs topology {epoch}, and this member only {own}.");
        all.push(Condition::StaleTopology.status(&detail));
    }
    if group.epoch != group.target_epoch && member.current.assigned.is_empty() {
        all.push(Condition::AssignmentDelayed.status("The assignment waits for more members."));
    }
    if let Some(member) = &group.kind.shutdown_by {
        let detail = format!("Member {member} has failed and asked all instances to stop.");
        all.push(Condition::ShutdownApplication.status(&detail));
    }
    let has = |key: &str| member.profile.details.client_tags.iter().any(|it| *it.key == *key);
    let required = group.kind.settings.required_tags.iter().map(String::as_str);
    let missing: Vec<_> = required.filter(|key| !has(key)).collect();
    if version >= KNOWS_MISSING_TAGS && !missing.is_empty() {
        let detail = format!("The group needs a client.tag.KEY for: {:.1000}", missing.join(", "));
        all.push(Condition::MissingClientTags.status(&detail));
    }
    all.extend(group.kind.layout.obstacle.clone());
    all
}
