//! The group side of the consumer actor: applies the outputs of the membership state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Context;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    SyncGroupRequest,
};
use ottla_runtime::now;
use ottla_wire::base::TopicName;

use super::commit::{self, Committer, Offsets};
use super::listener::{Rebalance, RebalanceListener};
use super::messages::Completion;
use super::outputs::text;
use super::{ConsumerActor, ConsumerError};
use crate::ClientError;
use crate::cluster::{Cluster, Lane, Route};
use crate::machine::assignor::protocol::PROTOCOL_TYPE;
use crate::machine::membership::{
    AutoCommit, Identity, LEAVE_EPOCH, Membership, MembershipConfig, Output, Outputs, Partitions,
    STATIC_LEAVE_EPOCH,
};

/// The time added to the rebalance timeout to get the timeout of a JoinGroup request.
const JOIN_SLACK: Duration = Duration::from_secs(5);

/// The topics that a consumer subscribes to.
#[derive(Clone)]
pub(super) enum SubscribedTopics {
    /// A fixed set of topics.
    Names(BTreeSet<TopicName>),
    /// All topics that match this predicate, as they are created and deleted.
    Pattern(Arc<dyn Fn(&str) -> bool + Send + Sync>),
    /// The topics that the coordinator finds to match this regular expression.
    Regex(String),
}

/// A consumer's group state.
pub(super) struct Group {
    pub(super) membership: Membership,
    pub(super) wanted: SubscribedTopics,
    pub(super) exclude_internal: bool,
    pub(super) auto_commit: Option<AutoCommit>,
    /// The rebalance listener; `None` while one of its callbacks runs.
    pub(super) listener: Option<Box<dyn RebalanceListener>>,
    /// Whether the application replaced or removed the listener while a callback was running.
    pub(super) replaced: bool,
}

impl Group {
    pub(super) fn new(
        config: MembershipConfig,
        auto_commit: Option<Duration>,
        exclude_internal: bool,
    ) -> Self {
        let auto_commit = auto_commit.map(|interval| {
            let interval = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
            AutoCommit::new(interval, now())
        });
        Self {
            membership: Membership::new(config),
            wanted: SubscribedTopics::Names(BTreeSet::new()),
            exclude_internal,
            auto_commit,
            listener: None,
            replaced: false,
        }
    }

    fn id(&self) -> String {
        self.membership.config().group.clone()
    }
}

impl ConsumerActor {
    /// Applies any subscription change that the application has made.
    pub(super) fn take_subscription(&mut self) {
        let Some(group) = &mut self.group else { return };
        let (wanted, listener) = {
            let mut state = self.hold.0.lock();
            if std::mem::take(&mut state.rejoin) {
                group.membership.rejoin();
            }
            (state.new_subscription.take(), state.listener.take())
        };
        if let Some(listener) = listener {
            group.replaced = group.membership.is_changing_assignment();
            group.listener = listener;
        }
        let Some(wanted) = wanted else { return };
        match &wanted {
            SubscribedTopics::Names(names) => group.membership.subscribe(names.clone()),
            SubscribedTopics::Pattern(_) => self.metadata.request_full(0),
            SubscribedTopics::Regex(_) => group.membership.subscribe(BTreeSet::new()),
        }
        if !group.membership.is_classic() {
            let regex =
                if let SubscribedTopics::Regex(regex) = &wanted { regex.as_str() } else { "" };
            group.membership.subscribe_regex(regex);
            // This creates missing topics, as the lookup by the leader of a classic group does.
            self.metadata.request(group.membership.topics().iter().cloned());
        }
        group.wanted = wanted;
        self.match_topics(false);
    }

