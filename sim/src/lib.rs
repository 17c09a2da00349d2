//! Deterministic simulation: complete brokers and their clients on one thread, with faults derived
//! from a seed.
//!
//! The simulation runs the production actors and clients on simulated machines: time advances when
//! all tasks are idle, the disk distinguishes written from fsynced bytes, and connections have
//! latency and can fail. The same seed reproduces the same run, down to every byte written; the
//! [trace](Outcome::trace), a hash of all disk calls and network sends, verifies that. The results
//! that clients received are checked against the final logs.
//!
//! | module | purpose |
//! |---|---|
//! | `fault`, `plan` | the kinds of fault, and their schedule |
//! | `run_config`, `topology` | the settings of a seed, and the roles and addresses of its nodes |
//! | `workload`, `topics` | the features that a run exercises, and their topics |
//! | `swarm` | runs in which the seed draws all of these |
//! | `phases` | the phases of a run |
//! | `environment` | the state that all parts of a run share |
//! | `machine` | a machine running a broker, and the faults that hit it |
//! | `cluster` | all machines, and who controls each at the moment |
//! | `operator` | procedures that span the cluster: outages, admin requests and work on disks |
//! | `disk`, `net`, `connection`, `links`, `names` | the simulated disk and network |
//! | `clients` | the producers, consumers and admin clients of each workload |
//! | `zookeeper` | an optional ZooKeeper server, its faults, and the old tools that write to it |
//! | `backup` | an optional bucket, its faults, and the restores from it |
//! | `balancer` | brokers that join, die and fill up, and the invariants of the balancer's moves |
//! | `check` | the invariants |
//! | `coverage` | the request types and rare branches that a run has reached |
//! | `minimize` | reduces a failing fault schedule |

mod backup;
mod balancer;
mod check;
mod clients;
mod cluster;
mod connection;
mod coverage;
mod disk;
mod environment;
mod fault;
mod links;
mod machine;
mod minimize;
mod names;
mod net;
mod operator;
mod phases;
mod plan;
mod run_config;
mod swarm;
mod topics;
mod topology;
mod trace;
mod workload;
mod zookeeper;

use std::time::Duration;

use check::history::Logs;
use cluster::Cluster;
pub use coverage::Coverage;
pub use fault::{FAULTS, Fault};
pub use minimize::minimize;
use ottla_wire::base::{Tick, enable_validation};
pub use plan::Event;
pub use topology::MAX_BROKERS;
pub use workload::{DEFAULT_WORKLOADS, WORKLOADS, Workload};

/// The start time of every run: 1 January 2026.
pub const START_TIME: Tick = Tick { monotonic_ms: 1_000_000, wall_ms: 1_767_225_600_000 };

/// The parameters of a simulation.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long faults are injected, in simulated time.
    pub length: Duration,
    /// The kinds of fault to inject.
    pub faults: Vec<Fault>,
    /// The number of brokers at the start. Some faults add further nodes.
    pub machines: u8,
    /// The workloads to run.
    pub workloads: Vec<Workload>,
    /// Whether the brokers find each other in ZooKeeper, and tools write commands there.
    pub zookeeper: bool,
    /// Whether the brokers back up and offload to a bucket, and are finally restored from it.
    pub backup: bool,
    /// Whether the run is one of [the swarm](Self::swarm): its faults come in bursts, more settings
    /// vary, and the cluster must recover while the clients still run.
    pub is_swarm: bool,
}

/// The result of one run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed of the run.
    pub seed: u64,
    /// A hash of the run's steps, such as disk calls and network sends. It is equal for two runs
    /// that behaved identically.
    pub trace: u64,
    /// The number of traced steps, such as disk calls and network sends.
    pub steps: u64,
    /// The number of records acknowledged to producers.
    pub records: usize,
    /// The number of transactions whose commit was acknowledged.
    pub transactions: usize,
    /// The number of acknowledged records that compaction removed.
    pub compacted: usize,
    /// The number of commands that tools wrote to ZooKeeper, and that were seen to take effect.
    pub commands: usize,
    /// The nodes, the workloads and the broker settings of the run, a line each.
    pub setup: Vec<String>,
    /// The request types and rare branches that the run has reached.
    pub coverage: Coverage,
    /// The injected faults, in order.
    pub plan: Vec<Event>,
    /// What the faults and the operator did, step by step, each with its simulated time.
    pub actions: Vec<String>,
    /// The invariant violations found.
    pub violations: Vec<String>,
}

