//! Executes the outputs of the controller's pipeline: proposes entries, applies images on this
//! broker, and responds to waiters.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_metadata::{
    ImageDelta, MetadataImage, MetadataRecord, Pipeline, PipelineOutput, assign_directories,
};
use ottla_quorum::{Consensus, ConsensusError, ProposeError, Proposed};
use ottla_runtime::{ExitReason, ReplyPort, monotonic_ms};

use super::commands::refuse;
use super::messages::{ApplyImage, Command, ImageApplied, Reply};
use super::{ControllerActor, ControllerError, OwnRecords};

/// The pause before an image is sent to a replica manager that is restarting.
const APPLY_RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// How long a client's command is retried while no proposal succeeds.
const CLIENT_TIMEOUT_MS: u64 = 15_000;

/// The stale proposals in a row after which the broker's requests fail, so that periodic ones do
/// not block their senders without a quorum. A turn at the quorum leader allows as many attempts.
const BROKER_ATTEMPTS: u64 = 3;

/// The outcome of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It is committed, and applied on this broker.
    Done,
    /// It was not committed.
    Failed(ControllerError),
    /// It was based on an outdated image, and must be made again.
    Stale,
}

/// The input of a decision that must be made again.
pub(super) enum Retry {
    /// A command.
    Command(Command),
    /// The log directories that this broker has chosen for new replicas.
    Directories(ImageApplied),
    /// A periodic check, which submits its records again if they are still due.
    Check(fn(&mut ControllerActor, &mut Context<ControllerActor>)),
}

/// Receives the outcome of a decision. If that is stale, it may return the input for a retry.
pub(super) struct Waiter(Box<dyn FnOnce(Outcome) -> Option<Retry> + Send>);

impl Waiter {
    pub(super) fn new(f: impl FnOnce(Outcome) -> Option<Retry> + Send + 'static) -> Self {
        Self(Box::new(f))
    }

    fn release(self) {
        drop((self.0)(Outcome::Done));
    }

    pub(super) fn fail(self, error: ControllerError) {
        drop((self.0)(Outcome::Failed(error)));
    }

    fn stale(self) -> Option<Retry> {
        (self.0)(Outcome::Stale)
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
        self.consensus = Some(consensus);
        self.pipeline = match self.cluster {
            Some(_) => Pipeline::shared(Arc::clone(&image)),
            None => Pipeline::starting(Arc::clone(&image)),
        };
        tracing::debug!(
            offset = image.offset().0,
            topics = image.topic_count(),
            partitions = image.partition_count(),
            "metadata log applied"
        );
        self.apply_image(image, None, ctx);
        self.watch_brokers(ctx);
        self.start_maintenance(ctx);
    }

