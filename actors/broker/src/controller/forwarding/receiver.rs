//! Decides the commands that other nodes forward, while this node is the active controller.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use actix::prelude::*;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use ottla_metadata::{Decision, MetadataRecord, Receipt};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::{BrokerId, Bug, Offset};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::wire::{Lane, Request, Response, decode_responses, encode_responses};
use crate::controller::ControllerActor;
use crate::controller::backlog::Undecided;
use crate::controller::cluster::Sender;
use crate::controller::commands::{Command, Origin};
use crate::controller::encoding::Encoded;
use crate::controller::outputs::Waiter;
use crate::controller::profile::{ProfileCache, Verdicts};

/// Sent by the controller listener to the controller: decide these commands of another node.
/// Replies when they are committed. Without a reply, that node sends them again.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(in crate::controller) struct ForwardedBatch {
    pub(in crate::controller) sender: Sender,
    pub(in crate::controller) data: Bytes,
    pub(in crate::controller) reply: oneshot::Sender<Bytes>,
}

/// A batch that is not decided yet.
pub(in crate::controller) struct ReceivedBatch {
    sender: Sender,
    request: Request,
    reply: oneshot::Sender<Bytes>,
}

/// A batch that waits for its entry to be committed.
pub(in crate::controller) struct DecidedBatch {
    responses: Vec<Encoded>,
    outcome: oneshot::Sender<Bytes>,
}

impl DecidedBatch {
    pub(in crate::controller) fn on_committed(self, offset: Offset) {
        // The node may have given up, and sent another batch.
        drop(self.outcome.send(Response { offset, responses: self.responses }.encode()));
    }
}

/// The response to a decided batch, which fails if its entry does.
type Outcome = Shared<oneshot::Receiver<Bytes>>;

/// What the active controller keeps about the nodes that forward commands.
#[derive(Debug, Default)]
pub(in crate::controller) struct Senders {
    /// The process that has last used a lane, and the number of its latest attempt.
    attempts: BTreeMap<(BrokerId, Lane), (Uuid, u64)>,
    /// The last batch that was decided on each lane. A commit may take longer than an attempt.
    decided: BTreeMap<(BrokerId, Lane), (Uuid, Outcome)>,
    profiles: ProfileCache,
}

impl Senders {
    /// Records an attempt. Returns false if a later one has overtaken it.
    fn accept(&mut self, sender: Sender, lane: Lane, attempt: u64) -> bool {
        let (key, process) = ((sender.node_id, lane), sender.incarnation_id);
        let is_late = self.attempts.get(&key).is_some_and(|it| it.0 == process && it.1 >= attempt);
        if !is_late {
            self.attempts.insert(key, (process, attempt));
        }
        !is_late
    }

    /// The outcome of an earlier attempt at `request`, unless that has failed.
    fn outcome(&self, node: BrokerId, request: &Request) -> Option<Outcome> {
        let (batch, outcome) = self.decided.get(&(node, request.lane))?;
        let has_failed = matches!(outcome.clone().now_or_never(), Some(Err(_)));
        (*batch == request.batch && !has_failed).then(|| outcome.clone())
    }
}

impl Handler<ForwardedBatch> for ControllerActor {
    type Result = ();

    fn handle(&mut self, batch: ForwardedBatch, ctx: &mut Context<Self>) {
        let ForwardedBatch { sender, data, reply } = batch;
        let Ok(request) = Request::decode(&data) else {
            return tracing::warn!(node = %sender.node_id, "malformed forwarded commands");
        };
        if !self.senders.accept(sender, request.lane, request.attempt) {
            return;
        }
        let outcome = self.senders.outcome(sender.node_id, &request);
        if let Some(outcome) = outcome.filter(|_| !Bug::UnansweredProposalRepeated.is_planted()) {
            return self.respond(outcome, reply, ctx);
        }
        let batch = ReceivedBatch { sender, request, reply };
        if batch.request.lane == Lane::Node || self.may_decide_for_client() {
            return self.decide_forwarded(batch, ctx);
        }
        // A batch that is sent again keeps its place.
        let is_earlier =
            |it: &&mut Undecided| matches!(it, Undecided::Forwarded(it) if it.sender == sender);
        match self.backlog.iter_mut().find(is_earlier) {
            Some(earlier) => *earlier = Undecided::Forwarded(batch),
            None => self.backlog.push_back(Undecided::Forwarded(batch)),
        }
    }
}