    /// Lets the membership take its next step, and shows the result to the handle.
    pub(super) fn poll_group(&mut self, mut outputs: Outputs, ctx: &mut Context<Self>) {
        let Some(group) = &mut self.group else { return };
        let (is_handed_over, in_poll, last_poll_at) = {
            let mut state = self.hold.0.lock();
            state.awaited = group.membership.awaits_application();
            // A poll on another thread must not take records between this look and a revocation.
            state.is_handing_over |= state.awaited && state.active_polls > 0;
            let in_poll = state.is_handing_over || state.active_polls > 0;
            (state.is_handing_over, in_poll, state.last_poll_at)
        };
        group.membership.poll(now(), in_poll, last_poll_at, &mut outputs);
        let (identity, awaited) =
            (group.membership.identity(), group.membership.awaits_application());
        self.apply_group_outputs(outputs, ctx);
        let mut state = self.hold.0.lock();
        (state.identity, state.awaited) = (Some(identity), awaited);
        if is_handed_over {
            state.is_handing_over = false;
            self.hold.0.changed.notify_waiters();
        }
    }

    /// The next time at which the group membership state machine or auto-commit has work to do, in
    /// monotonic milliseconds.
    pub(super) fn group_deadline(&self) -> Option<u64> {
        let group = self.group.as_ref()?;
        let (in_poll, last_poll_at) = {
            let state = self.hold.0.lock();
            (state.active_polls > 0, state.last_poll_at)
        };
        let commits = group.auto_commit.as_ref().map(AutoCommit::next_deadline);
        [group.membership.next_deadline(in_poll, last_poll_at), commits].into_iter().flatten().min()
    }

    fn apply_group_outputs(&mut self, outputs: Outputs, ctx: &mut Context<Self>) {
        for output in outputs {
            match output {
                Output::Revoke { partitions, lost } => {
                    self.revoke_partitions(partitions, lost, ctx)
                }
                Output::Assign { all, added } => self.assign_partitions(&all, added, ctx),
                Output::Join { id, protocols } => self.join(id, protocols, ctx),
                Output::NeedTopics(topics) => self.describe_for_group(topics, ctx),
                Output::Sync { id, assignor, assignments } => {
                    self.sync(id, assignor, assignments, ctx);
                }
                Output::Heartbeat => self.heartbeat(ctx),
                Output::ConsumerHeartbeat { id, request } => {
                    self.consumer_heartbeat(id, *request, ctx)
                }
                Output::Leave(identity) => self.leave(identity),
                Output::CoordinatorLost => {
                    if let Some(group) = &self.group {
                        self.cluster.invalidate(&Route::Coordinator(group.id()));
                    }
                }
                Output::Fatal(error) => {
                    self.hold.0.lock().report_error(ConsumerError::Group(error));
                }
            }
        }
    }

    fn revoke_partitions(&mut self, partitions: Partitions, lost: bool, ctx: &mut Context<Self>) {
        let Some(rebalance) = self.committer().map(Rebalance) else { return };
        let Some(group) = &mut self.group else { return };
        let offsets = {
            let mut state = self.hold.0.lock();
            state.changing_assignment = true;
            let commits =
                group.auto_commit.is_some() && !lost && !state.manual && !state.is_transactional;
            if commits { offsets(state.fetcher.processed()) } else { Offsets::new() }
        };
        let mut listener = group.listener.take();
        // Limit the commit before the revocation to `max.poll.interval.ms`, because a rebalancing
        // group waits no longer than that for this member.
        let limit = Duration::from_millis(group.membership.config().max_poll_interval_ms);
        self.spawn_request(ctx, async move |_| {
            let committed = tokio::time::timeout(limit, rebalance.commit(&offsets)).await;
            if let Ok(Err(error)) = committed {
                tracing::warn!(%error, "offset commit before rebalance failed");
            }
            match &mut listener {
                Some(listener) if lost => listener.lost(&rebalance, &partitions).await,
                Some(listener) => listener.revoked(&rebalance, &partitions).await,
                None => {}
            }
            Completion::Revoked { partitions, listener }
        });
    }