    pub(super) fn run(&mut self, out: Vec<PipelineOutput<Waiter>>, ctx: &mut Context<Self>) {
        for output in out {
            match output {
                PipelineOutput::Propose(records) => self.propose(records, ctx),
                PipelineOutput::Release(waiter) => waiter.release(),
                PipelineOutput::Fail(waiter) => waiter.fail(ControllerError::Lost),
            }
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
            Ok(proposed) => {
                self.stale_since_ms = None;
                self.stale_proposals = 0;
                self.pipeline.committed(proposed.offset, &mut out);
            }
            Err(ProposeError::Stale) => {
                let now_ms = monotonic_ms();
                let stale_ms = now_ms - *self.stale_since_ms.get_or_insert(now_ms);
                self.stale_proposals += 1;
                let is_last_attempt = self.stale_proposals.is_multiple_of(BROKER_ATTEMPTS);
                let refusal = |command: &Command| {
                    let gives_up = match command {
                        Command::Broker(..) => is_last_attempt,
                        _ => command.is_from_client() && stale_ms >= CLIENT_TIMEOUT_MS,
                    };
                    gives_up.then_some(ControllerError::Unavailable)
                };
                return self.decide_again(refusal, ctx);
            }
            Err(ProposeError::OutcomeUnknown) => {
                // A client's command is not safe to repeat. A broker's request is, but its sender
                // has waited long enough and decides that itself.
                let refusal = |command: &Command| match command {
                    Command::Broker(..) => Some(ControllerError::Unavailable),
                    _ => command.is_from_client().then_some(ControllerError::TimedOut),
                };
                return self.decide_again(refusal, ctx);
            }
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

    /// Repeats all uncommitted decisions on the latest image, except the commands with a `refusal`.
    ///
    /// The quorum leader reserves one entry for this node. While other nodes keep proposing, every
    /// later proposal is stale again, so a decision that waited for its next check would starve.
    fn decide_again(
        &mut self,
        refusal: impl Fn(&Command) -> Option<ControllerError>,
        ctx: &mut Context<Self>,
    ) {
        let mut failed = Vec::new();
        self.pipeline.failed(self.newest(), &mut failed);
        self.pipeline.pause();
        let retries = failed.into_iter().filter_map(|output| match output {
            PipelineOutput::Fail(waiter) => waiter.stale(),
            PipelineOutput::Propose(_) | PipelineOutput::Release(_) => None,
        });
        let undecided = std::mem::take(&mut self.backlog).into_iter().map(Retry::Command);
        for retry in retries.chain(undecided) {
            match retry {
                Retry::Command(command) => match refusal(&command) {
                    Some(error) => refuse(command, error),
                    None if command.is_from_client() => self.backlog.push_back(command),
                    None => self.decide(command, ctx),
                },
                Retry::Directories(carried) => self.record_directories(carried, ctx),
                Retry::Check(check) => check(self, ctx),
            }
        }
        self.decide_backlog(ctx);
    }

    /// Publishes an image and sends it to the replica manager.
    pub(super) fn apply_image(
        &mut self,
        image: Arc<MetadataImage>,
        delta: Option<ImageDelta>,
        ctx: &mut Context<Self>,
    ) {
        self.last_image = Arc::clone(&image);
        (self.context.publish)(Arc::clone(&image));
        let (done, applied) = ReplyPort::oneshot();
        let offset = image.offset();
        (self.context.replicas)(ApplyImage { image, delta, done });
        let applied = applied.into_actor(self).map(move |carried, controller, ctx| {
            let Some(carried) = carried else { return controller.retry_apply(ctx) };
            let mut out = Vec::new();
            controller.pipeline.applied(offset, &mut out);
            controller.run(out, ctx);
            controller.record_directories(carried, ctx);
        });
        ctx.spawn(applied);
    }

    /// The replica manager died while it applied an image, so its successor gets the latest one
    /// without a delta. Waiters are released only when that is applied.
    fn retry_apply(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_retrying_apply, true) {
            ctx.run_later(APPLY_RETRY_BACKOFF, |controller, ctx| {
                controller.is_retrying_apply = false;
                controller.apply_image(Arc::clone(&controller.last_image), None, ctx);
            });
        }
    }

    /// Records the log directories of this broker's new replicas, in the background.
    fn record_directories(&mut self, carried: ImageApplied, ctx: &mut Context<Self>) {
        let records: OwnRecords =
            assign_directories(self.pipeline.tip(), self.context.broker, &carried.directories);
        // The replica manager may have seen an assignment that the tip lacks, and reports it once.
        let may_differ = !carried.directories.is_empty() && self.pipeline.is_behind_log();
        if !records.is_empty() || may_differ {
            let retry =
                |outcome| (outcome == Outcome::Stale).then_some(Retry::Directories(carried));
            self.submit(records, Waiter::new(retry), ctx);
        }
    }

    /// The image to decide on after a failed proposal. The replica manager may not have it yet.
    fn newest(&self) -> Arc<MetadataImage> {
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
    pub(super) fn shut_down(&mut self, reply: Reply<()>, ctx: &mut Context<Self>) {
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
            _ = reply.send(Ok(()));
            ctx.stop();
        }));
    }
}
