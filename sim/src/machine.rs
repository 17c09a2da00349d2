//! A simulated machine running a broker, and the faults that can be injected into both.

use std::cell::RefCell;
use std::io::ErrorKind::NotFound;
use std::io::{self};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::broker::Broker;
use ottla_config::Settings;
use ottla_log::storage::crash::Survival;
use ottla_runtime::{Clock, SimulatedWorld, random};

use crate::clients::TOPIC;
use crate::disk::{ROOT, SimDisk};
use crate::history::History;
use crate::net::{HostId, Network, Socket};
use crate::plan::Fault;
use crate::run_config::RunConfig;
use crate::trace::Trace;

/// The base duration of a temporary fault, such as a slow or full disk.
const FAULT_DURATION: Duration = Duration::from_secs(3);
/// The slowdown factor of a slow disk.
const SLOWDOWN: u32 = 100;
/// The maximum clock skew. It stays below an hour, because a broker whose clock is an hour behind
/// rejects records as too far in the future, as Kafka does.
const SKEW_MS: i64 = 30 * 60 * 1_000;
/// The number of failed start attempts after which the run fails.
const MAX_START_ATTEMPTS: u32 = 60;

/// Picks a random item, if there is any.
fn pick<T>(from: impl Iterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = from.collect();
    let at = random().checked_rem(all.len() as u64)?;
    Some(all.swap_remove(usize::try_from(at).ok()?))
}

/// The state shared by all machines of a run.
pub(crate) struct Environment {
    pub(crate) world: Rc<SimulatedWorld>,
    pub(crate) net: Network,
    pub(crate) trace: Trace,
    pub(crate) history: Rc<RefCell<History>>,
    pub(crate) config: RunConfig,
}

/// A simulated machine and its broker.
pub(crate) struct Machine {
    host_id: HostId,
    /// The number of machines in the run.
    machines: u8,
    world: Rc<SimulatedWorld>,
    clock: Clock,
    disk: SimDisk,
    net: Socket,
    trace: Trace,
    history: Rc<RefCell<History>>,
    settings: Vec<(&'static str, String)>,
    /// The names of the log directories.
    dirs: Vec<&'static str>,
    broker: Option<Broker>,
}

impl Machine {
    pub(crate) fn new(host_id: HostId, machines: u8, env: &Environment) -> Self {
        let Environment { world, net, trace, history, config } = env;
        Self {
            host_id,
            machines,
            world: Rc::clone(world),
            clock: world.clock_of(host_id),
            disk: SimDisk::new(trace.clone()),
            net: net.at(host_id),
            trace: trace.clone(),
            history: Rc::clone(history),
            settings: config.settings(host_id, machines),
            dirs: vec!["a", "b"],
            broker: None,
        }
    }

    /// Starts the broker, retrying on failure.
    ///
    /// # Errors
    /// Every attempt fails; the last error is returned.
    pub(crate) async fn start(&mut self) -> Result<(), String> {
        let mut error = String::new();
        for _ in 0..MAX_START_ATTEMPTS {
            let dirs: Vec<_> = self.dirs.iter().map(|name| format!("{ROOT}/{name}")).collect();
            let dirs = dirs.join(",");
            let pairs = self.settings.iter().map(|(key, value)| (*key, value.as_str()));
            let settings = Settings::with(pairs.chain([("log.dirs", &*dirs)]))
                .map_err(|error| error.to_string())?;
            let disk = Arc::new(self.disk.clone());
            let (clock, wires) = (self.clock.clone(), Arc::new(self.net.clone()));
            match Broker::start_without_sockets(Arc::new(settings), disk, clock, wires).await {
                Ok(broker) => {
                    self.trace.note("started", self.host_id.into(), &[]);
                    self.broker = Some(broker);
                    return Ok(());
                }
                Err(refused) => error = refused.to_string(),
            }
            self.net.close();
            tracing::info!(error, "broker failed to start");
            tokio::time::sleep(Duration::from_secs(1)).await;
            // by now an operator would have freed disk space
            self.disk.set_full(false);
        }
        Err(error)
    }

    /// Waits until the broker reports a fatal error.
    pub(crate) async fn wait_for_fatal_error(&self) {
        match &self.broker {
            Some(broker) => drop(broker.fatal_error().await),
            None => std::future::pending().await,
        }
    }

    /// Kills the broker process.
    pub(crate) async fn kill(&mut self) {
        self.net.close();
        if let Some(broker) = self.broker.take() {
            broker.kill().await;
        }
    }

    /// Shuts the broker down gracefully.
    pub(crate) async fn stop(&mut self) {
        self.net.mark_down();
        if let Some(broker) = self.broker.take() {
            broker.stop().await;
        }
        self.net.close();
    }