/// Runs the simulation for a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Outcome {
    run_after(|| {}, seed, options)
}

/// Like [`run`], but calls `first` on the simulation thread beforehand, so that a bug that a test
/// injects there affects only this run.
#[must_use]
pub(crate) fn run_after(
    first: impl FnOnce() + Send + 'static,
    seed: u64,
    options: &Options,
) -> Outcome {
    run_plan(first, seed, options, plan::draw(seed, options))
}

/// Runs a seed with an explicit fault schedule instead of its own.
#[must_use]
fn run_plan(
    first: impl FnOnce() + Send + 'static,
    seed: u64,
    options: &Options,
    plan: Vec<Event>,
) -> Outcome {
    let (known, options) = (plan.clone(), options.clone());
    let outcome = on_simulation_thread(seed, async move || {
        first();
        simulate(seed, &options, &plan).await
    });
    outcome.unwrap_or_else(|why| Outcome {
        seed,
        trace: 0,
        steps: 0,
        records: 0,
        transactions: 0,
        compacted: 0,
        commands: 0,
        setup: Vec::new(),
        coverage: Coverage::default(),
        plan: known,
        actions: Vec::new(),
        violations: vec![why],
    })
}

/// Runs `simulation` in virtual time on a fresh thread, which has no state left over from the
/// previous run.
fn on_simulation_thread<T: Send + 'static>(
    seed: u64,
    simulation: impl AsyncFnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let thread = thread.spawn(move || {
        enable_validation();
        check::panics::record();
        let _recording = coverage::record();
        let system = actix_rt::System::with_tokio_rt(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            runtime.expect("a runtime without I/O needs no OS resources")
        });
        system.block_on(simulation())
    });
    let thread = thread.map_err(|error| format!("cannot spawn the simulation thread: {error}"))?;
    thread.join().map_err(|_| "the simulation panicked".to_owned())
}

async fn simulate(seed: u64, options: &Options, plan: &[Event]) -> Outcome {
    let cluster = Cluster::new(seed, options, plan);
    let env = &cluster.env;
    let logs = phases::run(&cluster, options.length, plan).await;
    let logs = logs.map_err(|error| env.add_violation(error)).ok();
    conclude(&cluster, plan, logs).await
}

/// Ends a run, and judges what it has recorded against the final `logs`, if it got to read them.
async fn conclude(cluster: &Cluster, plan: &[Event], logs: Option<Logs>) -> Outcome {
    let env = &cluster.env;
    let seed = env.seed;
    cluster.kill().await;
    let history = env.history.take();
    let ledger = env.ledger.borrow();
    let records = history.acknowledged() + ledger.acknowledged() + env.jobs.borrow().produced();
    let (transactions, compacted) = (ledger.transactions.committed(), ledger.compacted());
    let mut violations = [check::panics::take(), env.net.violations()].concat();
    violations.extend(history.check(logs.as_ref()));
    violations.extend(ledger.check());
    let (trace, steps) = env.trace.sum();
    let (plan, actions) = (plan.to_vec(), env.actions.take());
    let commands = env.zookeeper.as_ref().map_or(0, |it| it.commands.get());
    Outcome {
        seed,
        trace,
        steps,
        records,
        transactions,
        compacted,
        commands,
        setup: env.describe_setup(),
        coverage: coverage::take(),
        plan,
        actions,
        violations,
    }
}

#[cfg(test)]
mod application_tests;
#[cfg(test)]
mod contention_tests;
#[cfg(test)]
mod directed_tests;
#[cfg(test)]
mod mirror_tests;
#[cfg(test)]
mod recovery_tests;
// Only builds with debug assertions can plant bugs.
#[cfg(all(test, debug_assertions))]
mod planted_tests;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod streams_tests;
#[cfg(test)]
mod swarm_tests;
#[cfg(test)]
mod tests;
