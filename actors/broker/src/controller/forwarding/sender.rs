//! Sends this node's commands to the active controller, and again until they have an outcome.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_metadata::{MetadataImage, bootstrap_scram};
use ottla_runtime::{new_id, sleep};
use ottla_wire::base::Bug;
use uuid::Uuid;

use super::wire::{Lane, Request, Response, decode_responses};
use crate::controller::backlog::MAX_BACKLOG;
use crate::controller::commands::{Basis, Command, Origin};
use crate::controller::encoding::Encoded;
use crate::controller::profile::{Profile, Verdicts};
use crate::controller::submission::Submission;
use crate::controller::{ControllerActor, ControllerError};

/// A batch with this many commands, or with commands of this size, gets no further one.
const MAX_BATCH_COMMANDS: usize = 256;
const MAX_BATCH_BYTES: usize = 256 << 10;

/// The pause before a batch is sent again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The commands that this node has yet to get decided.
#[derive(Debug, Default)]
pub(in crate::controller) struct Lanes {
    node: LaneState,
    clients: LaneState,
}

#[derive(Debug, Default)]
struct LaneState {
    queue: VecDeque<Submission>,
    /// The batch that is in flight, or about to be sent again.
    batch: Option<Batch>,
}

#[derive(Debug)]
struct Batch {
    id: Uuid,
    /// A command that was given up keeps its place, because responses are matched by position.
    commands: Vec<Option<(Submission, Encoded)>>,
    /// Whether a controller may have received it.
    was_sent: bool,
}

impl Lanes {
    /// Whether commands of the node itself are on their way.
    pub(in crate::controller) fn has_own_commands(&self) -> bool {
        self.node.batch.is_some()
    }

    fn get(&mut self, lane: Lane) -> &mut LaneState {
        match lane {
            Lane::Node => &mut self.node,
            Lane::Clients => &mut self.clients,
        }
    }
}

impl ControllerActor {
    /// Whether `command` goes through a lane. The node's own commands keep their order also if it
    /// is elected while some are on their way.
    pub(in crate::controller) fn forwards(&self, command: &Command) -> bool {
        let follows_others = !command.is_from_client() && self.lanes.has_own_commands();
        self.cluster.is_some()
            && (follows_others || self.quorum_leader() != Some(self.context.origin.broker))
    }

    pub(in crate::controller) fn forward(
        &mut self,
        submission: Submission,
        ctx: &mut Context<Self>,
    ) {
        let lane = if submission.command.is_from_client() { Lane::Clients } else { Lane::Node };
        let state = self.lanes.get(lane);
        if lane == Lane::Clients && state.queue.len() >= MAX_BACKLOG {
            return submission.fail(ControllerError::Busy);
        }
        state.queue.push_back(submission);
        if state.batch.is_none() {
            self.send_next_batch(lane, ctx);
        }
    }

    fn send_next_batch(&mut self, lane: Lane, ctx: &mut Context<Self>) {
        let (mut commands, mut bytes, mut expected) = (Vec::new(), 0, None);
        while commands.len() < MAX_BATCH_COMMANDS
            && bytes < MAX_BATCH_BYTES
            && let Some(submission) = self.lanes.get(lane).queue.pop_front()
        {
            if !submission.is_abandoned() {
                let verdicts = self.verdicts(&submission.command, &mut expected);
                let encoded = Encoded::new(&(&submission.command, verdicts));
                bytes += encoded.0.len();
                commands.push(Some((submission, encoded)));
            }
        }
        if !commands.is_empty() {
            self.lanes.get(lane).batch = Some(Batch { id: new_id(), commands, was_sent: false });
            self.send_batch(lane, ctx);
        }
    }

    /// Validates the broker settings that `command` changes, by deciding it without effect. That
    /// takes all of this node's own settings, which never leave it.
    ///
    /// `expected` is the image with the earlier changes of the batch. Without them, the controller
    /// would find all verdicts on a broker outdated but the first.
    fn verdicts(&self, command: &Command, expected: &mut Option<MetadataImage>) -> Verdicts {
        if !command.may_configure_brokers() {
            return Verdicts::default();
        }
        let (own, voters) = (&self.context.origin, &self.quorum_voters());
        own.rules.record_verdicts(|rules| {
            let image = expected.get_or_insert_with(|| MetadataImage::clone(self.pipeline.tip()));
            let basis = Basis {
                image,
                voters,
                active_controller: self.quorum_leader(),
                awaits_brokers: false,
            };
            let decision = command.decide(&Origin { rules, ..own.clone() }, basis);
            if let Ok((changed, _)) = image.apply(&decision.records) {
                *image = changed;
            }
        })
    }