impl ControllerActor {
    pub(in crate::controller) fn decide_forwarded(
        &mut self,
        batch: ReceivedBatch,
        ctx: &mut Context<Self>,
    ) {
        let ReceivedBatch { sender, request, reply } = batch;
        if !self.may_decide(sender, &request) {
            return;
        }
        self.raise_level_to_floor(ctx);
        let receipt = self.pipeline.tip().receipt(sender.node_id, request.batch);
        let receipt = receipt.filter(|_| !Bug::UnansweredProposalRepeated.is_planted());
        let (responses, records) = match receipt {
            Some(receipt) => (decode_responses(&receipt.responses).unwrap_or_default(), Vec::new()),
            None => self.stage_commands(sender.node_id, &request),
        };
        let (outcome, awaited) = oneshot::channel();
        let awaited = awaited.shared();
        self.senders
            .decided
            .insert((sender.node_id, request.lane), (request.batch, awaited.clone()));
        self.respond(awaited, reply, ctx);
        self.submit(records, Waiter::Forwarded(DecidedBatch { responses, outcome }), ctx);
    }

    fn respond(&self, outcome: Outcome, reply: oneshot::Sender<Bytes>, ctx: &mut Context<Self>) {
        // If the connection has closed, the node sends the batch again.
        let response = outcome.map(|outcome| drop(outcome.map(|data| reply.send(data))));
        ctx.spawn(response.into_actor(self));
    }

    /// Whether `request` is meant for this controller, and is not the late one of a process whose
    /// successor has registered since.
    fn may_decide(&self, sender: Sender, request: &Request) -> bool {
        let controller = self.cluster.as_ref().and_then(|cluster| cluster.leader_and_epoch());
        let is_replaced = self.pipeline.tip().broker(sender.node_id).is_some_and(|registered| {
            registered.incarnation_id != sender.incarnation_id
                && registered.epoch > request.broker_epoch
        });
        controller == Some((self.context.origin.broker, request.controller_epoch)) && !is_replaced
    }

    /// Adds the commands of `request` to the next entry; those of clients only as far as it has
    /// room. Returns their responses, and their receipt if they need one.
    fn stage_commands(
        &mut self,
        broker: BrokerId,
        request: &Request,
    ) -> (Vec<Encoded>, Vec<MetadataRecord>) {
        let Some(origin) = self.senders.profiles.origin(broker, &request.profile) else {
            return (vec![Encoded::default(); request.commands.len()], Vec::new());
        };
        let (is_from_clients, before) =
            (request.lane == Lane::Clients, self.pipeline.pending_records());
        let mut responses = Vec::new();
        for command in &request.commands {
            let started_ms = monotonic_ms();
            match command.decode::<(Command, Verdicts)>() {
                // The node validates the command again, on newer metadata.
                Some((_, verdicts)) if !verdicts.are_current(self.pipeline.tip()) => break,
                Some((command, verdicts)) => {
                    let origin =
                        Origin { rules: origin.rules.with_verdicts(verdicts), ..origin.clone() };
                    responses.push(self.stage_command(&command, &origin).unwrap_or_default());
                }
                None => responses.push(Encoded::default()),
            }
            self.deciding_ms += monotonic_ms() - started_ms;
            if is_from_clients && !self.has_room_in_entry() {
                break;
            }
        }
        let receipt = (is_from_clients && self.pipeline.pending_records() > before).then(|| {
            let responses = encode_responses(&responses).into();
            MetadataRecord::Receipt(Receipt { broker, batch: request.batch, responses })
        });
        (responses, Vec::from_iter(receipt))
    }

    /// A decision that panics has changed nothing, and fails only its command. If this actor died,
    /// the node would send the command again, and so stop one controller after the other.
    fn stage_command(&mut self, command: &Command, origin: &Origin) -> Option<Encoded> {
        let staged = catch_unwind(AssertUnwindSafe(|| {
            let Decision { records, response } = self.decide(command, origin);
            self.stage(records).then_some(response)
        }));
        staged.ok().flatten()
    }
}
