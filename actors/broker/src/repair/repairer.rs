//! The repairer: starts attempts to repair the damaged logs, and hands over those that it leads if
//! the repair is not done at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, monotonic_ms, sleep};
use ottla_wire::base::TopicPartition;

use super::RepairHandles;
use super::attempt::{Outcome, attempt};
use super::sources::Sources;
use crate::controller::{BrokerRequest, CONTROL_CORE};
use crate::storage::DamagedLog;

/// The interval of the schedule, while a log is damaged.
const TICK_MS: u64 = 50;
/// The longest pause between attempts while a replica may have the records, and once none has.
const MAX_BACKOFF_MS: u64 = 2_000;
const ABANDONED_BACKOFF_MS: u64 = 30_000;
/// How long a damaged log keeps its leader. Most repairs are over sooner, unnoticed by clients.
const HANDOVER_AFTER_MS: u64 = 1_000;
/// The number of attempts, a few seconds' worth, after which a wait is logged.
const QUIET_ATTEMPTS: u32 = 6;
/// The most logs that are repaired at once.
const MAX_RUNNING: usize = 4;

pub(super) fn start(handles: Arc<RepairHandles>, supervisor: &Supervisor) {
    let factory = move |_: &mut Context<RepairerActor>, exit_notice| RepairerActor {
        handles: Arc::clone(&handles),
        logs: BTreeMap::new(),
        is_marking: false,
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("repairer", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// The actor that schedules repairs.
///
/// Runs on the control core under the supervisor, and writes on worker threads. It acts on the
/// damage that the storage actors publish, so a restart misses nothing.
struct RepairerActor {
    handles: Arc<RepairHandles>,
    logs: BTreeMap<TopicPartition, Schedule>,
    /// Whether the marks in the metadata are being updated.
    is_marking: bool,
    _exit_notice: ExitNotice,
}

/// When the work on one log is due, in monotonic milliseconds; `None` while it runs.
struct Schedule {
    attempt_at: Option<u64>,
    handover_at: Option<u64>,
    /// When the last attempt began.
    attempted_ms: u64,
    /// The attempts in a row that have repaired nothing.
    failures: u32,
    /// What the repair was last logged to wait for.
    logged_wait: String,
}

impl Actor for RepairerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

impl RepairerActor {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let (now_ms, damaged) = (monotonic_ms(), self.handles.storage.damaged().list());
        self.logs.retain(|name, it| damaged.contains_key(name) || it.attempt_at.is_none());
        self.handles.status.waits.lock().retain(|name, _| damaged.contains_key(name));
        let mut due = Vec::new();
        for (partition, log) in damaged {
            let schedule = self.logs.entry(partition.clone()).or_insert(Schedule {
                attempt_at: Some(now_ms),
                handover_at: Some(now_ms),
                attempted_ms: 0,
                failures: 0,
                logged_wait: String::new(),
            });
            let is_new = log.found_ms > schedule.attempted_ms;
            schedule.failures = if is_new { 0 } else { schedule.failures };
            let attempt_at = schedule.attempt_at.filter(|at| is_new || *at <= now_ms);
            let is_overdue = log.awaits_repair() && log.found_ms + HANDOVER_AFTER_MS <= now_ms;
            if schedule.handover_at.take_if(|at| is_overdue && *at <= now_ms).is_some() {
                self.hand_over(partition.clone(), ctx);
            }
            due.extend(attempt_at.map(|at| (at, partition, log)));
        }
        due.sort_by_key(|(at, ..)| *at);
        let running = self.logs.values().filter(|it| it.attempt_at.is_none()).count();
        for (_, partition, log) in due.into_iter().take(MAX_RUNNING - running) {
            self.attempt(partition, log, ctx);
        }
        let is_idle = self.logs.is_empty() && !self.is_marking && !self.handles.has_marks();
        if !is_idle && !self.is_marking {
            self.update_marks(ctx);
        }
        let storage = Arc::clone(&self.handles.storage);
        let next = async move {
            if is_idle {
                storage.damaged().any().await;
            }
            sleep(Duration::from_millis(TICK_MS)).await;
        };
        ctx.spawn(next.into_actor(self).map(|(), actor, ctx| actor.tick(ctx)));
    }

    fn update_marks(&mut self, ctx: &mut Context<Self>) {
        self.is_marking = true;
        let handles = Arc::clone(&self.handles);
        let work = async move {
            handles.mark_damaged().await;
            handles.clear_marks().await;
        };
        ctx.spawn(work.into_actor(self).map(|(), actor, _| actor.is_marking = false));
    }

    fn attempt(&mut self, partition: TopicPartition, log: DamagedLog, ctx: &mut Context<Self>) {
        let Some(schedule) = self.logs.get_mut(&partition) else { return };
        (schedule.attempt_at, schedule.attempted_ms) = (None, monotonic_ms());
        let mut max_ms = if log.awaits_repair() { MAX_BACKOFF_MS } else { ABANDONED_BACKOFF_MS };
        let work = attempt(Arc::clone(&self.handles), partition.clone(), log);
        ctx.spawn(work.into_actor(self).map(move |outcome, actor, _| {
            let Some(schedule) = actor.logs.get_mut(&partition) else { return };
            schedule.failures = schedule.failures.saturating_add(1);
            let reason = match outcome {
                Outcome::Repaired => {
                    schedule.failures = 0;
                    String::new()
                }
                Outcome::Waiting(wait) => {
                    let reason = wait.to_string();
                    if schedule.failures > QUIET_ATTEMPTS
                        && schedule.logged_wait != reason
                        && actor.handles.storage.damaged().awaits_repair(&partition)
                    {
                        tracing::warn!(%partition, reason, "the repair of the log is waiting");
                        schedule.logged_wait.clone_from(&reason);
                    }
                    reason
                }
                Outcome::Failed(reason) => {
                    // Each attempt may rewrite a whole segment before it fails again.
                    max_ms = ABANDONED_BACKOFF_MS;
                    let attempts = schedule.failures;
                    if attempts.is_power_of_two() {
                        tracing::error!(%partition, reason, attempts, "cannot repair the log yet");
                    }
                    reason
                }
            };
            actor.handles.status.waits.lock().insert(partition, reason);
            let backoff_ms = TICK_MS.saturating_mul(2_u64.saturating_pow(schedule.failures) - 1);
            schedule.attempt_at = Some(monotonic_ms() + backoff_ms.min(max_ms));
        }));
    }

    /// Lets an intact ISR member lead, if this broker leads and there is one.
    fn hand_over(&mut self, partition: TopicPartition, ctx: &mut Context<Self>) {
        let handles = Arc::clone(&self.handles);
        let work = async move {
            if let Some(sources) = Sources::of(&handles, &partition)
                && let Some(handover) = sources.find_successor().await
            {
                tracing::warn!(%partition, to = %handover.to, "handing over a damaged partition");
                handles.controller.try_request(BrokerRequest::HandOver(handover)).await;
            }
            partition
        };
        ctx.spawn(work.into_actor(self).map(|partition, actor, _| {
            if let Some(schedule) = actor.logs.get_mut(&partition) {
                schedule.handover_at = Some(monotonic_ms() + HANDOVER_AFTER_MS);
            }
        }));
    }
}
