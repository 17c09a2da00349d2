//! The actor of one task. The herder starts it on a thread of its own, which the connector's code
//! may block, and replaces it when the task's settings or target state change.
//!
//! ```text
//!            StartAttempt                 stopped, finished or failed
//! Waiting ───────────────► Attempting ───────────────────────────────► Closing
//!  │  ▲        outage or panic  │                                         ▲
//!  │  └─────────────────────────┘                                         │
//!  └────────────────────────────── StopTask ──────────────────────────────┘
//! ```

use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message};
use ottla_client::task::{self, StopSignal, TaskHandle};
use ottla_runtime::{TreeEntry, tell};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{Instrument, Span};

use super::runner::{Attempts, Runner};
use crate::Result;
use crate::status::Monitor;

/// How long a stopped task is waited for. A connector that blocks its thread is left behind.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the connector from its committed offsets. Told by the task's thread once the predecessor
/// has ended, and by the actor's timer after a backoff.
#[derive(Message)]
#[rtype(result = "()")]
struct StartAttempt;

/// Ends the task. Told by its thread on the stop signal, which a running attempt also sees.
#[derive(Message)]
#[rtype(result = "()")]
struct StopTask;

/// Clears the list of the topics used (KIP-558), unless that is done. Told by the herder.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ResetTopics {
    /// The offset of the config record that asks for it.
    pub(super) offset: i64,
}

pub(super) struct ConnectorActor {
    /// Present while the actor waits. Otherwise the future that attempts or closes holds it.
    waiting: Option<Attempts>,
    is_stopping: bool,
    monitor: Monitor,
    entry: TreeEntry,
    span: Span,
    /// Dropping this ends the thread.
    _exit: oneshot::Sender<()>,
}

impl Actor for ConnectorActor {
    type Context = Context<Self>;
}

impl ConnectorActor {
    /// Starts the actor and its thread. The first attempt follows the end of `predecessor`.
    pub(super) fn spawn(
        runner: Runner,
        predecessor: Option<TaskHandle>,
    ) -> Result<(Addr<Self>, TaskHandle)> {
        let client = runner.shared.client.clone();
        let name = runner.id.to_string();
        let span = tracing::error_span!("connector", task = name);
        let supervisor = runner.shared.host.supervisor();
        let entry = TreeEntry::new(format!("connector {name}").into(), supervisor.as_ref());
        let (address, start) = entry.prepare::<Self>();
        let actor = address.clone();
        let run = move |stop: StopSignal| async move {
            span.in_scope(|| tracing::info!(target_state = ?runner.target, "the task starts"));
            let (exit, mut exited) = oneshot::channel();
            start(Self {
                monitor: runner.monitor.clone(),
                waiting: Some(Attempts::new(runner, stop.clone())),
                is_stopping: false,
                entry,
                span,
                _exit: exit,
            });
            if let Some(predecessor) = predecessor {
                _ = timeout(STOP_TIMEOUT, predecessor.finished()).await;
            }
            tell(&actor, StartAttempt);
            tokio::select! {
                _ = &mut exited => return,
                () = stop.requested() => tell(&actor, StopTask),
            }
            _ = exited.await;
        };
        Ok((address, task::spawn(&client, &name, run)?))
    }

    fn close(&self, attempts: Attempts, context: &mut Context<Self>) {
        let closing = wrap_future::<_, Self>(attempts.close().instrument(self.span.clone()));
        context.spawn(closing.map(|(), _, context| context.stop()));
    }
}

impl Handler<StartAttempt> for ConnectorActor {
    type Result = ();

    fn handle(&mut self, _: StartAttempt, context: &mut Context<Self>) {
        let Some(mut attempts) = self.waiting.take() else { return };
        let attempt = async move {
            let backoff = attempts.run_one().await;
            (attempts, backoff)
        };
        let attempt = wrap_future::<_, Self>(attempt.instrument(self.span.clone()));
        context.spawn(attempt.map(|(attempts, backoff), actor, context| match backoff {
            Some(backoff) if !actor.is_stopping => {
                actor.entry.restarted();
                actor.waiting = Some(attempts);
                context.notify_later(StartAttempt, backoff);
            }
            _ => actor.close(attempts, context),
        }));
    }
}

impl Handler<StopTask> for ConnectorActor {
    type Result = ();

    fn handle(&mut self, _: StopTask, context: &mut Context<Self>) {
        self.is_stopping = true;
        if let Some(attempts) = self.waiting.take() {
            self.close(attempts, context);
        }
    }
}

impl Handler<ResetTopics> for ConnectorActor {
    type Result = ();

    fn handle(&mut self, ResetTopics { offset }: ResetTopics, _: &mut Context<Self>) {
        let mut report = self.monitor.0.lock();
        if std::mem::replace(&mut report.topics_reset, offset) != offset {
            report.topics.clear();
        }
    }
}
