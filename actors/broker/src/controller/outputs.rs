//! What the pipeline wants done, done.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_metadata::{
    ImageDelta, MetadataImage, MetadataRecord, Pipeline, PipelineOutput, assign_directories,
};
use ottla_quorum::{Consensus, ConsensusError, NotWritten, Proposed};
use ottla_runtime::{ExitReason, ReplyPort, monotonic_ms};

use super::commands::refuse;
use super::messages::{ApplyImage, Carried, Command, Reply};
use super::{ControllerActor, ControllerError, OwnRecords};

/// How soon the next replica manager is looked for.
const GIVE_AGAIN: Duration = Duration::from_millis(20);

/// How long clients wait for a cluster without a leader.
const PATIENCE_MS: u64 = 15_000;

/// What came of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It is carried out.
    Done,
    /// It came to nothing.
    Failed(ControllerError),
    /// It was made on too little, and is made again.
    Again,
}

/// What is to be decided again.
pub(super) enum Undecided {
    /// What somebody asked for.
    Command(Command),
    /// Where this broker has put replicas.
    Directories(Carried),
}

/// Someone who waits for a change to be carried out. What is to be decided again is given back.
pub(super) struct Waiter(Box<dyn FnOnce(Outcome) -> Option<Undecided> + Send>);

impl Waiter {
    pub(super) fn new(f: impl FnOnce(Outcome) -> Option<Undecided> + Send + 'static) -> Self {
        Self(Box::new(f))
    }

    fn release(self) {
        drop((self.0)(Outcome::Done));
    }

    pub(super) fn fail(self, error: ControllerError) {
        drop((self.0)(Outcome::Failed(error)));
    }

    fn again(self) -> Option<Undecided> {
        (self.0)(Outcome::Again)
    }
}

impl ControllerActor {
    /// The log is open and applied up to `image`: carries it out and begins to answer.
    pub(super) fn begin(
        &mut self,
        consensus: Arc<dyn Consensus>,
        image: Arc<MetadataImage>,
        ctx: &mut Context<Self>,
    ) {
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
        self.carry_out(image, None, ctx);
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

    fn on_proposed(&mut self, outcome: Result<Proposed, NotWritten>, ctx: &mut Context<Self>) {
        let mut out = Vec::new();
        match outcome {
            Ok(proposed) => {
                self.late_since_ms = None;
                self.pipeline.committed(proposed.offset, &mut out);
            }
            Err(NotWritten::Late) => return self.decide_again(ctx),
            Err(NotWritten::Failed(ConsensusError::Stopped)) => return self.lose_consensus(ctx),
            Err(NotWritten::Failed(error)) => {
                tracing::error!(%error, "a metadata change was not committed");
                self.pipeline.failed(self.newest(), &mut out);
            }
        }
        self.run(out, ctx);
    }

    /// Others have written meanwhile, or there is no leader: what was not written is decided on
    /// what is known now. Clients are not kept for ever.
    fn decide_again(&mut self, ctx: &mut Context<Self>) {
        let now_ms = monotonic_ms();
        let is_hopeless = now_ms - *self.late_since_ms.get_or_insert(now_ms) >= PATIENCE_MS;
        let mut out = Vec::new();
        self.pipeline.failed(self.newest(), &mut out);
        for output in out {
            let PipelineOutput::Fail(waiter) = output else { continue };
            match waiter.again() {
                Some(Undecided::Command(command)) if is_hopeless && command.is_from_client() => {
                    refuse(command, ControllerError::Unavailable);
                }
                Some(Undecided::Command(command)) => self.decide(command, ctx),
                Some(Undecided::Directories(carried)) => self.note_directories(carried, ctx),
                None => {}
            }
        }
    }

    /// Publishes an image and has this broker carry it out.
    pub(super) fn carry_out(
        &mut self,
        image: Arc<MetadataImage>,
        delta: Option<ImageDelta>,
        ctx: &mut Context<Self>,
    ) {
        self.given = Arc::clone(&image);
        (self.context.publish)(Arc::clone(&image));
        let (done, answer) = ReplyPort::oneshot();
        let offset = image.offset();
        (self.context.replicas)(ApplyImage { image, delta, done });
        let answer = answer.into_actor(self).map(move |carried, controller, ctx| {
            let Some(carried) = carried else { return controller.give_again(ctx) };
            let mut out = Vec::new();
            controller.pipeline.applied(offset, &mut out);
            controller.run(out, ctx);
            controller.note_directories(carried, ctx);
        });
        ctx.spawn(answer);
    }

    /// The manager died with an image in its hands: the next one gets the newest whole. Until it
    /// has carried that out, nobody is told that it is so.
    fn give_again(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.giving_again, true) {
            ctx.run_later(GIVE_AGAIN, |controller, ctx| {
                controller.giving_again = false;
                controller.carry_out(Arc::clone(&controller.given), None, ctx);
            });
        }
    }

    /// Writes down where this broker put new replicas; nobody waits for it.
    fn note_directories(&mut self, carried: Carried, ctx: &mut Context<Self>) {
        let records: OwnRecords =
            assign_directories(self.pipeline.tip(), self.context.broker, &carried.directories);
        if !records.is_empty() {
            let again =
                |outcome| (outcome == Outcome::Again).then_some(Undecided::Directories(carried));
            self.submit(records, Waiter::new(again), ctx);
        }
    }

    /// What the next decision is to be made on, after one that came to nothing. What was committed
    /// may not have been carried out here yet.
    fn newest(&self) -> Arc<MetadataImage> {
        match &self.consensus {
            Some(consensus) => consensus.newest(),
            None => Arc::clone(self.pipeline.tip()),
        }
    }

    /// The consensus has ended by itself: everyone who waits is told, and the guardian has all of
    /// it built anew from the log.
    pub(super) fn lose_consensus(&mut self, ctx: &mut Context<Self>) {
        let mut out = Vec::new();
        self.pipeline.failed(self.newest(), &mut out);
        self.run(out, ctx);
        self.give_up(ExitReason::UpstreamGone, ctx);
    }

    /// Closes the log, answers, and ends.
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
        ctx.wait(closed.into_actor(self).map(move |(), _, ctx| {
            // the asker may have gone away
            _ = reply.send(Ok(()));
            ctx.stop();
        }));
    }
}