    fn send_batch(&mut self, lane: Lane, ctx: &mut Context<Self>) {
        let (Some(cluster), image) = (self.cluster.clone(), self.newest()) else { return };
        let Origin { broker, rules, bootstrap_users } = &self.context.origin;
        let Some(batch) = &mut self.lanes.get(lane).batch else { return };
        let controller = cluster.leader_and_epoch();
        let request = controller.map(|(_, controller_epoch)| {
            let has_due_users = !bootstrap_scram(&image, bootstrap_users).is_empty();
            let users = if has_due_users { Arc::clone(bootstrap_users) } else { Arc::default() };
            let commands = batch.commands.iter().map(|slot| match slot {
                Some((submission, encoded)) if !submission.is_abandoned() => encoded.clone(),
                _ => Encoded::default(),
            });
            Request {
                controller_epoch,
                attempt: cluster.next_attempt(),
                lane,
                batch: batch.id,
                broker_epoch: image.broker(*broker).map_or(-1, |it| it.epoch),
                profile: Encoded::new(&Profile::new(rules, users)),
                commands: commands.collect(),
            }
        });
        batch.was_sent |= request.is_some();
        let call = controller
            .zip(request)
            .map(|(to, request)| cluster.forward(to, lane, request.encode()));
        let attempt = async move {
            let data = if let Some(call) = call { call.await } else { None };
            let response = data.and_then(|data| Response::decode(&data).ok());
            // Without any response, this node's metadata is too old to validate the first command.
            if response.as_ref().is_none_or(|it| it.responses.is_empty()) {
                sleep(RETRY_BACKOFF).await;
            }
            response
        };
        ctx.spawn(attempt.into_actor(self).map(move |response, controller, ctx| {
            match response.or_else(|| controller.receipt(lane)) {
                Some(response) => controller.on_batch_decided(lane, response, ctx),
                None => controller.on_attempt_failed(lane, ctx),
            }
        }));
    }

    /// The outcome of the batch in flight, if this node's own metadata shows it.
    fn receipt(&mut self, lane: Lane) -> Option<Response> {
        if Bug::UnansweredProposalRepeated.is_planted() {
            return None;
        }
        let (image, id) = (self.newest(), self.lanes.get(lane).batch.as_ref()?.id);
        let responses = decode_responses(&image.receipt(self.context.origin.broker, id)?.responses);
        Some(Response { offset: image.offset(), responses: responses.ok()? })
    }

    fn on_batch_decided(&mut self, lane: Lane, response: Response, ctx: &mut Context<Self>) {
        let Response { offset, responses } = response;
        let state = self.lanes.get(lane);
        let mut commands = state.batch.take().map(|batch| batch.commands).unwrap_or_default();
        let undecided = commands.split_off(responses.len().min(commands.len()));
        for (submission, _) in undecided.into_iter().flatten().rev() {
            let next =
                if responses.is_empty() { submission.retry(false) } else { Some(submission) };
            next.into_iter().for_each(|it| state.queue.push_front(it));
        }
        let replies = commands.into_iter().map(|slot| slot.and_then(|(it, _)| it.reply));
        let decided: Vec<_> = replies.zip(responses).collect();
        let Some(consensus) = &self.consensus else { return };
        ctx.spawn(consensus.applied(offset).into_actor(self).map(|offset, controller, _| {
            let Some(offset) = offset else { return };
            for (reply, response) in decided {
                controller.images.reply_after(offset, reply, response);
            }
        }));
        self.send_next_batch(lane, ctx);
    }

    fn on_attempt_failed(&mut self, lane: Lane, ctx: &mut Context<Self>) {
        let LaneState { queue, batch } = self.lanes.get(lane);
        *queue = std::mem::take(queue).into_iter().filter_map(|it| it.retry(false)).collect();
        if let Some(Batch { commands, was_sent, .. }) = batch {
            for slot in commands {
                *slot = slot.take().and_then(|(it, encoded)| Some((it.retry(*was_sent)?, encoded)));
            }
        }
        match batch.take_if(|batch| batch.commands.iter().all(Option::is_none)) {
            Some(_) => self.send_next_batch(lane, ctx),
            None => self.send_batch(lane, ctx),
        }
    }
}
