//! Detects a stalled core or a hung disk, from a thread that does no I/O on disks.
//!
//! The broker then fences itself, so that others take over its partitions. It also closes its
//! client connections and rejects new ones: clients would otherwise wait for their own timeouts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_cluster::lifecycle::{Fault, Lifecycle};
use ottla_metadata::MetadataImage;
use ottla_runtime::{Cores, FatalError, SideThread, start_here};
use ottla_wire::base::BrokerId;

use crate::controller::cluster::NodeStatus;
use crate::protocol::Server;
use crate::storage::Storage;

/// How often the cores are probed.
const PROBE_INTERVAL_MS: u64 = 250;

/// The same during a stall, and so the longest that a new connection waits for its rejection.
const STALLED_INTERVAL_MS: u64 = 25;

/// A stall as long as the lease closes the client connections. The broker fences itself this much
/// earlier, because a stall begins before the probe that finds it.
const FENCE_EARLY_MS: u64 = 2 * PROBE_INTERVAL_MS;

/// How much longer writes may take on worker threads, to which they move because the disk is slow.
const SLOW_DISK_GRACE_MS: u64 = 3_000;

/// What the [`Watchdog`] uses.
pub(super) struct WatchdogHandles {
    pub(super) broker_id: BrokerId,
    pub(super) cores: Arc<Cores>,
    pub(super) storage: Arc<Storage>,
    pub(super) status: Arc<NodeStatus>,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    /// The server of the client listeners.
    pub(super) server: Option<Arc<Server>>,
    pub(super) fatal_error: FatalError,
}

/// Starts the watchdog, which ends with the returned thread.
pub(super) fn start(handles: WatchdogHandles) -> std::io::Result<SideThread> {
    let thread = SideThread::start("ottla-watchdog", handles.cores.clock().clone())?;
    thread.run(move || start_on_this_thread(handles));
    Ok(thread)
}

/// Starts the watchdog on the current arbiter.
pub(super) fn start_on_this_thread(handles: WatchdogHandles) {
    let probes = (0..handles.cores.count()).map(|_| Probe::default()).collect();
    let disks = handles.storage.dirs().iter().map(|_| Disk::default()).collect();
    drop(start_here("watchdog", Watchdog { handles, probes, disks }));
}

/// The actor that probes the cores.
///
/// Runs on its own thread, owned by the broker, and takes no messages. The supervisor restarts
/// actors through the cores, which this one must not depend on, so a panic stops the broker.
struct Watchdog {
    handles: WatchdogHandles,
    probes: Vec<Probe>,
    disks: Vec<Disk>,
}

/// The offloaded work of one log directory.
#[derive(Default)]
struct Disk {
    progress: Option<u64>,
    /// For how long it has made no progress.
    waited_ms: u64,
}

/// The probe of one core; at most one is queued there.
#[derive(Default)]
struct Probe {
    is_pending: Arc<AtomicBool>,
    /// The sum of the intervals for which it has been pending. A pause of the whole process, or a
    /// jump of the clock, therefore adds only one interval.
    waited_ms: u64,
}

impl Watchdog {
    /// Returns for how long the slowest core has not responded.
    fn probe_cores(&mut self, passed_ms: u64) -> u64 {
        for (core, probe) in self.probes.iter_mut().enumerate() {
            if probe.is_pending.swap(true, Ordering::AcqRel) {
                probe.waited_ms += passed_ms;
                continue;
            }
            probe.waited_ms = 0;
            let is_pending = Arc::clone(&probe.is_pending);
            self.handles.cores.run_on(core, move || is_pending.store(false, Ordering::Release));
        }
        self.probes.iter().map(|probe| probe.waited_ms).max().unwrap_or(0)
    }

    /// Returns for how long, beyond the grace period, the slowest disk has made no progress.
    fn probe_disks(&mut self, passed_ms: u64) -> u64 {
        for (dir, disk) in self.handles.storage.dirs().iter().zip(&mut self.disks) {
            let progress = dir.offload_progress();
            let is_stuck = progress.is_some() && progress == disk.progress;
            *disk =
                Disk { progress, waited_ms: if is_stuck { disk.waited_ms + passed_ms } else { 0 } };
        }
        let waited_ms = self.disks.iter().map(|disk| disk.waited_ms).max().unwrap_or(0);
        waited_ms.saturating_sub(SLOW_DISK_GRACE_MS)
    }

    fn check(&mut self, passed_ms: u64, ctx: &mut Context<Self>) {
        let waited_ms = self.probe_cores(passed_ms).max(self.probe_disks(passed_ms));
        let lease_ms = self.handles.status.read(Lifecycle::lease_ms);
        let is_stalled = waited_ms + FENCE_EARLY_MS >= lease_ms;
        let is_change =
            self.handles.status.update(|it| it.on_fault(Fault::StalledCore, is_stalled));
        if let Some(server) = &self.handles.server {
            server.set_rejecting(waited_ms >= lease_ms && self.has_other_brokers());
        }
        match (is_change, is_stalled) {
            (false, _) => {}
            (true, false) => tracing::info!("all cores and disks are responsive again"),
            (true, true) => tracing::error!(
                "a core or a disk is unresponsive: this broker has fenced itself, and other \
                 brokers serve its clients until it recovers"
            ),
        }
        let pause_ms = if is_stalled { STALLED_INTERVAL_MS } else { PROBE_INTERVAL_MS };
        ctx.run_later(Duration::from_millis(pause_ms), move |it, ctx| it.check(pause_ms, ctx));
    }

    /// Whether clients have anywhere else to go.
    fn has_other_brokers(&self) -> bool {
        let image = self.handles.image.load();
        image.brokers().any(|broker| broker.id != self.handles.broker_id && !broker.fenced)
    }
}

impl Actor for Watchdog {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.check(0, ctx);
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.handles.fatal_error.report("the watchdog panicked");
        }
    }
}
