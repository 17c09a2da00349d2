//! The scrubber: reads every log from the disk, at a limited rate, so that damage is repaired while
//! the other replicas are still intact.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_log::compaction::Throttle;
use ottla_log::storage::{ScrubJob, ScrubStep};
use ottla_runtime::{
    Child, ExitNotice, LastResort, Supervisor, ask, blocking, monotonic_ms, now, random, sleep,
};
use ottla_wire::base::Offset;

use super::{LogAddress, RepairHandles};
use crate::controller::CONTROL_CORE;
use crate::storage::{ListLogs, RepairStep};

/// The longest time before the first pass, and before a new interval is noticed.
const MAX_IDLE_MS: u64 = 60_000;
/// The longest time before a new rate is noticed.
const MAX_THROTTLE_MS: u64 = 1_000;
/// What opening a small segment costs, in bytes.
const MIN_CHARGE: u64 = 64 << 10;
/// What checking a small batch costs, in bytes. This bounds the CPU time at a given rate.
const MIN_BATCH_CHARGE: u64 = 192;
/// How often a segment is tried whose check is interrupted.
const ATTEMPTS: u32 = 3;

pub(super) fn start(handles: Arc<RepairHandles>, supervisor: &Supervisor) {
    let factory = move |_: &mut Context<ScrubberActor>, exit_notice| ScrubberActor {
        handles: Arc::clone(&handles),
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("scrubber", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// The actor that runs the passes.
///
/// Runs on the control core under the supervisor, and reads on worker threads. After a restart it
/// begins an unfinished pass again.
struct ScrubberActor {
    handles: Arc<RepairHandles>,
    _exit_notice: ExitNotice,
}

impl Actor for ScrubberActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.schedule(MAX_IDLE_MS, ctx);
    }
}

impl ScrubberActor {
    /// Runs the next pass after the interval or `max_wait_ms`, whichever is shorter.
    fn schedule(&mut self, max_wait_ms: u64, ctx: &mut Context<Self>) {
        let handles = Arc::clone(&self.handles);
        let next = async move {
            let pass = async {
                until_due(&handles, max_wait_ms).await;
                Pass { handles: &handles, throttle: Throttle::default(), bytes: 0 }.run().await;
            };
            tokio::select! {
                biased;
                () = handles.status.scrub_requested.notified() => {
                    handles.status.counts.lock().is_scrubbing = true;
                }
                () = pass => {}
            }
        };
        ctx.spawn(next.into_actor(self).map(|(), actor, ctx| actor.schedule(u64::MAX, ctx)));
    }
}

async fn until_due(handles: &RepairHandles, max_wait_ms: u64) {
    let since_ms = monotonic_ms();
    while !handles.status.counts.lock().is_scrubbing {
        let wait_ms = match handles.settings.load().ottla_scrub_interval_ms {
            ..=0 => u64::MAX,
            interval_ms => interval_ms.unsigned_abs().min(max_wait_ms),
        };
        match wait_ms.saturating_sub(monotonic_ms() - since_ms) {
            0 => handles.status.counts.lock().is_scrubbing = true,
            left_ms => sleep(Duration::from_millis(left_ms.min(MAX_IDLE_MS))).await,
        }
    }
}

/// One pass over all logs.
struct Pass<'a> {
    handles: &'a RepairHandles,
    throttle: Throttle,
    bytes: u64,
}

impl Pass<'_> {
    async fn run(mut self) {
        let RepairHandles { storage, status, .. } = self.handles;
        let (started_ms, found) = (monotonic_ms(), storage.damaged().found_ranges());
        let mut logs = Vec::new();
        for storage in storage.dirs().iter().flat_map(|dir| dir.storages()) {
            let listed = ask(&storage, ListLogs).await.unwrap_or_default();
            logs.extend(
                listed.into_iter().filter(|log| log.bytes > 0).map(|log| LogAddress {
                    partition: log.partition,
                    storage: Arc::clone(&storage),
                }),
            );
        }
        // A broker that restarts before a pass is complete still gets to every log.
        let first = random().checked_rem(logs.len() as u64).unwrap_or(0);
        logs.rotate_left(first as usize);
        for log in &logs {
            self.scrub_log(log).await;
        }
        let mut counts = status.counts.lock();
        (counts.is_scrubbing, counts.passes) = (false, counts.passes + 1);
        if !logs.is_empty() {
            tracing::info!(
                logs = logs.len(),
                bytes = self.bytes,
                damaged_ranges = storage.damaged().found_ranges() - found,
                duration_ms = monotonic_ms() - started_ms,
                "scrub complete"
            );
        }
    }

    async fn scrub_log(&mut self, log: &LogAddress) {
        let (mut from, mut until, mut attempts) = (Offset::ZERO, Offset(i64::MAX), 0);
        while from < until
            && let Some(job) = log.ask(|reply| RepairStep::Scrub(from, reply)).await
        {
            // The log may grow faster than it is checked.
            until = until.min(job.log_end_offset());
            let end = job.end_offset();
            attempts += 1;
            match self.scrub_segment(job).await {
                ScrubStep::Interrupted if attempts < ATTEMPTS => continue,
                ScrubStep::Found(finding) => {
                    log.ask(|reply| RepairStep::Report(finding, reply)).await;
                }
                ScrubStep::Continue | ScrubStep::Clean | ScrubStep::Interrupted => {}
            }
            (from, attempts) = (end, 0);
        }
    }

    async fn scrub_segment(&mut self, mut job: ScrubJob) -> ScrubStep {
        loop {
            let (bytes, batches) = (job.checked_bytes(), job.checked_batches());
            let Ok((step, rest)) = blocking(move || (job.step(), job)).await else {
                return ScrubStep::Interrupted;
            };
            job = rest;
            self.charge(job.checked_bytes() - bytes, job.checked_batches() - batches).await;
            if !matches!(step, ScrubStep::Continue) {
                return step;
            }
        }
    }

    /// Counts `bytes`, and waits until the rate allows more.
    async fn charge(&mut self, bytes: u64, batches: u64) {
        self.bytes += bytes;
        self.handles.status.counts.lock().scrubbed_bytes += bytes;
        let rate = || self.handles.settings.load().ottla_scrub_bytes_per_second as f64;
        let cost = bytes.max(MIN_CHARGE).max(batches * MIN_BATCH_CHARGE);
        let mut wait_ms = self.throttle.on_io(now(), cost, rate());
        while wait_ms > 0 {
            sleep(Duration::from_millis(wait_ms.min(MAX_THROTTLE_MS))).await;
            wait_ms = self.throttle.on_io(now(), 0, rate());
        }
    }
}
