//! The actor that runs one round after another, while its broker is the coordinator.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, WrapFuture};
use futures_util::future::join_all;
use ottla_bucket::round::{Ending, Pacing};
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, random, timeout};
use tokio::time::Instant;

use super::Shared;
use super::protocol::{Failure, PeerRequest, Step, Summary};
use super::round::{Outcome, Round};
use crate::controller::CONTROL_CORE;

/// How often a broker that runs no rounds checks whether it should.
const STANDBY: Duration = Duration::from_secs(1);
/// An election makes a few rounds fail, which is not worth a warning.
const QUIET_FAILURES: u32 = 4;

pub(super) fn start(shared: Arc<Shared>, supervisor: &Supervisor) {
    let factory = move |_: &mut Context<BackupCoordinator>, exit_notice| BackupCoordinator {
        shared: Arc::clone(&shared),
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("backup", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// Runs on the control core under the supervisor and never blocks. A restart abandons the round.
struct BackupCoordinator {
    shared: Arc<Shared>,
    _exit_notice: ExitNotice,
}

impl Actor for BackupCoordinator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let rounds = Rounds {
            shared: Arc::clone(&self.shared),
            pacing: Pacing::default(),
            is_reported_working: false,
        };
        ctx.spawn(rounds.run().into_actor(self));
        ctx.spawn(Arc::clone(&self.shared).watch_ownership().into_actor(self));
        ctx.spawn(Arc::clone(&self.shared).answer_challenges().into_actor(self));
    }
}

struct Rounds {
    shared: Arc<Shared>,
    pacing: Pacing,
    /// Whether the last line in the log says that all is uploaded.
    is_reported_working: bool,
}

impl Rounds {
    async fn run(mut self) {
        loop {
            let delay = if self.has_work() {
                self.run_round().await
            } else {
                self.shared.host.stalls().on_resigned();
                STANDBY
            };
            let wanted = async {
                self.shared.point_wanted.notified().await;
                while !self.shared.status.borrow().is_point_wanted() {
                    self.shared.point_wanted.notified().await;
                }
            };
            tokio::select! {
                biased;
                () = self.shared.claim_wanted.notified() => {}
                _ = timeout(delay, wanted) => {}
            }
        }
    }

    fn has_work(&self) -> bool {
        let host = &self.shared.host;
        let image = host.image.load();
        let timeline = image.timeline();
        // A restored cluster takes the bucket over only with backup on.
        let uses_bucket = host.is_backup_enabled()
            || !timeline.id.is_nil()
            || image.has_tiered_logs() && timeline.restored_point == 0;
        uses_bucket
            && !timeline.is_drill()
            && !host.is_trial()
            && host.coordinator() == Some(host.broker_id)
    }

    /// Runs a round, and returns the time until the next.
    async fn run_round(&mut self) -> Duration {
        let shared = Arc::clone(&self.shared);
        shared.inherit_ownership().await;
        let started_at = Instant::now();
        let id = random();
        shared.status.send_modify(|status| status.started_rounds += 1);
        let is_point_wanted = shared.status.borrow().is_point_wanted();
        let outcome = Round::new(&shared, id, &mut self.pacing).run(is_point_wanted).await;
        let has_reached_bucket = outcome.is_ok();
        let Outcome { ending, failure, cut_at, point } = outcome.unwrap_or_else(Outcome::failed);
        let summary = Summary {
            sequence: shared.host.bucket.catalog().map(|it| it.sequence),
            cut_age_ms: cut_at.map(|it| it.elapsed().as_millis() as u64),
            failure,
        };
        shared.status.send_modify(|status| {
            status.ended_rounds = status.started_rounds;
            status.committed = point.map(|it| (status.ended_rounds, it)).or(status.committed);
            status.note(&summary);
        });
        self.pacing.on_ended(ending);
        self.log(ending, summary.failure.as_ref());
        // A broker that misses this catches up in the next round.
        let finish = PeerRequest::Round { id, step: Step::Finish(summary) };
        let brokers = shared.host.live_brokers();
        join_all(brokers.iter().map(|broker| shared.ask(*broker, finish.clone()))).await;
        if has_reached_bucket {
            shared.maintain(started_at).await;
        }
        self.pacing.delay(ending, shared.host.interval(), started_at.elapsed())
    }

    fn log(&mut self, ending: Ending, failure: Option<&Failure>) {
        let url = self.shared.host.bucket.url();
        let Some(Failure { reason, needs_operator }) = failure else {
            if !std::mem::replace(&mut self.is_reported_working, true) {
                tracing::info!(url, "the bucket is up to date");
            }
            return;
        };
        let attempts = self.pacing.incomplete_rounds();
        // A store can be down for days, so only the 1st, 2nd, 4th … attempt is logged.
        let is_due = attempts.is_power_of_two();
        if is_due && ending == Ending::Backlog {
            tracing::info!(url, %reason, "the bucket is catching up");
        } else if is_due && (*needs_operator || attempts >= QUIET_FAILURES) {
            tracing::warn!(url, %reason, attempts, "the bucket is falling behind; retrying");
        } else {
            tracing::debug!(%reason, attempts, "a round of uploads was incomplete");
            return;
        }
        self.is_reported_working = false;
    }
}
