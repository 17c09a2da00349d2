//! Finds out who still waits for what a clock would delete.
//!
//! Retention runs where a log is, and offsets expire where their group's coordinator is. What each
//! needs to know lies with the other, often on another broker. So both leave a question instead of
//! deleting, and the actor here fetches the answer. It does nothing while nothing has expired.
//!
//! | File | Answers |
//! |---|---|
//! | `queues.rs` | Which records are unfinished jobs, or dead letters that nobody has redriven |
//! | `originals.rs` | Which records such letters name without having a copy of them |
//! | `log_starts.rs` | Whether the log still has the records behind an old offset |
//! | `coordinators.rs` | What `queues.rs` asks of group coordinators, here or on another broker |

mod coordinators;
mod log_starts;
mod originals;
mod queues;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::join;
use futures_util::{StreamExt, stream};
use ottla_config::delays_delivery;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, monotonic_ms, run_later, tell};
pub(crate) use queues::{QueueFinder, Readers};

use crate::controller::CONTROL_CORE;
use crate::partition::AskingLog;
use crate::storage::{QueuesAnswered, Storage};

/// The interval at which the actor looks for questions.
const INTERVAL: Duration = Duration::from_secs(1);
/// The logs that are answered at a time.
const CONCURRENCY: usize = 32;
/// How long questions may go unanswered before that is logged. A failover takes far less.
const WARNING_AFTER_MS: u64 = 10 * 60_000;

/// Starts the actor of a broker.
pub(crate) fn start(finder: QueueFinder, storage: Arc<Storage>, supervisor: &Supervisor) {
    let finder = Arc::new(finder);
    let factory = move |_: &mut Context<ExpiryActor>, exit_notice| ExpiryActor {
        finder: Arc::clone(&finder),
        storage: Arc::clone(&storage),
        failing_since_ms: None,
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("expiry", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// Runs on the control core and never blocks. A question that a restart loses is asked again by the
/// next check, and nothing is deleted meanwhile.
struct ExpiryActor {
    finder: Arc<QueueFinder>,
    storage: Arc<Storage>,
    failing_since_ms: Option<u64>,
    _exit_notice: ExitNotice,
}

impl Actor for ExpiryActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.start_round(ctx);
    }
}

impl ExpiryActor {
    fn start_round(&mut self, ctx: &mut Context<Self>) {
        let mut is_asked = false;
        for dir in self.storage.dirs() {
            is_asked |= dir.asks_about_queues.swap(false, Ordering::AcqRel);
        }
        let (finder, storage) = (Arc::clone(&self.finder), Arc::clone(&self.storage));
        let logs = if is_asked { finder.host().partitions.asking_logs() } else { Vec::new() };
        let has_logs = !logs.is_empty();
        let round = async move {
            let answered = answer_logs(&finder, &storage, logs);
            join(answered, log_starts::refresh(&finder.coordinators)).await.0
        };
        ctx.spawn(round.into_actor(self).map(move |answered, actor, ctx| {
            if has_logs {
                actor.note(answered);
            }
            run_later(ctx, INTERVAL, Self::start_round);
        }));
    }

    fn note(&mut self, answered: Result<(), String>) {
        let Err(cause) = answered else { return self.failing_since_ms = None };
        tracing::debug!(%cause, "retention waits for a coordinator");
        let since_ms = *self.failing_since_ms.get_or_insert_with(monotonic_ms);
        if monotonic_ms() - since_ms >= WARNING_AFTER_MS {
            tracing::warn!(%cause, "expired records stay, because a queue may wait for them");
            self.failing_since_ms = None;
        }
    }
}

/// Answers as many of `logs` as possible, and returns the cause of a failure.
pub(crate) async fn answer_logs(
    finder: &QueueFinder,
    storage: &Storage,
    logs: Vec<AskingLog>,
) -> Result<(), String> {
    if logs.is_empty() {
        return Ok(());
    }
    let image = finder.host().image.load_full();
    let (with_delays, others): (Vec<_>, Vec<_>) = logs
        .into_iter()
        .partition(|log| delays_delivery(&image.topic_config(&log.partition.topic)));
    let others = answer_alike(finder, others, false).await;
    let answered = others.and(answer_alike(finder, with_delays, true).await);
    for actor in storage.dirs().iter().flat_map(|dir| dir.storages()) {
        tell(&actor, QueuesAnswered);
    }
    answered
}

async fn answer_alike(
    finder: &QueueFinder,
    logs: Vec<AskingLog>,
    has_delays: bool,
) -> Result<(), String> {
    if logs.is_empty() {
        return Ok(());
    }
    let readers = &finder.readers(has_delays).await?;
    let answers = stream::iter(logs).map(async |log| {
        let unfinished = finder.unfinished(readers, log.topic_id, &log.partition).await?;
        log.hold.answer(log.high_watermark, unfinished);
        Ok(())
    });
    answers.buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await.into_iter().collect()
}
