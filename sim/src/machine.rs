//! A simulated machine with a broker on it, and what can happen to both.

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
use crate::net::{Network, Place, Socket};
use crate::plan::Fault;
use crate::shape::Shape;
use crate::trace::Trace;

/// How long a disk stays slow or full.
const SPELL: Duration = Duration::from_secs(3);
/// How many times as long a slow disk takes.
const SLOW: u32 = 100;
/// How wrong a clock is at most. A broker that is an hour behind refuses records, as Kafka does.
const SKEW_MS: i64 = 30 * 60 * 1_000;
/// How often a start may fail before the run is given up.
const STARTS: u32 = 60;

/// One of these, if there are any.
fn pick<T>(from: impl Iterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = from.collect();
    let at = random().checked_rem(all.len() as u64)?;
    Some(all.swap_remove(usize::try_from(at).ok()?))
}

/// What all machines of a run share.
pub(crate) struct Surroundings {
    pub(crate) world: Rc<SimulatedWorld>,
    pub(crate) net: Network,
    pub(crate) trace: Trace,
    pub(crate) history: Rc<RefCell<History>>,
    pub(crate) shape: Shape,
}

/// The machine.
pub(crate) struct Machine {
    place: Place,
    /// How many there are.
    machines: u8,
    world: Rc<SimulatedWorld>,
    clock: Clock,
    disk: SimDisk,
    net: Socket,
    trace: Trace,
    history: Rc<RefCell<History>>,
    settings: Vec<(&'static str, String)>,
    /// Its log directories, by name.
    dirs: Vec<&'static str>,
    broker: Option<Broker>,
}

impl Machine {
    pub(crate) fn new((place, machines): (Place, u8), around: &Surroundings) -> Self {
        let Surroundings { world, net, trace, history, shape } = around;
        Self {
            place,
            machines,
            world: Rc::clone(world),
            clock: world.clock_of(place),
            disk: SimDisk::new(trace.clone()),
            net: net.at(place),
            trace: trace.clone(),
            history: Rc::clone(history),
            settings: shape.settings(place, machines),
            dirs: vec!["a", "b"],
            broker: None,
        }
    }

    /// Starts the broker, again and again while that fails.
    ///
    /// # Errors
    /// It does not start; why.
    pub(crate) async fn start(&mut self) -> Result<(), String> {
        let mut error = String::new();
        for _ in 0..STARTS {
            let dirs: Vec<_> = self.dirs.iter().map(|name| format!("{ROOT}/{name}")).collect();
            let dirs = dirs.join(",");
            let pairs = self.settings.iter().map(|(key, value)| (*key, value.as_str()));
            let settings = Settings::with(pairs.chain([("log.dirs", &*dirs)]))
                .map_err(|error| error.to_string())?;
            let disk = Arc::new(self.disk.clone());
            let (clock, wires) = (self.clock.clone(), Arc::new(self.net.clone()));
            match Broker::start_without_sockets(Arc::new(settings), disk, clock, wires).await {
                Ok(broker) => {
                    self.trace.note("started", self.place.into(), &[]);
                    self.broker = Some(broker);
                    return Ok(());
                }
                Err(refused) => error = refused.to_string(),
            }
            self.net.close();
            tracing::info!(error, "the broker does not start");
            tokio::time::sleep(Duration::from_secs(1)).await;
            // whoever runs it makes room, at the latest now
            self.disk.set_full(false);
        }
        Err(error)
    }

    /// Returns when the broker says that it cannot go on.
    pub(crate) async fn lost(&self) {
        match &self.broker {
            Some(broker) => drop(broker.lost().await),
            None => std::future::pending().await,
        }
    }

    /// Ends the process at once.
    pub(crate) async fn kill(&mut self) {
        self.net.close();
        if let Some(broker) = self.broker.take() {
            broker.kill().await;
        }
    }

    /// Stops the broker in order.
    pub(crate) async fn stop(&mut self) {
        self.net.excuse();
        if let Some(broker) = self.broker.take() {
            broker.stop().await;
        }
        self.net.close();
    }

