//! The message handlers of the consumer actor.

use std::rc::Rc;

use actix::{Context, Handler};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchResponse;
use ottla_runtime::now;
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, TopicName, TopicPartition};

use super::commit::{Committer, Offsets};
use super::group;
use super::messages::{Answered, Commit, Completion, RunLookup, StateChanged};
use super::{ConsumerActor, ConsumerError, split_accepted_end};
use crate::ClientError;
use crate::cluster::Cluster;
use crate::machine::fetcher::{Output, Outputs};
use crate::machine::{LeaderHint, membership};

impl Handler<StateChanged> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, _: StateChanged, ctx: &mut Context<Self>) {
        self.drive(Outputs::new(), membership::Outputs::new(), ctx);
    }
}

impl Handler<RunLookup> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, RunLookup(work): RunLookup, _: &mut Context<Self>) {
        ottla_runtime::spawn(work(Rc::clone(&self.cluster)));
    }
}

impl Handler<Commit> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, commit: Commit, ctx: &mut Context<Self>) {
        let Some(committer) = self.committer() else {
            return (commit.done)(Err(ConsumerError::NoGroup));
        };
        let Commit { mut offsets, topic_ids, retry, done } = commit;
        if Bug::AsyncCommitRunsAhead.is_planted() && !retry {
            offsets = group::offsets(self.hold.0.lock().fetcher.positions());
        }
        let committer = Committer { topic_ids, ..committer };
        self.spawn_request(ctx, async move |_| {
            let result = if retry {
                committer.commit(&offsets).await
            } else {
                committer.try_commit(&offsets).await.map_err(Into::into)
            };
            Completion::CommitDone { generation: committer.identity.generation, result, done }
        });
    }
}

impl Handler<Answered> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, Answered(response): Answered, ctx: &mut Context<Self>) {
        let (mut outputs, mut group_outputs) = (Outputs::new(), membership::Outputs::new());
        let tick = now();
        match response {
            Completion::Fetched { id, response } => self.fetched(id, response, &mut outputs),
            Completion::Offsets { id, response } => {
                let fetcher = &mut self.hold.0.lock().fetcher;
                match response {
                    Ok(response) => fetcher.on_offsets(tick, id, &response, &mut outputs),
                    Err(_) => fetcher.on_lookup_failed(tick, id, &mut outputs),
                }
            }
            Completion::EpochEnds { id, response } => {
                let fetcher = &mut self.hold.0.lock().fetcher;
                match response {
                    Ok(response) => fetcher.on_epoch_ends(tick, id, &response, &mut outputs),
                    Err(ClientError::Unsupported { .. }) => fetcher.on_validation_unsupported(id),
                    Err(_) => fetcher.on_lookup_failed(tick, id, &mut outputs),
                }
            }
            Completion::Committed { id, response } => {
                self.on_committed_offsets(id, response, &mut outputs)
            }
            Completion::Described { all, response } => self.on_metadata(all, response),
            Completion::CommitDone { generation, result, done } => {
                if let Err(ConsumerError::Client(error)) = &result {
                    self.on_commit_error(generation, error, &mut group_outputs);
                }
                done(result);
            }
            Completion::AutoCommitted { generation, result } => {
                self.auto_committed(generation, result, &mut group_outputs)
            }
            response => self.on_group_completion(response, &mut group_outputs),
        }
        self.drive(outputs, group_outputs, ctx);
        self.hold.0.changed.notify_waiters();
        self.hold.0.lock().batch_reader.iter().for_each(std::task::Waker::wake_by_ref);
    }
}

