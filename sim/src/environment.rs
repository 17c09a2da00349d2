//! The state that the machines, the operator and the checks of a run share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ottla_runtime::SimulatedWorld;
use tokio::time::Instant;

use crate::backup::SimStore;
use crate::check::history::History;
use crate::check::jobs::Jobs;
use crate::check::ledger::Ledger;
use crate::check::losses::Losses;
use crate::check::observer::Observer;
use crate::check::tenants::TenantTopic;
use crate::connection::Delay;
use crate::links::LinkQuality;
use crate::net::Network;
use crate::plan::Event;
use crate::run_config::RunConfig;
use crate::swarm::resources;
use crate::topology::Topology;
use crate::trace::{Trace, elapsed_text};
use crate::zookeeper::ZooKeeper;
use crate::{Options, START_TIME};

/// How long a fault may have effects: a slow disk lasts up to 30 seconds, and a silent connection
/// until a request on it times out.
const AFTERMATH: Duration = Duration::from_secs(45);

/// The shared state of one run.
pub(crate) struct Environment {
    pub(crate) seed: u64,
    pub(crate) world: Rc<SimulatedWorld>,
    pub(crate) net: Network,
    pub(crate) trace: Trace,
    pub(crate) config: RunConfig,
    pub(crate) topology: Topology,
    pub(crate) zookeeper: Option<Rc<ZooKeeper>>,
    pub(crate) store: Option<SimStore>,
    pub(crate) history: Rc<RefCell<History>>,
    pub(crate) ledger: RefCell<Ledger>,
    pub(crate) jobs: RefCell<Jobs>,
    /// The topics that the tenants have left at the end of the run.
    pub(crate) tenant_topics: RefCell<Vec<TenantTopic>>,
    pub(crate) observer: RefCell<Observer>,
    pub(crate) losses: RefCell<Losses>,
    /// The steps of the faults and of the operator so far.
    pub(crate) actions: RefCell<Vec<String>>,
    /// When the last disk call that a fault has made hang is certain to have returned.
    pub(crate) hangs_until: Cell<Option<Instant>>,
    /// Whether a fault has damaged or removed a producer snapshot.
    pub(crate) has_lost_snapshots: Cell<bool>,
    /// Whether a fault has removed, replaced or damaged a file that holds log start offsets.
    pub(crate) has_lost_log_starts: Cell<bool>,
    /// When a fault last hit a node or the network.
    disturbed_at: Cell<Option<Instant>>,
}

impl Environment {
    /// Enters the simulated world of `seed` on this thread.
    pub(crate) fn new(seed: u64, options: &Options, plan: &[Event]) -> Self {
        let trace = Trace::default();
        let world = Rc::new(SimulatedWorld::enter(seed, START_TIME));
        let config = RunConfig::draw(seed, plan, options);
        let topology = Topology::new(seed, options, plan);
        let net = Network::new(Delay { min: 50, max: 2_000 }, trace.clone());
        net.links.set_quality(topology.links);
        net.links.set_window(config.variation.window);
        Self {
            seed,
            world,
            zookeeper: options.zookeeper.then(|| ZooKeeper::start(&net)),
            store: options.backup.then(|| SimStore::new(trace.clone())),
            net,
            trace,
            history: Rc::new(RefCell::new(History::new(config.retention))),
            ledger: RefCell::new(Ledger::new(config.guaranteed_tombstone_ms())),
            jobs: RefCell::default(),
            tenant_topics: RefCell::default(),
            observer: RefCell::default(),
            losses: RefCell::new(Losses::new(&config, topology.is_cluster())),
            config,
            topology,
            actions: RefCell::default(),
            hangs_until: Cell::default(),
            has_lost_snapshots: Cell::default(),
            has_lost_log_starts: Cell::default(),
            disturbed_at: Cell::default(),
        }
    }

    /// Describes the nodes, the workloads and the settings, for the report of a failed run.
    pub(crate) fn describe_setup(&self) -> Vec<String> {
        let Topology { brokers, voters, .. } = &self.topology;
        let variation = &self.config.variation;
        let workloads: Vec<_> = self.config.workloads.iter().map(ToString::to_string).collect();
        let mut lines = vec![
            format!("brokers: {brokers}; voters: {voters:?}"),
            format!("workloads: {}", workloads.join(", ")),
            format!("ZooKeeper: {}; bucket: {}", self.zookeeper.is_some(), self.store.is_some()),
            format!("connection window: {} bytes", variation.window),
        ];
        let snapshots = variation.entries_per_snapshot;
        lines.extend(snapshots.map(|entries| format!("metadata entries per snapshot: {entries}")));
        for node in 1..=self.topology.size() {
            let shift = Some(resources::threshold_shift(self, node)).filter(|it| *it > 0);
            lines.extend(shift.map(|it| format!("node {node}: byte thresholds divided by 2^{it}")));
            let own = resources::memory_settings(self, node).into_iter();
            lines.extend(own.map(|(key, value)| format!("node {node}: {key}={value:?}")));
        }
        let settings = self.config.settings(*brokers).into_iter();
        lines.extend(settings.map(|(key, value)| format!("{key}={value:?}")));
        lines
    }

    /// Records a step of a fault or of the operator, for the log and the report of a failed run.
    pub(crate) fn log(&self, action: String) {
        tracing::info!("{action}");
        self.actions.borrow_mut().push(format!("{} {action}", elapsed_text()));
    }

    pub(crate) fn add_violation(&self, what: String) {
        tracing::error!("violation: {what}");
        self.history.borrow_mut().add_violation(what);
    }

    /// Records that a fault hits a node or the network now.
    pub(crate) fn disturb(&self) {
        self.disturbed_at.set(Some(Instant::now()));
    }

    /// Whether the nodes and the network have been healthy since `since`, so that requests must
    /// succeed promptly.
    pub(crate) fn is_calm_since(&self, since: Instant) -> bool {
        self.topology.links == LinkQuality::default()
            && self.disturbed_at.get().is_none_or(|at| at + AFTERMATH < since)
    }
}