    /// Lets a fault happen, and sees to it that the broker runs again after it.
    ///
    /// # Errors
    /// It does not.
    pub(crate) async fn suffer(&mut self, fault: Fault) -> Result<(), String> {
        self.trace.note("fault", fault as u64, &[self.place]);
        tracing::info!(%fault, machine = self.place, "a fault");
        match fault {
            Fault::Kill => self.come_back(Survival::Written).await,
            Fault::Power => {
                self.net.darken();
                self.come_back(Survival::Random(random())).await
            }
            Fault::NewDisks => {
                self.net.darken();
                self.kill().await;
                self.disk = SimDisk::new(self.trace.clone());
                self.return_soon().await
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
                self.world.slow_work(&self.clock, SLOW);
                let (world, clock) = (Rc::clone(&self.world), self.clock.clone());
                let spell = SPELL * u32::try_from(random() % 10 + 1).unwrap_or(1);
                // more may happen meanwhile
                actix_rt::spawn(async move {
                    tokio::time::sleep(spell).await;
                    world.slow_work(&clock, 1);
                });
                Ok(())
            }
            Fault::FullDisk => {
                self.disk.set_full(true);
                tokio::time::sleep(SPELL).await;
                self.disk.set_full(false);
                Ok(())
            }
            Fault::BrokenDisk => {
                self.disk.set_broken(pick(self.dirs.iter().copied()));
                tokio::time::sleep(SPELL).await;
                self.end().await;
                self.disk.set_broken(None);
                self.start().await
            }
            Fault::Rot => self.rot().await.map_err(|error| error.to_string())?,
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
                let spell = SPELL * u32::try_from(random() % 4 + 1).unwrap_or(1) / 2;
                self.world.pause(&self.clock, spell);
                tokio::time::sleep(spell).await;
                Ok(())
            }
            Fault::Clock => {
                self.world.skew(&self.clock, random().cast_signed() % SKEW_MS);
                Ok(())
            }
            Fault::Cut => {
                let others = (1..=self.machines).filter(|other| *other != self.place);
                let Some(other) = pick(others) else { return Ok(()) };
                let spell = SPELL * u32::try_from(random() % 4 + 1).unwrap_or(1);
                self.net.cut(other, spell);
                Ok(())
            }
        }
    }

    /// Sends some replicas to other log directories. Whatever happens next finds them on their way.
    fn relocate(&self) {
        let Some(broker) = &self.broker else { return };
        let mut partitions = broker.node().partitions.list();
        partitions.sort_unstable();
        for partition in partitions {
            let to = pick(self.dirs.iter()).filter(|_| random().is_multiple_of(2));
            // one that was given up goes nowhere
            to.map(|name| broker.send_replica(&partition, &format!("{ROOT}/{name}")).is_ok());
        }
    }

    /// A bit of a closed segment turns, and is right again when the broker was stopped: nothing
    /// that was done meanwhile may have cost a record.
    async fn rot(&mut self) -> io::Result<Result<(), String>> {
        let logs = self.disk.segments(TOPIC);
        let closed = logs.iter().flat_map(|log| log.split_last().map_or(&[][..], |(_, rest)| rest));
        let Some(file) = pick(closed) else { return Ok(Ok(())) };
        let bit = self.disk.summed_bit(file, random())?;
        self.disk.flip(file, bit)?;
        tokio::time::sleep(SPELL).await;
        self.stop().await;
        // it may be on its way out, and come back when power is lost
        let removed = PathBuf::from(format!("{}.deleted", file.display()));
        let healed = self.disk.flip(file, bit).or_else(|_| self.disk.flip(&removed, bit));
        healed.or_else(|error| if error.kind() == NotFound { Ok(()) } else { Err(error) })?;
        Ok(self.start().await)
    }

    /// A segment is taken away from between two others, and put back later. No producer still waits
    /// for an answer about it: without it, nobody can tell that a record is sent again. A log that
    /// goes to another directory meanwhile would arrive without it, and is spared.
    async fn lose_segment(&mut self) -> io::Result<Result<(), String>> {
        // before that, what is missing is taken for lost with the power
        for _ in 0..STARTS {
            if self.disk.is_recovered() {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.end().await;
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
        tokio::time::sleep(SPELL).await;
        self.end().await;
        // unless all before it were deleted on request meanwhile, and it would have been with them
        let logs = self.disk.segments(TOPIC);
        let is_before = |other: &PathBuf| other.parent() == file.parent() && other < file;
        if logs.iter().flatten().any(is_before) {
            self.disk.put_back(file, &content)?;
        }
        Ok(self.start().await)
    }

    /// The process dies, or the machine; both come back after a while.
    async fn come_back(&mut self, survival: Survival) -> Result<(), String> {
        self.die(survival).await;
        self.return_soon().await
    }

    async fn return_soon(&mut self) -> Result<(), String> {
        tokio::time::sleep(Duration::from_millis(random() % 2_000)).await;
        self.net.lighten();
        self.start().await
    }

    async fn die(&mut self, survival: Survival) {
        // what is under way on the disk does not get further
        let disk = self.disk.restart(survival);
        self.kill().await;
        self.disk = disk;
    }

    /// The broker's process ends, in order or not.
    async fn end(&mut self) {
        match random() % 2 {
            0 => self.stop().await,
            _ => self.die(Survival::Written).await,
        }
    }

    /// What clients hold in the broker's memory, and how many wait for some.
    pub(crate) fn held(&self) -> (u64, usize) {
        let credits = self.broker.as_ref().map(|broker| &broker.node().credits);
        credits.map_or((0, 0), |credits| (credits.used(), credits.waiting()))
    }
}