impl ConsumerActor {
    /// Handles the results of the actor's tasks that concern only the group membership, such as a
    /// join, a heartbeat or a rebalance listener callback.
    fn on_group_completion(&mut self, response: Completion, outputs: &mut membership::Outputs) {
        let tick = now();
        let Some(group) = &mut self.group else { return };
        let membership = &mut group.membership;
        match response {
            Completion::Joined { response: Err(error), .. }
            | Completion::Synced { response: Err(error), .. }
                if !error.is_retriable() =>
            {
                match error {
                    ClientError::Refused(error) => membership.on_fatal_error(tick, error, outputs),
                    error => {
                        membership.on_fatal_error(tick, ResponseError::UnsupportedVersion, outputs);
                        self.hold.0.lock().report_error(error.into());
                    }
                }
            }
            Completion::Joined { id, response } => {
                membership.on_joined(tick, id, response.as_ref().ok(), outputs);
            }
            Completion::Synced { id, response } => {
                membership.on_synced(tick, id, response.as_ref().ok(), outputs);
            }
            Completion::Heartbeat { generation, response } => {
                membership.on_heartbeat(tick, generation, response.ok(), outputs);
            }
            Completion::ConsumerHeartbeat { id, response } => {
                membership.on_consumer_heartbeat(tick, id, response, outputs);
                membership.on_metadata(&self.cluster.metadata());
            }
            Completion::GroupDescribed(failed) => {
                membership.on_topics(&self.cluster.metadata(), outputs);
                // Starts the periodic refresh by which the leader notices new partitions.
                self.metadata.request(membership.led_topics().cloned());
                self.report_topic_errors(failed);
            }
            Completion::Revoked { partitions, listener } => {
                self.restore_listener(listener);
                self.on_partitions_revoked(&partitions, outputs);
            }
            Completion::Assigned { listener } => {
                self.restore_listener(listener);
                self.on_partitions_assigned();
            }
            _ => {}
        }
    }

    /// Puts the rebalance listener back into the group state after one of its callbacks has run,
    /// unless the application replaced the listener in the meantime.
    fn restore_listener(&mut self, listener: super::messages::Listener) {
        let Some(group) = &mut self.group else { return };
        if !std::mem::take(&mut group.replaced) {
            group.listener = listener;
        }
    }

    fn fetched(
        &mut self,
        id: u64,
        response: Result<FetchResponse, ClientError>,
        outputs: &mut Outputs,
    ) {
        let mut state = self.hold.0.lock();
        match response {
            Ok(mut response) => {
                state.fetcher.name_topics(id, &mut response);
                let hinted = hints(&self.cluster, &response);
                state.fetcher.on_fetched(now(), id, &response, outputs);
                // No metadata refresh is needed if the response already names the new leader.
                outputs.retain(|output| {
                    !matches!(output, Output::NeedMetadata(topic) if hinted.contains(topic))
                });
            }
            Err(error) => {
                tracing::debug!(%error, "fetch request failed");
                state.fetcher.on_fetch_failed(now(), id, outputs);
            }
        }
    }

    fn on_committed_offsets(
        &mut self,
        id: u64,
        response: Result<Offsets, ClientError>,
        outputs: &mut Outputs,
    ) {
        let mut state = self.hold.0.lock();
        match response {
            Ok(offsets) => {
                // The lookup may have found a new topic id, to which its offsets then belong.
                state.fetcher.check_topic_ids(&self.cluster.metadata());
                state.cluster_id = self.cluster.metadata().cluster_id().map(str::to_owned);
                for (partition, at) in &offsets {
                    state
                        .fetcher
                        .accept_dropped_jobs(partition, split_accepted_end(&at.metadata).0);
                }
                let positions = offsets.into_iter().map(|(partition, at)| (partition, at.into()));
                state.fetcher.on_committed(id, &positions.collect());
            }
            Err(error) => {
                state.fetcher.on_lookup_failed(now(), id, outputs);
                if !error.is_retriable() {
                    state.report_error(error.into());
                }
            }
        }
    }

    fn auto_committed(
        &mut self,
        generation: i32,
        result: Result<(), ClientError>,
        outputs: &mut membership::Outputs,
    ) {
        let Err(error) = result else { return };
        tracing::warn!(%error, "offset auto-commit failed");
        self.on_commit_error(generation, &error, outputs);
        if let Some(auto) = self.group.as_mut().and_then(|group| group.auto_commit.as_mut()) {
            auto.on_failed();
        }
    }
}

/// Applies the leader hints in a response (KIP-951). Returns the topics whose metadata changed.
fn hints(cluster: &Cluster, response: &FetchResponse) -> Vec<TopicName> {
    let mut hinted = Vec::new();
    for topic in &response.responses {
        let name = TopicName::from(topic.topic.as_str());
        for data in topic.partitions.iter().filter(|data| data.error_code != 0) {
            let hint = LeaderHint {
                partition: TopicPartition::new(TopicName::clone(&name), data.partition_index),
                leader: BrokerId(data.current_leader.leader_id.0),
                epoch: LeaderEpoch(data.current_leader.leader_epoch),
                endpoint: None,
            };
            if cluster.apply_leader_hint(&hint) {
                hinted.push(TopicName::clone(&name));
            }
        }
    }
    hinted
}