    pub(super) fn on_partitions_revoked(&mut self, partitions: &Partitions, outputs: &mut Outputs) {
        let Some(group) = &mut self.group else { return };
        let mut state = self.hold.0.lock();
        if !state.manual {
            let kept = state.fetcher.assignment().filter(|p| !partitions.contains(p));
            let kept = kept.cloned().collect();
            state.fetcher.assign(&kept, true);
        }
        state.owned_since.retain(|partition, _| !partitions.contains(partition));
        group.membership.on_revoked(outputs);
        state.changing_assignment = group.membership.is_changing_assignment();
    }

    fn assign_partitions(&mut self, all: &Partitions, added: Partitions, ctx: &mut Context<Self>) {
        let Some(rebalance) = self.committer().map(Rebalance) else { return };
        let Some(group) = &mut self.group else { return };
        {
            let mut state = self.hold.0.lock();
            state.changing_assignment = true;
            let generation = rebalance.identity().generation;
            state.owned_since.extend(added.iter().map(|it| (it.clone(), generation)));
            if !state.manual {
                state.fetcher.assign(all, true);
            }
        }
        let mut listener = group.listener.take();
        self.spawn_request(ctx, async move |_| {
            if let Some(listener) = &mut listener {
                listener.assigned(&rebalance, &added).await;
            }
            Completion::Assigned { listener }
        });
    }

    pub(super) fn on_partitions_assigned(&mut self) {
        let Some(group) = &mut self.group else { return };
        group.membership.on_assigned();
        self.hold.0.lock().changing_assignment = group.membership.is_changing_assignment();
    }

    pub(super) fn committer(&self) -> Option<Committer> {
        let (group, state) = (self.group.as_ref()?, self.hold.0.lock());
        Some(Committer {
            topic_ids: state.fetcher.topic_ids(),
            is_former_member: !state.manual && group.membership.is_former_member(),
            shared: Arc::clone(&self.hold.0),
            cluster: Rc::clone(&self.cluster),
            group: group.id(),
            identity: group.membership.identity(),
        })
    }

    fn join(&mut self, id: u64, protocols: Vec<(String, Bytes)>, ctx: &mut Context<Self>) {
        let Some(group) = &self.group else { return };
        let (config, identity) = (group.membership.config().clone(), group.membership.identity());
        self.spawn_request(ctx, async move |cluster| {
            let rebalance_timeout = Duration::from_millis(config.max_poll_interval_ms);
            let rebalance_timeout = rebalance_timeout.saturating_add(JOIN_SLACK);
            let timeout = cluster.config().request_timeout.max(rebalance_timeout);
            let route = Route::Coordinator(config.group.clone());
            let build = |version| join_request(version, &config, &identity, &protocols);
            let response = cluster.call_on(Lane::Group, &route, 9, timeout, build).await;
            Completion::Joined { id, response }
        });
    }

    fn sync(
        &mut self,
        id: u64,
        assignor: String,
        assignments: Vec<(String, Bytes)>,
        ctx: &mut Context<Self>,
    ) {
        let Some(group) = &self.group else { return };
        let (config, identity) = (group.membership.config().clone(), group.membership.identity());
        self.spawn_request(ctx, async move |cluster| {
            let rebalance_timeout = Duration::from_millis(config.max_poll_interval_ms);
            let rebalance_timeout = rebalance_timeout.saturating_add(JOIN_SLACK);
            let timeout = cluster.config().request_timeout.max(rebalance_timeout);
            let route = Route::Coordinator(config.group.clone());
            let build = |_| sync_request(&config, &identity, &assignor, &assignments);
            let response = cluster.call_on(Lane::Group, &route, i16::MAX, timeout, build).await;
            Completion::Synced { id, response }
        });
    }

