//! The faults that hit one machine, independently of the others.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_runtime::random;
use tokio::time::Instant;

use super::{MAX_START_ATTEMPTS, Machine, Shutdown};
use crate::check::losses::Loss;
use crate::disk::{MAX_HANG, ROOT, SimDisk};
use crate::fault::Fault;
use crate::topics::{COMPACTED, TOPIC};
use crate::workload::Workload;

/// The base duration of a temporary fault, such as a slow or full disk.
const FAULT_DURATION: Duration = Duration::from_secs(3);
/// The slowdown factor of a slow disk.
const SLOWDOWN: u32 = 100;
/// The slowdown factor of a disk that hangs, with which a call takes up to [`MAX_HANG`].
pub(super) const HANG_SLOWDOWN: u32 = 4_000;
/// How long an actor that is to panic may wait for a message.
const PANIC_DELAY: Duration = Duration::from_millis(200);
/// The maximum clock skew. It stays below an hour, because a broker whose clock is an hour behind
/// rejects records as too far in the future, as Kafka does.
const SKEW_MS: i64 = 30 * 60 * 1_000;

/// Picks a random item, if there is any.
fn pick<T>(from: impl Iterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = from.collect();
    let at = random().checked_rem(all.len() as u64)?;
    Some(all.swap_remove(usize::try_from(at).ok()?))
}

impl Machine {
    /// Injects a machine fault, and makes sure that the broker is running afterwards.
    ///
    /// # Errors
    /// The broker does not start again.
    pub(crate) async fn inject(&mut self, fault: Fault) -> Result<(), String> {
        self.env.trace.note("fault", fault as u64, &[self.host_id]);
        self.env.log(format!("{fault} ({})", self.host_id));
        self.env.disturb();
        match fault {
            Fault::Kill => {
                self.shut_down(Shutdown::Kill).await;
                self.restart_after_delay().await
            }
            Fault::Power => {
                self.shut_down(Shutdown::Power).await;
                self.restart_after_delay().await
            }
            Fault::NewDisks => {
                self.net.power_off();
                self.replace_disk(Loss::Files, |it| SimDisk::new(it.env.trace.clone()));
                self.kill().await;
                self.restart_after_delay().await
            }
            Fault::Restart => {
                self.stop().await;
                self.start().await
            }
            Fault::Reset => {
                self.net.reset();
                Ok(())
            }
            Fault::Silence => {
                self.net.silence_one();
                Ok(())
            }
            Fault::SlowDisk => {
                let duration = FAULT_DURATION * u32::try_from(random() % 10 + 1).unwrap_or(1);
                self.slow_down(SLOWDOWN, duration);
                Ok(())
            }
            Fault::Hang => {
                self.slow_down(HANG_SLOWDOWN, FAULT_DURATION);
                self.allow_for_hang(FAULT_DURATION);
                Ok(())
            }
            Fault::Panic => {
                self.panic_actors().await;
                Ok(())
            }
            Fault::DamageIndexes => {
                self.stop_or_crash().await;
                self.damage_derived_files().map_err(|error| error.to_string())?;
                self.start().await
            }
            Fault::FullDisk => {
                self.disk.set_full(true);
                tokio::time::sleep(FAULT_DURATION).await;
                self.disk.set_full(false);
                Ok(())
            }
            Fault::BrokenDisk => {
                self.set_broken_dir(pick(self.dirs.iter().copied()));
                tokio::time::sleep(FAULT_DURATION).await;
                self.stop_or_crash().await;
                self.set_broken_dir(None);
                self.start().await
            }
            Fault::Rot => self.corrupt_segment().await.map_err(|error| error.to_string())?,
            Fault::Gap => self.lose_segment().await.map_err(|error| error.to_string())?,
            Fault::Dirs => {
                self.stop().await;
                if self.dirs.len() == 2 && random().is_multiple_of(2) {
                    self.dirs.push("c");
                }
                let first = usize::try_from(random()).unwrap_or(0) % self.dirs.len();
                self.dirs.swap(0, first);
                self.start().await?;
                self.relocate();
                Ok(())
            }
            Fault::Pause => {
                let duration = FAULT_DURATION * u32::try_from(random() % 4 + 1).unwrap_or(1) / 2;
                self.pause(duration);
                tokio::time::sleep(duration).await;
                Ok(())
            }
            Fault::Clock => {
                let skew_ms = random().cast_signed() % SKEW_MS;
                self.env.log(format!("the clock of node {} is off by {skew_ms} ms", self.host_id));
                self.env.world.skew(&self.clock, skew_ms);
                Ok(())
            }
            Fault::Cut => {
                let others = (1..=self.env.topology.size()).filter(|other| *other != self.host_id);
                let Some(other) = pick(others) else { return Ok(()) };
                let duration = FAULT_DURATION * u32::try_from(random() % 4 + 1).unwrap_or(1);
                self.net.cut(other, duration);
                Ok(())
            }
            other => Err(format!("{other} is not a machine fault")),
        }
    }

    /// Makes the disk of the log directory `name` fail, or repairs it with `None`.
    pub(crate) fn set_broken_dir(&self, name: Option<&str>) {
        self.disk.set_broken(name);
        self.net.set_broken_disk(name.is_some());
    }

    /// Slows the disk down. It recovers in the background, so that other faults can overlap.
    fn slow_down(&self, times: u32, duration: Duration) {
        self.env.world.slow_work(&self.clock, times);
        let (world, clock) = (Rc::clone(&self.env.world), self.clock.clone());
        actix_rt::spawn(async move {
            tokio::time::sleep(duration).await;
            world.slow_work(&clock, 1);
        });
    }

