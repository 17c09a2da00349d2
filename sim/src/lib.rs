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
//! | `plan` | the fault schedule |
//! | `run_config` | the broker and client settings of a seed |
//! | `machine` | a machine running a broker, and fault injection |
//! | `disk`, `net`, `connection` | the simulated disk and network |
//! | `clients` | producers, standalone consumers and group members |
//! | `history` | the results that clients received, and their invariants |
//! | `wire` | the requests and responses on a connection, and their invariants |
//! | `minimize` | reduces a failing fault schedule |

mod clients;
mod connection;
mod disk;
mod history;
mod machine;
mod minimize;
mod net;
mod plan;
mod run_config;
mod trace;
mod wire;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use clients::Clients;
use connection::Delay;
use futures_util::future::try_join_all;
use history::{History, Logs};
use machine::{Environment, Machine};
pub use minimize::minimize;
use net::{CLIENTS, Network, host};
use ottla_runtime::{SimulatedWorld, random};
use ottla_wire::base::Tick;
pub use plan::{Event, FAULTS, Fault};
use run_config::RunConfig;
use tokio::time::{Instant, sleep_until, timeout};
use trace::Trace;

/// The start time of every run: 1 January 2026.
pub const START_TIME: Tick = Tick { monotonic_ms: 1_000_000, wall_ms: 1_767_225_600_000 };

/// The timeout for clients to finish once the faults have stopped.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The parameters of a simulation.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long faults are injected, in simulated time.
    pub length: Duration,
    /// The kinds of fault to inject.
    pub faults: Vec<Fault>,
    /// The number of machines, each running one broker.
    pub machines: u8,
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
    /// The injected faults, in order.
    pub plan: Vec<Event>,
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
    // a fresh thread has no state left over from the previous run
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let thread = thread.spawn(move || {
        first();
        let system = actix_rt::System::with_tokio_rt(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            runtime.expect("a runtime without I/O needs no OS resources")
        });
        system.block_on(simulate(seed, &options, &plan))
    });
    let lost = |why: &str| Outcome {
        seed,
        trace: 0,
        steps: 0,
        records: 0,
        plan: known.clone(),
        violations: vec![why.to_owned()],
    };
    match thread.map(std::thread::JoinHandle::join) {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => lost("the simulation panicked"),
        Err(error) => lost(&format!("cannot spawn the simulation thread: {error}")),
    }
}

async fn simulate(seed: u64, options: &Options, plan: &[Event]) -> Outcome {
    let trace = Trace::default();
    let world = Rc::new(SimulatedWorld::enter(seed, START_TIME));
    let net = Network::new(Delay { min: 50, max: 2_000 }, trace.clone());
    let config = RunConfig::draw(seed, plan, options.machines);
    let history = Rc::new(RefCell::new(History::new(config.retention)));
    let host_ids = 1..=options.machines;
    let brokers =
        host_ids.clone().map(|host_id| format!("{}:{}", host(host_id), run_config::CLIENTS));
    let clients = Clients {
        net: net.at(CLIENTS),
        bootstrap: brokers.collect::<Vec<_>>().join(","),
        history: Rc::clone(&history),
        done: Rc::default(),
        pace_ms: config.pace_ms,
        is_fault_free: plan.is_empty(),
    };
    let (known, trace_of) = (Rc::clone(&history), trace.clone());
    let env = Environment { world, net: net.clone(), trace: trace_of, history: known, config };
    let machines = host_ids.map(|host_id| Machine::new(host_id, options.machines, &env));
    let mut machines: Vec<_> = machines.collect();
    let logs = match run_workload(&mut machines, &clients, options.length, plan).await {
        Ok(logs) => logs,
        Err(error) => {
            history.borrow_mut().add_violation(error);
            Default::default()
        }
    };
    for machine in &mut machines {
        machine.kill().await;
    }
    let history = history.take();
    let records = history.acknowledged();
    let mut violations = net.violations();
    violations.extend(history.check(&logs));
    let (trace, steps) = trace.sum();
    Outcome { seed, trace, steps, records, plan: plan.to_vec(), violations }
}

async fn run_workload(
    machines: &mut [Machine],
    clients: &Clients,
    length: Duration,
    plan: &[Event],
) -> Result<Logs, String> {
    let begun = Instant::now();
    let started = timeout(TIMEOUT, try_join_all(machines.iter_mut().map(Machine::start))).await;
    started.map_err(|_| "timed out waiting for the cluster to form")??;
    clients.create_topic().await?;
    let mut tasks = Vec::new();
    for producer in 1..=3 {
        tasks.push(actix_rt::spawn(clients.clone().produce(producer)));
    }
    for member in 1..=2 {
        tasks.push(actix_rt::spawn(clients.clone().consume_in_group(member)));
    }
    tasks.push(actix_rt::spawn(clients.clone().read()));
    tasks.push(actix_rt::spawn(clients.clone().run_admin()));
    let lives = machines.iter_mut().zip(1..).map(async |(machine, host_id)| {
        for event in plan.iter().filter(|event| event.machine == host_id) {
            run_until(machine, begun + event.at).await?;
            machine.inject(event.fault).await?;
        }
        run_until(machine, begun + length).await
    });
    let lived = timeout(length + TIMEOUT, try_join_all(lives)).await;
    lived.map_err(|_| "timed out waiting for a broker to restart")??;

    clients.done.set(true);
    for task in tasks {
        let ended = timeout(TIMEOUT, task).await;
        ended
            .map_err(|_| "timed out waiting for a client to finish")?
            .map_err(|_| "a client panicked")??;
    }
    let logs = timeout(TIMEOUT, clients.read_all()).await;
    let logs = logs.map_err(|_| "timed out reading the logs")??;
    // let closed connections finish their cleanup
    tokio::time::sleep(Duration::from_secs(1)).await;
    if let [machine] = machines
        && machine.memory_in_use() != (0, 0)
    {
        return Err(format!(
            "memory budget leaked without clients: (bytes, waiters) = {:?}",
            machine.memory_in_use()
        ));
    }
    // written records must survive both a clean restart and a kill
    let again = machines.iter_mut().map(|machine| {
        let graceful = random().is_multiple_of(2);
        machine.inject(if graceful { Fault::Restart } else { Fault::Kill })
    });
    try_join_all(again).await?;
    let again = timeout(TIMEOUT, clients.read_all()).await;
    let again = again.map_err(|_| "timed out reading the logs after the final restart")??;
    clients.history.borrow_mut().compare(&logs, &again);
    Ok(logs)
}

/// Advances to `until`, restarting the broker whenever it reports a fatal error.
async fn run_until(machine: &mut Machine, until: Instant) -> Result<(), String> {
    loop {
        tokio::select! {
            biased;
            () = machine.wait_for_fatal_error() => {}
            () = sleep_until(until) => return Ok(()),
        }
        machine.kill().await;
        machine.start().await?;
    }
}

// Only builds with debug assertions can plant bugs.
#[cfg(all(test, debug_assertions))]
mod planted_tests;
#[cfg(test)]
mod tests;
