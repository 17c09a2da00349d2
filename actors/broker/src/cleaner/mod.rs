//! The log cleaner: compacts the logs of this broker, whether it leads or follows them.
//!
//! The actor feeds the [`Scheduler`] and runs the surveys and passes that it asks for. A pass reads
//! and writes on worker threads, in short jobs; the storage actor that owns the log only plans it
//! and swaps its results in. So truncation, deletion and shutdown never wait for a pass: they make
//! its snapshot stale, and it ends at its next step.

mod report;
mod settings;
mod survey;
mod task;
mod view;

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_log::compaction::{Outcome, Scheduler, SchedulerOutput};
use ottla_metadata::MetadataImage;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, now, run_later};
use ottla_wire::base::TopicPartition;
pub(crate) use view::Claim;
pub use view::{CleanerHandle, CleanerView, Uncleanable};

use self::survey::LogLocation;
use crate::controller::CONTROL_CORE;
use crate::storage::Storage;

/// The longest time before a change of the settings is noticed.
const MAX_SLEEP_MS: u64 = 1_000;

/// What the cleaner uses.
pub(crate) struct CleanerHandles {
    pub(crate) settings: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) shared: CleanerHandle,
}

/// Starts the cleaner of a broker.
pub(crate) fn start(handles: CleanerHandles, supervisor: &Supervisor) {
    let handles = Arc::new(handles);
    let factory = move |_: &mut Context<CleanerActor>, exit_notice| CleanerActor {
        handles: Arc::clone(&handles),
        scheduler: Scheduler::default(),
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("cleaner", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// The actor that schedules compaction.
///
/// Runs on the control core under the supervisor and never blocks. Its passes end with it. After a
/// restart it finds the remaining work in the logs' checkpoints, and retries the failed logs.
struct CleanerActor {
    handles: Arc<CleanerHandles>,
    scheduler: Scheduler<LogLocation>,
    _exit_notice: ExitNotice,
}

impl Actor for CleanerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

impl CleanerActor {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let (rules, mut out) = (self.handles.scheduler_rules(), Vec::new());
        self.handles.shared.take_repaired().iter().for_each(|it| self.scheduler.on_repaired(it));
        self.scheduler.on_time(now(), rules, &mut out);
        self.execute(out, ctx);
        run_later(ctx, Duration::from_millis(rules.backoff_ms.min(MAX_SLEEP_MS)), Self::tick);
    }

    fn execute(&mut self, outputs: Vec<SchedulerOutput<LogLocation>>, ctx: &mut Context<Self>) {
        for output in outputs {
            let handles = Arc::clone(&self.handles);
            match output {
                SchedulerOutput::Survey => {
                    ctx.spawn(survey::survey(handles).into_actor(self).map(|logs, actor, ctx| {
                        let mut out = Vec::new();
                        actor.scheduler.on_surveyed(now(), logs, &mut out);
                        actor.handles.shared.set_failures(actor.scheduler.failures());
                        actor.execute(out, ctx);
                    }));
                }
                SchedulerOutput::Clean(log) => {
                    let partition = log.partition.clone();
                    let pass = task::clean(handles, log).into_actor(self);
                    ctx.spawn(pass.map(move |end, actor, ctx| actor.finish(&partition, end, ctx)));
                }
            }
        }
        self.handles.shared.set_summary(self.scheduler.summary());
    }

    fn finish(&mut self, partition: &TopicPartition, outcome: Outcome, ctx: &mut Context<Self>) {
        let earlier = self.scheduler.failures().get(partition).map_or(0, |it| it.attempts);
        // A disk can stay full for many attempts, so only the 1st, 2nd, 4th … failure is logged.
        if let Outcome::Failed { reason, .. } = &outcome
            && earlier.saturating_add(1).is_power_of_two()
        {
            tracing::error!(
                %partition, %reason, attempts = earlier + 1,
                "cannot compact the log: it keeps its records, and compaction is retried later"
            );
        }
        let mut out = Vec::new();
        self.scheduler.on_finished(now(), partition, outcome, &mut out);
        self.handles.shared.set_failure(partition, self.scheduler.failures().get(partition));
        self.execute(out, ctx);
    }
}