    fn heartbeat(&mut self, ctx: &mut Context<Self>) {
        let Some(group) = &self.group else { return };
        let (config, identity) = (group.membership.config().clone(), group.membership.identity());
        self.spawn_request(ctx, async move |cluster| {
            let route = Route::Coordinator(config.group.clone());
            let request = HeartbeatRequest::default()
                .with_group_id(text(&config.group).into())
                .with_generation_id(identity.generation)
                .with_member_id(text(&identity.member_id))
                .with_group_instance_id(identity.instance_id.as_deref().map(text));
            // Cap the heartbeat's timeout at the session timeout: a later response is useless,
            // because the session may have expired by then.
            let session = Duration::from_millis(config.session_timeout_ms);
            let timeout = cluster.config().request_timeout.min(session);
            let response = cluster.call(&route, i16::MAX, timeout, |_| request.clone()).await;
            let response = response.map(|response| response.error_code);
            Completion::Heartbeat { generation: identity.generation, response }
        });
    }

    fn consumer_heartbeat(
        &mut self,
        id: u64,
        request: ConsumerGroupHeartbeatRequest,
        ctx: &mut Context<Self>,
    ) {
        self.spawn_request(ctx, async move |cluster| {
            let group = request.group_id.to_string();
            let route = Route::Coordinator(group.clone());
            let response = match cluster.call_within(&route, 1..=1, |_| request).await {
                Ok(response) => match ResponseError::try_from_code(response.error_code) {
                    None => Ok(response),
                    Some(error) => {
                        if let Some(reason) =
                            response.error_message.filter(|_| !error.is_retriable())
                        {
                            tracing::warn!(group, %reason, "the coordinator refused a heartbeat");
                        }
                        Err(error)
                    }
                },
                Err(ClientError::Refused(error)) => Err(error),
                Err(error) if error.is_retriable() => Err(ResponseError::NetworkException),
                Err(_) => Err(ResponseError::UnsupportedVersion),
            };
            Completion::ConsumerHeartbeat { id, response }
        });
    }

    fn leave(&mut self, identity: Identity) {
        let Some(group) = &self.group else { return };
        let is_classic = group.membership.is_classic();
        let (cluster, group) = (Rc::clone(&self.cluster), group.id());
        ottla_runtime::spawn(async move { leave(&cluster, &group, &identity, is_classic).await });
    }

    /// Refreshes the topics' metadata, so that the group leader does not assign deleted partitions.
    fn describe_for_group(&mut self, topics: BTreeSet<TopicName>, ctx: &mut Context<Self>) {
        let (shared, create) = (Arc::clone(&self.hold.0), self.creates_topics());
        self.spawn_request(ctx, async move |cluster| {
            let topics: Vec<TopicName> = topics.into_iter().collect();
            let failed = loop {
                match cluster.refresh(Some(&topics), create).await {
                    Ok(failed) => break failed,
                    Err(error) if error.is_retriable() && !shared.lock().closed => {
                        tokio::time::sleep(cluster.config().retry_backoff).await;
                    }
                    Err(_) => break Vec::new(),
                }
            };
            Completion::GroupDescribed(failed)
        });
    }

    /// Auto-commits the processed offsets if a commit is due.
    pub(super) fn commit_if_due(&mut self, ctx: &mut Context<Self>) {
        let Some(group) = &mut self.group else { return };
        let Some(auto) = &mut group.auto_commit else { return };
        let identity = group.membership.identity();
        let done = {
            let state = self.hold.0.lock();
            // Skip this auto-commit while partitions are being revoked or assigned, or while a
            // subscribed consumer has no group generation: the coordinator would reject a commit
            // outside a generation.
            let is_rebalancing =
                state.changing_assignment || !state.manual && identity.generation < 0;
            if is_rebalancing || state.is_transactional {
                return auto.skip(now());
            }
            state.fetcher.processed()
        };
        let Some(due) = auto.due(now(), done) else { return };
        let Some(committer) = self.committer() else { return };
        self.spawn_request(ctx, async move |_| {
            let result = committer.try_commit(&offsets(due)).await;
            Completion::AutoCommitted { generation: identity.generation, result }
        });
    }

