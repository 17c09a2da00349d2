//! A simulated machine: its disk, its clock, and the start and end of its broker process.

mod advice;
mod copy;
mod derived_files;
mod faults;
mod outages;
mod restore;

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use copy::MachineCopy;
use ottla_broker::broker::{Broker, StartError, StartOptions};
use ottla_config::Settings;
use ottla_log::storage::crash::Survival;
use ottla_log::storage::names::METADATA_LOG_DIR;
use ottla_metadata::MetadataLevel;
use ottla_runtime::{Clock, FatalError, random, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::check::epochs;
use crate::check::losses::{Contents, Loss};
use crate::disk::{ROOT, SimDisk};
use crate::environment::Environment;
use crate::net::{HostId, Socket};
use crate::swarm::resources;
use crate::topology::CLIENT_PORT;

/// The number of failed start attempts after which the run fails.
const MAX_START_ATTEMPTS: u32 = 60;
/// How long a start may take, including the wait for other nodes to return from their faults.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// The longest time after a start until a late name resolves, in milliseconds.
const MAX_NAME_DELAY_MS: u64 = 4_000;
/// A pause that outlasts every run.
const FOREVER: Duration = Duration::from_secs(400 * 24 * 60 * 60);

/// How a broker process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    /// A graceful shutdown.
    Clean,
    /// The process is killed. Everything that it wrote survives.
    Kill,
    /// The process is killed and unsynced data is lost, but the boot id stays the same.
    LoseTail,
    /// The machine loses power.
    Power,
}

