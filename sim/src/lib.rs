//! Deterministic simulation: complete brokers and their clients on one thread, with faults derived
//! from a seed.
//!
//! The simulation runs the production actors and clients on simulated machines: time advances when
//! all tasks are idle, the disk distinguishes written from fsynced bytes, and connections have
//! latency and can fail. The same seed reproduces the same run, down to every byte written, as the
//! [trace](Outcome::trace) hash verifies. The results that clients received are checked against the
//! final logs.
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
mod disk;
mod history;
mod line;
mod machine;
mod net;
mod plan;
mod shape;
mod shorten;
mod trace;
mod wire;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use clients::Clients;
use futures_util::future::try_join_all;
use history::{History, Logs};
use line::Delay;
use machine::{Machine, Surroundings};
use net::{CLIENTS, Network, host};
use ottla_runtime::{SimulatedWorld, random};
use ottla_wire::base::Tick;
pub use plan::{Event, FAULTS, Fault};
use shape::Shape;
pub use shorten::shorten;
use tokio::time::{Instant, sleep_until, timeout};
use trace::Trace;

/// The start time of every run: 1 January 2026.
pub const BEGINNING: Tick = Tick { monotonic_ms: 1_000_000, wall_ms: 1_767_225_600_000 };

/// The timeout for clients to finish once the faults have stopped.
const PATIENCE: Duration = Duration::from_secs(600);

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
    /// The trace hash, equal for two runs that behaved identically.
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
pub fn run_after(first: impl FnOnce() + Send + 'static, seed: u64, options: &Options) -> Outcome {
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
        system.block_on(live(seed, &options, &plan))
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

async fn live(seed: u64, options: &Options, plan: &[Event]) -> Outcome {
    let trace = Trace::default();
    let world = Rc::new(SimulatedWorld::enter(seed, BEGINNING));
    let net = Network::new(Delay { least: 50, most: 2_000 }, trace.clone());
    let shape = Shape::draw(seed, plan, options.machines);
    let history = Rc::new(RefCell::new(History::new(shape.retention)));
    let places = 1..=options.machines;
    let brokers = places.clone().map(|place| format!("{}:{}", host(place), shape::CLIENTS));
    let clients = Clients {
        net: net.at(CLIENTS),
        bootstrap: brokers.collect::<Vec<_>>().join(","),
        history: Rc::clone(&history),
        over: Rc::default(),
        pace_ms: shape.pace_ms,
        is_calm: plan.is_empty(),
    };
    let (known, trace_of) = (Rc::clone(&history), trace.clone());
    let around = Surroundings { world, net: net.clone(), trace: trace_of, history: known, shape };
    let machines = places.map(|place| Machine::new((place, options.machines), &around));
    let mut machines: Vec<_> = machines.collect();
    let logs = match play(&mut machines, &clients, options.length, plan).await {
        Ok(logs) => logs,
        Err(error) => {
            history.borrow_mut().violate(error);
            Default::default()
        }
    };
    for machine in &mut machines {
        machine.kill().await;
    }
    let history = history.take();
    let records = history.acknowledged();
    let mut violations = net.complaints();
    violations.extend(history.check(&logs));
    let (trace, steps) = trace.sum();
    Outcome { seed, trace, steps, records, plan: plan.to_vec(), violations }
}

async fn play(
    machines: &mut [Machine],
    clients: &Clients,
    length: Duration,
    plan: &[Event],
) -> Result<Logs, String> {
    let begun = Instant::now();
    let started = timeout(PATIENCE, try_join_all(machines.iter_mut().map(Machine::start))).await;
    started.map_err(|_| "timed out waiting for the cluster to form")??;
    clients.create_topic().await?;
    let mut tasks = Vec::new();
    for producer in 1..=3 {
        tasks.push(actix_rt::spawn(clients.clone().produce(producer)));
    }
    for member in 1..=2 {
        tasks.push(actix_rt::spawn(clients.clone().take_part(member)));
    }
    tasks.push(actix_rt::spawn(clients.clone().read()));
    tasks.push(actix_rt::spawn(clients.clone().tend()));
    let lives = machines.iter_mut().zip(1..).map(async |(machine, place)| {
        for event in plan.iter().filter(|event| event.machine == place) {
            live_until(machine, begun + event.at).await?;
            machine.suffer(event.fault).await?;
        }
        live_until(machine, begun + length).await
    });
    let lived = timeout(length + PATIENCE, try_join_all(lives)).await;
    lived.map_err(|_| "timed out waiting for a broker to restart")??;

    clients.over.set(true);
    for task in tasks {
        let ended = timeout(PATIENCE, task).await;
        ended
            .map_err(|_| "timed out waiting for a client to finish")?
            .map_err(|_| "a client panicked")??;
    }
    let logs = timeout(PATIENCE, clients.read_all()).await;
    let logs = logs.map_err(|_| "timed out reading the logs")??;
    // let closed connections finish their cleanup
    tokio::time::sleep(Duration::from_secs(1)).await;
    if let [machine] = machines
        && machine.held() != (0, 0)
    {
        return Err(format!(
            "memory budget leaked without clients: (bytes, waiters) = {:?}",
            machine.held()
        ));
    }
    // written records must survive both a clean restart and a kill
    let again = machines.iter_mut().map(|machine| {
        let in_order = random().is_multiple_of(2);
        machine.suffer(if in_order { Fault::Restart } else { Fault::Kill })
    });
    try_join_all(again).await?;
    let again = timeout(PATIENCE, clients.read_all()).await;
    let again = again.map_err(|_| "timed out reading the logs after the final restart")??;
    clients.history.borrow_mut().compare(&logs, &again);
    Ok(logs)
}

/// Advances to `until`, restarting the broker whenever it reports a fatal error.
async fn live_until(machine: &mut Machine, until: Instant) -> Result<(), String> {
    loop {
        tokio::select! {
            biased;
            () = machine.lost() => {}
            () = sleep_until(until) => return Ok(()),
        }
        machine.kill().await;
        machine.start().await?;
    }
}

#[cfg(test)]
mod planted_tests;
#[cfg(test)]
mod tests;