    /// Handles a commit in `generation` that was rejected or got no response.
    pub(super) fn on_commit_error(
        &mut self,
        generation: i32,
        error: &ClientError,
        outputs: &mut Outputs,
    ) {
        let Some(group) = &mut self.group else { return };
        // The member may have joined again since, and must not give that up.
        let is_current = generation >= 0 && generation == group.membership.identity().generation;
        if let ClientError::Refused(refusal) = error
            && (is_current || !commit::is_membership_error(error))
        {
            group.membership.on_member_error(*refusal, outputs);
        }
    }
}

pub(super) fn offsets(
    positions: BTreeMap<ottla_wire::base::TopicPartition, crate::machine::fetcher::Position>,
) -> Offsets {
    positions.into_iter().map(|(partition, position)| (partition, position.into())).collect()
}

/// Leaves the group. If that fails, the member is removed when its session times out.
pub(super) async fn leave(cluster: &Cluster, group: &str, identity: &Identity, is_classic: bool) {
    let route = Route::Coordinator(group.to_owned());
    let build = |version: i16| {
        let request = LeaveGroupRequest::default().with_group_id(text(group).into());
        if version < 3 {
            return request.with_member_id(text(&identity.member_id));
        }
        let reason = (version >= 5).then(|| text("the consumer is being closed"));
        let member = MemberIdentity::default()
            .with_member_id(text(&identity.member_id))
            .with_group_instance_id(identity.instance_id.as_deref().map(text))
            .with_reason(reason);
        request.with_members(vec![member])
    };
    let last_heartbeat = |_| {
        let epoch = if identity.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_member_id(text(&identity.member_id))
            .with_member_epoch(epoch)
            .with_instance_id(identity.instance_id.as_deref().map(text))
    };
    let timeout = cluster.config().request_timeout;
    // The second attempt is for a coordinator that has moved since the last heartbeat.
    for _ in 0..2 {
        let code = match is_classic {
            true => cluster.call(&route, i16::MAX, timeout, build).await.map(|it| it.error_code),
            false => cluster.call(&route, 1, timeout, last_heartbeat).await.map(|it| it.error_code),
        };
        let Err(error) = code.and_then(ClientError::check) else { return };
        tracing::debug!(%error, "cannot leave the group");
        if !commit::is_coordinator_error(&error) {
            return;
        }
        cluster.invalidate(&route);
    }
}

fn join_request(
    version: i16,
    config: &MembershipConfig,
    identity: &Identity,
    protocols: &[(String, Bytes)],
) -> JoinGroupRequest {
    let protocols = protocols.iter().map(|(assignor, metadata)| {
        JoinGroupRequestProtocol::default()
            .with_name(text(assignor))
            .with_metadata(metadata.clone())
    });
    let milliseconds = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
    let request = JoinGroupRequest::default()
        .with_group_id(text(&config.group).into())
        .with_session_timeout_ms(milliseconds(config.session_timeout_ms))
        .with_member_id(text(&identity.member_id))
        .with_group_instance_id(identity.instance_id.as_deref().map(text))
        .with_protocol_type(text(PROTOCOL_TYPE))
        .with_protocols(protocols.collect());
    // Version 0 uses the session timeout as the rebalance timeout.
    if version < 1 {
        return request;
    }
    request.with_rebalance_timeout_ms(milliseconds(config.max_poll_interval_ms))
}

fn sync_request(
    config: &MembershipConfig,
    identity: &Identity,
    assignor: &str,
    assignments: &[(String, Bytes)],
) -> SyncGroupRequest {
    let assignments = assignments.iter().map(|(id, assignment)| {
        SyncGroupRequestAssignment::default()
            .with_member_id(text(id))
            .with_assignment(assignment.clone())
    });
    SyncGroupRequest::default()
        .with_group_id(text(&config.group).into())
        .with_generation_id(identity.generation)
        .with_member_id(text(&identity.member_id))
        .with_group_instance_id(identity.instance_id.as_deref().map(text))
        .with_protocol_type(Some(text(PROTOCOL_TYPE)))
        .with_protocol_name(Some(text(assignor)))
        .with_assignments(assignments.collect())
}