/// A simulated machine and its broker.
pub(crate) struct Machine {
    pub(crate) host_id: HostId,
    env: Rc<Environment>,
    pub(crate) clock: Clock,
    disk: SimDisk,
    net: Socket,
    settings: Vec<(&'static str, String)>,
    /// The names of the log directories.
    dirs: Vec<&'static str>,
    broker: Option<Broker>,
    /// The fatal error slot of the running process.
    fatal_error: watch::Sender<Option<FatalError>>,
    /// Whether the operator has changed files since the last start, or has run the node on other
    /// disks. A refusal to start is then followed as advice.
    pub(crate) may_be_refused: bool,
    /// The settings that apply to the next start only.
    overrides: Vec<(&'static str, String)>,
    /// When the last pause ends.
    resumes_at: Cell<Option<Instant>>,
}

impl Machine {
    /// Returns the machine `host_id` with empty disks, configured to run the node `node_id`.
    pub(crate) fn new(host_id: HostId, node_id: HostId, env: &Rc<Environment>) -> Self {
        let mut settings = env.config.settings(env.topology.brokers);
        settings.extend(env.topology.settings(node_id, host_id));
        settings.extend(env.topology.team_settings());
        settings.extend(resources::memory_settings(env, node_id));
        match env.config.balances {
            true => settings.extend(crate::balancer::settings(env.seed, node_id)),
            false => settings.push(("ottla.balancer.mode", "off".to_owned())),
        }
        let disk = SimDisk::new(env.trace.clone());
        env.observer.borrow_mut().disks.insert(host_id, disk.clone());
        if env.topology.has_late_names {
            env.net.names.publish(host_id, None);
        }
        Self {
            host_id,
            env: Rc::clone(env),
            clock: env.world.clock_of(host_id),
            disk,
            net: env.net.at(host_id).with_store(env.store.clone()),
            settings,
            dirs: vec!["a", "b"],
            broker: None,
            fatal_error: watch::Sender::new(None),
            may_be_refused: false,
            overrides: Vec::new(),
            resumes_at: Cell::default(),
        }
    }

    pub(crate) fn disk(&self) -> &SimDisk {
        &self.disk
    }

    pub(crate) fn is_running(&self) -> bool {
        self.broker.is_some()
    }

    /// Whether the broker has reported a fatal error, and so must be restarted.
    pub(crate) fn has_failed(&self) -> bool {
        self.fatal_error.borrow().as_ref().is_some_and(|error| error.reason().is_some())
    }

    /// Subscribes to the fatal error slot of whichever process runs on this machine.
    pub(crate) fn fatal_errors(&self) -> watch::Receiver<Option<FatalError>> {
        self.fatal_error.subscribe()
    }

    /// Powers the machine on, if it is off, and starts the broker.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub(crate) async fn boot(&mut self) -> Result<(), String> {
        self.net.power_on();
        self.start().await
    }

    /// Starts the broker, retrying on failure.
    ///
    /// # Errors
    /// Every attempt fails, one hangs, or the broker forms a second cluster.
    pub(crate) async fn start(&mut self) -> Result<(), String> {
        let (id, mut error) = (self.host_id, String::new());
        for _ in 0..MAX_START_ATTEMPTS {
            let attempt = timeout(START_TIMEOUT, self.try_start()).await;
            let hangs = |_| format!("node {id} does not start within {START_TIMEOUT:?}");
            let Err(refusal) = attempt.map_err(hangs)?? else { return Ok(()) };
            error = refusal.to_string();
            tracing::info!(error, "broker failed to start");
            if self.may_be_refused {
                self.follow_advice(&refusal)?;
            }
            sleep(Duration::from_secs(1)).await;
            // by now an operator would have freed disk space
            self.disk.set_full(false);
        }
        Err(format!("node {id} does not start: {error}"))
    }

    fn load_settings(&self) -> Result<Arc<Settings>, String> {
        let dirs: Vec<_> = self.dirs.iter().map(|name| format!("{ROOT}/{name}")).collect();
        let dirs = dirs.join(",");
        let is_overridden = |key| self.overrides.iter().any(|(other, _)| *other == key);
        let kept = self.settings.iter().filter(|(key, _)| !is_overridden(*key));
        let pairs = kept.chain(&self.overrides);
        let pairs = pairs.map(|(key, value)| (*key, value.as_str())).chain([("log.dirs", &*dirs)]);
        Settings::with(pairs).map(Arc::new).map_err(|error| error.to_string())
    }

    /// Makes one attempt to start the broker. The inner error is the broker's refusal.
    ///
    /// # Errors
    /// The settings are invalid, or the broker forms a second cluster.
    pub(crate) async fn try_start(&mut self) -> Result<Result<(), StartError>, String> {
        let settings = self.load_settings()?;
        if self.env.topology.has_late_names {
            let delay = Duration::from_millis(random() % MAX_NAME_DELAY_MS);
            self.env.net.names.publish(self.host_id, Some(Instant::now() + delay));
        }
        // a real broker binds first, so the voters' probes find an observer that has registered
        let topology = &self.env.topology;
        let is_plain = self.overrides.iter().any(|it| it.0 == "process.roles" && it.1 == "broker");
        if is_plain || topology.is_broker(self.host_id) && !topology.is_controller(self.host_id) {
            self.net.bind(CLIENT_PORT);
        }
        let shift = resources::threshold_shift(&self.env, self.host_id);
        let disk = Arc::new(self.disk.with_threshold_shift(shift));
        let options = StartOptions {
            in_process_only: false,
            on_current_arbiter: true,
            clock: self.clock.clone(),
            network: ottla_broker::broker::Network::Simulated(Arc::new(self.net.clone())),
            entries_per_snapshot: self.env.config.variation.entries_per_snapshot,
            first_level: self.env.topology.holds_level.then_some(MetadataLevel::FLOOR),
        };
        let broker = match Broker::start_with_options(settings, disk, options).await {
            Ok(broker) => broker,
            Err(refusal) => {
                self.net.close();
                return Ok(Err(refusal));
            }
        };
        self.env.trace.note("started", self.host_id.into(), &[]);
        self.may_be_refused = false;
        self.overrides.clear();
        let node = self.broker.insert(broker).node();
        self.fatal_error.send_replace(Some(node.supervisor.fatal_error().clone()));
        let mut observer = self.env.observer.borrow_mut();
        observer.on_started(self.host_id, node)?;
        if self.env.topology.is_cluster() {
            let mut history = self.env.history.borrow_mut();
            observer.check_complete_replicas(&mut history);
            self.env.losses.borrow_mut().on_recovered(self.host_id, &self.disk, &history)?;
        }
        Ok(Ok(()))
    }

    /// Ends the broker process.
    pub(crate) async fn shut_down(&mut self, how: Shutdown) {
        self.env.disturb();
        // the checker must judge the new disk by what recovery keeps of it
        self.env.observer.borrow_mut().on_stopping(self.host_id);
        // cut off the disk first, so that in-flight I/O does not complete
        match how {
            Shutdown::Clean => return self.stop().await,
            Shutdown::Kill => self.set_disk(self.disk.restart(Survival::Written)),
            Shutdown::LoseTail => {
                let survival = [Survival::Synced, Survival::Random(random())];
                let survival = survival[usize::from(random().is_multiple_of(2))];
                self.replace_disk(Loss::Tail, |it| it.disk.remount(survival));
            }
            Shutdown::Power => {
                self.net.power_off();
                self.replace_disk(Loss::Power, |it| it.disk.restart(Survival::Random(random())));
            }
        }
        self.kill().await;
    }

    /// Kills the broker process, and leaves the disk as it is.
    pub(crate) async fn kill(&mut self) {
        self.net.close();
        if let Some(broker) = self.take_broker() {
            broker.kill().await;
        }
        self.on_stopped();
    }

    /// Kills the broker process even if its start has not completed. The machine is unusable
    /// afterwards.
    pub(crate) async fn discard(mut self) {
        self.kill().await;
        // there is no handle to stop a process that is still starting
        self.pause(FOREVER);
    }

    async fn stop(&mut self) {
        self.net.mark_down();
        if let Some(broker) = self.take_broker() {
            broker.stop().await;
            epochs::check(&self.env, self.host_id, &self.disk);
        }
        self.net.close();
        self.on_stopped();
    }

    fn take_broker(&mut self) -> Option<Broker> {
        self.fatal_error.send_replace(None);
        self.env.observer.borrow_mut().on_stopping(self.host_id);
        self.broker.take()
    }

    fn on_stopped(&self) {
        self.env.observer.borrow_mut().on_stopped(self.host_id);
        if self.env.topology.has_late_names {
            self.env.net.names.publish(self.host_id, None);
        }
    }

    /// Pauses the machine without notifying it.
    pub(crate) fn pause(&self, duration: Duration) {
        self.resumes_at.set(Some(Instant::now() + duration));
        self.env.world.pause(&self.clock, duration);
    }

    fn set_disk(&mut self, disk: SimDisk) {
        self.env.observer.borrow_mut().disks.insert(self.host_id, disk.clone());
        self.disk = disk;
    }

    /// Replaces the disk with one that may lack data, and tells the checker.
    fn replace_disk(&mut self, loss: Loss, new: impl FnOnce(&Self) -> SimDisk) {
        let before = Contents::of(&self.disk, &self.env.config);
        self.set_disk(new(self));
        self.env.observer.borrow_mut().on_disk_loss(self.host_id);
        self.env.observer.borrow_mut().refresh();
        self.env.losses.borrow_mut().on_fault(loss, self.host_id, before, &self.env);
    }

    /// Lets the operator change the files of the stopped broker.
    ///
    /// # Errors
    /// `change` fails.
    pub(crate) fn change_files(
        &mut self,
        loss: Loss,
        change: impl FnOnce(&SimDisk) -> io::Result<()>,
    ) -> Result<(), String> {
        assert!(!self.is_running(), "files are changed only while the broker is down");
        let mut result = Ok(());
        self.replace_disk(loss, |it| {
            result = change(&it.disk);
            it.disk.clone()
        });
        self.may_be_refused = true;
        result.map_err(|error| format!("cannot change the files of node {}: {error}", self.host_id))
    }

    /// Removes the metadata log of the stopped node. Its next start may import its logs.
    ///
    /// # Errors
    /// The directory cannot be removed.
    pub(crate) fn remove_metadata_log(&mut self) -> io::Result<()> {
        for dir in self.disk.subdirs(Path::new(ROOT)) {
            if self.disk.has_metadata(&dir) {
                self.disk.remove_dir(&dir.join(METADATA_LOG_DIR))?;
            }
        }
        self.may_be_refused = true;
        self.overrides.push(("ottla.unknown.logs", "import".to_owned()));
        Ok(())
    }

    /// Replaces every file of the stopped broker with a copy of it.
    pub(crate) fn copy_files(&mut self) {
        self.set_disk(self.disk.copy_files());
    }

    /// Gives the stopped broker's machine a new boot id.
    pub(crate) fn reboot(&mut self) {
        self.disk.write_back();
        self.set_disk(self.disk.restart(Survival::Synced));
    }

    /// Mounts the stopped broker's volume again, which empties its page cache.
    pub(crate) fn remount(&mut self) {
        self.set_disk(self.disk.remount(Survival::Written));
    }

    /// Returns the bytes in use in the broker's memory budget, and the number of waiters.
    pub(crate) fn memory_in_use(&self) -> (u64, usize) {
        let budget = self.broker.as_ref().map(|broker| &broker.node().budget);
        budget.map_or((0, 0), |budget| (budget.used(), budget.waiting()))
    }
}