    /// Injects a fault, and makes sure that the broker is running afterwards.
    ///
    /// # Errors
    /// The broker does not start again.
    pub(crate) async fn inject(&mut self, fault: Fault) -> Result<(), String> {
        self.trace.note("fault", fault as u64, &[self.host_id]);
        tracing::info!(%fault, machine = self.host_id, "injecting fault");
        match fault {
            Fault::Kill => self.crash_and_restart(Survival::Written).await,
            Fault::Power => {
                self.net.power_off();
                self.crash_and_restart(Survival::Random(random())).await
            }
            Fault::NewDisks => {
                self.net.power_off();
                self.kill().await;
                self.disk = SimDisk::new(self.trace.clone());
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
                self.world.slow_work(&self.clock, SLOWDOWN);
                let (world, clock) = (Rc::clone(&self.world), self.clock.clone());
                let duration = FAULT_DURATION * u32::try_from(random() % 10 + 1).unwrap_or(1);
                // recover in the background, so that other faults can overlap
                actix_rt::spawn(async move {
                    tokio::time::sleep(duration).await;
                    world.slow_work(&clock, 1);
                });
                Ok(())
            }
            Fault::FullDisk => {
                self.disk.set_full(true);
                tokio::time::sleep(FAULT_DURATION).await;
                self.disk.set_full(false);
                Ok(())
            }
            Fault::BrokenDisk => {
                self.disk.set_broken(pick(self.dirs.iter().copied()));
                tokio::time::sleep(FAULT_DURATION).await;
                self.stop_or_crash().await;
                self.disk.set_broken(None);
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
                self.world.pause(&self.clock, duration);
                tokio::time::sleep(duration).await;
                Ok(())
            }
            Fault::Clock => {
                self.world.skew(&self.clock, random().cast_signed() % SKEW_MS);
                Ok(())
            }
            Fault::Cut => {
                let others = (1..=self.machines).filter(|other| *other != self.host_id);
                let Some(other) = pick(others) else { return Ok(()) };
                let duration = FAULT_DURATION * u32::try_from(random() % 4 + 1).unwrap_or(1);
                self.net.cut(other, duration);
                Ok(())
            }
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
        let logs = self.disk.segments(TOPIC);
        let closed = logs.iter().flat_map(|log| log.split_last().map_or(&[][..], |(_, rest)| rest));
        let Some(file) = pick(closed) else { return Ok(Ok(())) };
        let bit = self.disk.detectable_bit(file, random())?;
        self.disk.flip(file, bit)?;
        tokio::time::sleep(FAULT_DURATION).await;
        self.stop().await;
        // the segment may have been renamed to `.deleted`; repair it there too, because a power
        // loss could undo the deletion
        let removed = PathBuf::from(format!("{}.deleted", file.display()));
        let healed = self.disk.flip(file, bit).or_else(|_| self.disk.flip(&removed, bit));
        healed.or_else(|error| if error.kind() == NotFound { Ok(()) } else { Err(error) })?;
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
        let history = Rc::clone(&self.history);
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
        // restore the segment only if an earlier one still exists; otherwise DeleteRecords has
        // removed the earlier segments and would have removed this one too
        let logs = self.disk.segments(TOPIC);
        let is_before = |other: &PathBuf| other.parent() == file.parent() && other < file;
        if logs.iter().flatten().any(is_before) {
            self.disk.restore(file, &content)?;
        }
        Ok(self.start().await)
    }

    /// Crashes the process or the machine, and restarts it after a delay.
    async fn crash_and_restart(&mut self, survival: Survival) -> Result<(), String> {
        self.crash(survival).await;
        self.restart_after_delay().await
    }

    async fn restart_after_delay(&mut self) -> Result<(), String> {
        tokio::time::sleep(Duration::from_millis(random() % 2_000)).await;
        self.net.power_on();
        self.start().await
    }

    async fn crash(&mut self, survival: Survival) {
        // cut off the disk first, so that in-flight I/O does not complete
        let disk = self.disk.restart(survival);
        self.kill().await;
        self.disk = disk;
    }

    /// Ends the broker process, at random gracefully or by a crash.
    async fn stop_or_crash(&mut self) {
        match random() % 2 {
            0 => self.stop().await,
            _ => self.crash(Survival::Written).await,
        }
    }

    /// Returns the bytes in use in the broker's memory budget, and the number of waiters.
    pub(crate) fn memory_in_use(&self) -> (u64, usize) {
        let budget = self.broker.as_ref().map(|broker| &broker.node().budget);
        budget.map_or((0, 0), |budget| (budget.used(), budget.waiting()))
    }
}