    /// Tells the checks that disk calls may hang, up to those that start within `duration`.
    pub(super) fn allow_for_hang(&self, duration: Duration) {
        // the watchdog closes the connections of a broker that hangs
        self.net.mark_down();
        let until = &self.env.hangs_until;
        until.set(until.get().max(Some(Instant::now() + duration + MAX_HANG)));
    }

    /// Makes one running actor each of a few kinds panic, at its next message or a moment later.
    async fn panic_actors(&self) {
        let Some(broker) = &self.broker else { return };
        // a paused actor would panic only after the connections are watched again
        if let Some(end) = self.resumes_at.get().filter(|end| *end > Instant::now()) {
            tokio::time::sleep_until(end).await;
        }
        let mut actors = broker.node().supervisor.activities();
        let has_hung = self.net.is_marked_down();
        // the requests of a connection that panics get no response
        self.net.mark_down();
        for _ in 0..=random() % 3 {
            actors.retain(|actor| actor.is_running());
            let kinds: BTreeSet<_> = actors.iter().map(|it| it.kind().to_owned()).collect();
            let Some(kind) = pick(kinds.into_iter()) else { break };
            let victim = pick(actors.extract_if(.., |actor| actor.kind() == kind));
            let Some(victim) = victim else { break };
            let moment = if random().is_multiple_of(2) { Moment::Before } else { Moment::After };
            self.env.log(format!("{} panics on node {}", victim.name, self.host_id));
            fault::inject(&victim.name, FaultKind::Panic(moment));
            tokio::time::sleep(PANIC_DELAY).await;
            victim.probe();
        }
        tokio::time::sleep(PANIC_DELAY).await;
        if !has_hung {
            self.net.mark_up();
        }
    }

    /// Starts moving some replicas to other log directories, so that later faults hit them
    /// mid-move.
    fn relocate(&self) {
        let Some(broker) = &self.broker else { return };
        let mut partitions = broker.node().partitions.list();
        partitions.sort_unstable();
        for partition in partitions {
            let to = pick(self.dirs.iter()).filter(|_| random().is_multiple_of(2));
            // ignore the result: the request fails for an offline replica, which cannot be moved
            to.map(|name| {
                broker.alter_replica_log_dir(&partition, &format!("{ROOT}/{name}")).is_ok()
            });
        }
    }

    /// Flips a bit in a closed segment, and restores it after stopping the broker. Nothing that the
    /// broker did in between may lose a record.
    async fn corrupt_segment(&mut self) -> io::Result<Result<(), String>> {
        let may_be_compacted = self.env.config.runs(Workload::Compaction);
        let topic = if may_be_compacted && random().is_multiple_of(2) { COMPACTED } else { TOPIC };
        let logs = self.disk.segments(topic);
        let closed = logs.iter().flat_map(|log| log.split_last().map_or(&[][..], |(_, rest)| rest));
        let Some(file) = pick(closed) else { return Ok(Ok(())) };
        let bit = self.disk.detectable_bit(file, random())?;
        self.disk.flip(file, bit)?;
        let corrupt = self.disk.content(file)?;
        tokio::time::sleep(FAULT_DURATION).await;
        self.stop().await;
        // the segment may have been renamed to `.deleted`; repair it there too, because a power
        // loss could undo the deletion
        let removed = PathBuf::from(format!("{}.deleted", file.display()));
        // a cleaner that had read the segment before may have put another in its place
        for path in [file, &removed] {
            if self.disk.content(path).is_ok_and(|content| content == corrupt) {
                self.disk.flip(path, bit)?;
            }
        }
        Ok(self.start().await)
    }

    /// Removes a segment from the middle of a log and restores it later. Only segments whose
    /// records are all acknowledged are chosen, because the broker could not deduplicate a
    /// producer's retry of a record in the missing segment. A log that is moving to another log
    /// directory is skipped, because its copy would lack the segment.
    async fn lose_segment(&mut self) -> io::Result<Result<(), String>> {
        // wait until the broker has recovered from any earlier power loss, or it would treat the
        // missing segment as lost in that power loss
        for _ in 0..MAX_START_ATTEMPTS {
            if self.disk.is_recovered() {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.stop_or_crash().await;
        let logs = self.disk.segments(TOPIC);
        let between =
            logs.iter().flat_map(|log| log.get(1..log.len().saturating_sub(1)).unwrap_or_default());
        let history = Rc::clone(&self.env.history);
        let is_settled = |file: &&PathBuf| {
            !file.parent().is_some_and(|log| self.disk.is_moving(log))
                && self.disk.content(file).is_ok_and(|it| history.borrow().is_acknowledged(it))
        };
        let Some(file) = pick(between.filter(is_settled)) else { return Ok(self.start().await) };
        let content = self.disk.take(file)?;
        if let Err(error) = self.start().await {
            return Ok(Err(error));
        }
        tokio::time::sleep(FAULT_DURATION).await;
        self.stop_or_crash().await;
        // the broker keeps an empty file in the segment's place until it deletes those offsets
        if self.disk.content(file).is_ok() {
            self.disk.restore(file, &content)?;
        }
        Ok(self.start().await)
    }

    async fn restart_after_delay(&mut self) -> Result<(), String> {
        tokio::time::sleep(Duration::from_millis(random() % 2_000)).await;
        self.boot().await
    }

    /// Ends the broker process, at random gracefully or by a crash.
    async fn stop_or_crash(&mut self) {
        let how = if random().is_multiple_of(2) { Shutdown::Clean } else { Shutdown::Kill };
        self.shut_down(how).await;
    }
}
