//! Executes the outputs of the controller's pipeline: proposes entries, and tells the waiters their
//! outcome.

use std::sync::Arc;

use actix::prelude::*;
use ottla_cluster::liveness::Fence;
use ottla_metadata::{MetadataImage, MetadataRecord, Pipeline, PipelineOutput};
use ottla_quorum::{Consensus, ConsensusError, ProposeError, Proposed, Replayed};
use ottla_runtime::ExitReason;
use ottla_wire::base::{BrokerId, Offset};

use super::backlog::Undecided;
use super::encoding::Encoded;
use super::events::Change;
use super::forwarding::DecidedBatch;
use super::messages::Reply;
use super::submission::Submission;
use super::{ControllerActor, ControllerError};

/// What waits for the outcome of a decision.
pub(super) enum Waiter {
    /// A command of this node, with its response.
    Own(Submission, Encoded),
    /// Commands of another node.
    Forwarded(DecidedBatch),
    /// The fencing of unresponsive brokers.
    Fencing(Vec<Fence>),
    /// A change that the controller makes without a request.
    Maintenance,
}

impl Waiter {
    /// The decision was not committed. A node that has forwarded commands sends them again.
    pub(super) fn fail(self) {
        if let Self::Own(submission, _) = self {
            submission.fail(ControllerError::Lost);
        }
    }
}

impl ControllerActor {
    /// The log is open and applied up to `image`, so the controller starts to serve.
    pub(super) fn on_log_applied(
        &mut self,
        consensus: Arc<dyn Consensus>,
        image: Arc<MetadataImage>,
        ctx: &mut Context<Self>,
    ) {
        // The former leader may have stopped before it could commit and report its last entry.
        if let Some(Replayed { before, after, delta }) = &consensus.take_last_replayed()
            && self.cluster.is_some()
            && consensus.leader() == Some(self.context.origin.broker)
        {
            Change { before, after, delta }.log_unclean_elections(&self.event_counts);
        }
        self.consensus = Some(consensus);
        self.pipeline = match self.cluster {
            Some(_) => Pipeline::shared(Arc::clone(&image)),
            None => Pipeline::new(Arc::clone(&image)),
        };
        tracing::debug!(
            offset = image.offset().0,
            topics = image.topic_count(),
            partitions = image.partition_count(),
            "metadata log applied"
        );
        if let Some(cluster) = &self.cluster {
            cluster.direct_commands_to(Some(ctx.address().recipient()));
        }
        self.publish_image(image, None, ctx);
        self.watch_brokers(ctx);
        self.start_maintenance(ctx);
    }

    pub(super) fn run(&mut self, out: Vec<PipelineOutput<Waiter>>, ctx: &mut Context<Self>) {
        for output in out {
            match output {
                PipelineOutput::Propose(records) => self.propose(records, ctx),
                PipelineOutput::Committed(waiter, offset) => self.on_committed(waiter, offset),
                PipelineOutput::Fail(waiter) => waiter.fail(),
            }
        }
    }

    fn on_committed(&mut self, waiter: Waiter, offset: Offset) {
        match waiter {
            Waiter::Own(submission, response) => {
                self.images.reply_after(offset, submission.reply, response);
            }
            Waiter::Forwarded(batch) => batch.on_committed(offset),
            Waiter::Fencing(fences) => {
                for Fence { broker: BrokerId(broker), reason } in fences {
                    tracing::warn!(broker, reason, "unresponsive broker fenced");
                }
            }
            Waiter::Maintenance => {}
        }
    }

    fn propose(&mut self, records: Vec<MetadataRecord>, ctx: &mut Context<Self>) {
        let Some(consensus) = &self.consensus else { return };
        let proposed = consensus.propose(self.pipeline.base(), records).into_actor(self);
        ctx.spawn(proposed.map(|outcome, controller, ctx| controller.on_proposed(outcome, ctx)));
    }

    fn on_proposed(&mut self, outcome: Result<Proposed, ProposeError>, ctx: &mut Context<Self>) {
        let mut out = Vec::new();
        match outcome {
            Ok(proposed) => self.pipeline.committed(proposed.offset, &mut out),
            Err(ProposeError::Stale) => self.decide_again(false, ctx),
            Err(ProposeError::OutcomeUnknown) => self.decide_again(true, ctx),
            Err(ProposeError::Failed(ConsensusError::Stopped)) => {
                return self.on_quorum_stopped(ctx);
            }
            Err(ProposeError::Failed(error)) => {
                tracing::error!(%error, "a metadata change was not committed");
                self.pipeline.failed(self.newest(), &mut out);
            }
        }
        self.run(out, ctx);
        self.decide_backlog(ctx);
    }

    /// Repeats the uncommitted decisions on the latest image, for the next entry. If they
    /// `may_have_effect`, the commands of clients fail instead.
    fn decide_again(&mut self, may_have_effect: bool, ctx: &mut Context<Self>) {
        let mut failed = Vec::new();
        self.pipeline.failed(self.newest(), &mut failed);
        self.pipeline.pause();
        let mut of_clients = Vec::new();
        for output in failed {
            let PipelineOutput::Fail(waiter) = output else { continue };
            match waiter {
                Waiter::Own(submission, _) if !submission.command.is_from_client() => {
                    submission.retry(false).into_iter().for_each(|it| self.admit(it, ctx));
                }
                Waiter::Own(submission, _) if may_have_effect => {
                    submission.fail(ControllerError::TimedOut);
                }
                Waiter::Own(submission, _) => of_clients.push(Undecided::Own(submission)),
                Waiter::Forwarded(_) => {}
                Waiter::Fencing(_) => self.check_liveness(ctx),
                Waiter::Maintenance => self.submit_due_changes(ctx),
            }
        }
        let undecided = of_clients.into_iter().chain(std::mem::take(&mut self.backlog));
        self.backlog.extend(undecided.filter_map(|undecided| match undecided {
            Undecided::Own(submission) => submission.retry(false).map(Undecided::Own),
            forwarded @ Undecided::Forwarded(_) => Some(forwarded),
        }));
    }

    /// The image to decide on after a failed proposal. The replica manager may not have it yet.
    pub(super) fn newest(&self) -> Arc<MetadataImage> {
        match &self.consensus {
            Some(consensus) => consensus.newest(),
            None => Arc::clone(self.pipeline.tip()),
        }
    }

    /// The quorum node has stopped by itself: fails all waiters, and has the supervisor rebuild the
    /// controller from the log.
    pub(super) fn on_quorum_stopped(&mut self, ctx: &mut Context<Self>) {
        let mut out = Vec::new();
        self.pipeline.failed(self.newest(), &mut out);
        self.run(out, ctx);
        self.give_up(ExitReason::UpstreamGone, ctx);
    }

    /// Closes the log, replies, and stops the actor.
    pub(super) fn shut_down(&mut self, reply: Reply, ctx: &mut Context<Self>) {
        let mut out = Vec::new();
        self.pipeline.failed(self.newest(), &mut out);
        self.run(out, ctx);
        self.exit_notice.set_reason(ExitReason::Requested);
        let consensus = self.consensus.take();
        let closed = async move {
            if let Some(consensus) = consensus {
                consensus.shutdown().await;
            }
        };
        #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
        ctx.wait(closed.into_actor(self).map(move |(), _, ctx| {
            // The caller may have stopped waiting.
            _ = reply.send(Ok(Encoded::default()));
            ctx.stop();
        }));
    }
}
