//! The scrubber: reads every log from the disk, at a limited rate, so that damage is repaired while
//! the other replicas are still intact.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_log::compaction::Throttle;
use ottla_log::storage::{LogDir, ScrubJob, ScrubPosition, ScrubStep};
use ottla_runtime::{
    Child, ExitNotice, LastResort, Supervisor, ask, blocking, monotonic_ms, now, random, sleep,
};
use ottla_wire::base::{Offset, TopicPartition};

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
/// The least time between two writes of the position.
const SAVE_INTERVAL_MS: u64 = 10_000;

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
/// begins a new pass at the position that the last one had reached.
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
                let (throttle, saved_ms) = (Throttle::default(), monotonic_ms());
                Pass { handles: &handles, throttle, bytes: 0, saved_ms }.run().await;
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

/// The offsets of a log that a pass checks in one go.
#[derive(Debug, PartialEq, Eq)]
struct Part {
    /// The index of the log.
    log: usize,
    offsets: Range<Offset>,
}

/// Plans a full circle through the sorted `logs` that begins at `position`. Without one it begins
/// at any log, so that a broker that never runs long enough to save one still gets to all.
fn plan(logs: &[&TopicPartition], position: Option<&ScrubPosition>) -> Vec<Part> {
    let whole = |log| Part { log, offsets: Offset::ZERO..Offset(i64::MAX) };
    let mut parts: Vec<_> = (0..logs.len()).map(whole).collect();
    let Some(position) = position else {
        parts.rotate_left(random().checked_rem(logs.len() as u64).unwrap_or(0) as usize);
        return parts;
    };
    parts.rotate_left(logs.partition_point(|log| **log < position.partition));
    if let Some(first) = parts.first_mut().filter(|it| *logs[it.log] == position.partition) {
        first.offsets.start = position.offset;
        let rest = Part { log: first.log, offsets: Offset::ZERO..position.offset };
        parts.push(rest);
    }
    parts
}

/// One pass over all logs.
struct Pass<'a> {
    handles: &'a RepairHandles,
    throttle: Throttle,
    bytes: u64,
    /// When the position was last saved.
    saved_ms: u64,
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
        logs.sort_by(|a, b| a.partition.cmp(&b.partition));
        let position = self.with_dir(|dir| dir.read_scrub_position()).await.flatten();
        let names: Vec<_> = logs.iter().map(|log| &log.partition).collect();
        for Part { log, offsets } in plan(&names, position.as_ref()) {
            self.scrub_log(&logs[log], offsets).await;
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

    /// Runs `work` on a worker thread, with the directory that keeps the position.
    async fn with_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LogDir) -> T + Send + 'static,
    ) -> Option<T> {
        let dir = self.handles.storage.dirs().iter().find(|dir| dir.is_online())?;
        let dir = Arc::clone(dir.log_dir());
        blocking(move || work(&dir)).await.ok()
    }

    async fn save_position(&mut self, partition: &TopicPartition, offset: Offset) {
        if monotonic_ms() - self.saved_ms < SAVE_INTERVAL_MS {
            return;
        }
        self.saved_ms = monotonic_ms();
        let position = ScrubPosition { partition: partition.clone(), offset };
        if let Some(Err(error)) = self.with_dir(move |it| it.write_scrub_position(&position)).await
        {
            tracing::debug!(%error, "cannot save the position of the scrubber");
        }
    }

    async fn scrub_log(&mut self, log: &LogAddress, offsets: Range<Offset>) {
        let (mut from, mut until, mut attempts) = (offsets.start, offsets.end, 0);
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
            self.save_position(&log.partition, from).await;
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

#[cfg(test)]
mod tests {
    use ottla_log::storage::{Disk, ScratchDisk};

    use super::*;
    use crate::partition::testing::open_dir;

    fn position(topic: &str, offset: i64) -> ScrubPosition {
        ScrubPosition { partition: TopicPartition::new(topic, 0), offset: Offset(offset) }
    }

    #[test]
    fn a_pass_covers_everything_once_from_the_position() {
        const END: i64 = i64::MAX;
        let logs = ["a", "c", "e"].map(|topic| TopicPartition::new(topic, 0));
        let from = |topic| -> Vec<_> {
            let parts = plan(&logs.each_ref(), Some(&position(topic, 7))).into_iter();
            parts.map(|it| (it.log, it.offsets.start.0..it.offsets.end.0)).collect()
        };
        assert_eq!(from("c"), [(1, 7..END), (2, 0..END), (0, 0..END), (1, 0..7)]);
        // The log of the position may have been deleted.
        assert_eq!(from("d"), [(2, 0..END), (0, 0..END), (1, 0..END)]);
        assert_eq!(from("f"), [(0, 0..END), (1, 0..END), (2, 0..END)]);
        assert_eq!(plan(&[], Some(&position("a", 7))), []);
    }

    #[test]
    fn the_position_survives_a_restart_unless_it_is_damaged() {
        let path = tempfile::tempdir().expect("a directory");
        let disk: Arc<dyn Disk> = Arc::new(ScratchDisk);
        let saved = position("a-1", 7);
        open_dir(&disk, path.path()).write_scrub_position(&saved).expect("written");
        let dir = open_dir(&disk, path.path());
        assert_eq!(dir.read_scrub_position(), Some(saved));
        std::fs::write(path.path().join("ottla.scrub-position"), "0 a-1-0 7").expect("written");
        assert_eq!(dir.read_scrub_position(), None);
    }
}
