//! Whole brokers and their clients on one thread, under faults that follow from a seed.
//!
//! What runs are the actors and clients that are shipped. Their machine is simulated: time passes
//! when nobody has anything left to do, the disk keeps written and synced bytes apart, connections
//! take their time and break. The same seed gives the same run, down to each byte written; the
//! [trace](Outcome::trace) says so. What clients were told is compared with what is there at the
//! end.
//!
//! | file | what it is |
//! |---|---|
//! | `plan` | which faults come when |
//! | `shape` | what kind of broker and clients it is |
//! | `machine` | a machine with a broker on it, and what can happen to both |
//! | `disk`, `net`, `line` | what the machine is made of |
//! | `clients` | producers, readers and members of a group |
//! | `history` | what clients were told, and what must hold of it |
//! | `wire` | requests and answers on a connection, and what must hold of them |
//! | `shorten` | the fewest faults that still break something |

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

/// When every run begins: the first of January 2026.
pub const BEGINNING: Tick = Tick { monotonic_ms: 1_000_000, wall_ms: 1_767_225_600_000 };

/// How long clients may take to come to an end once all is well again.
const PATIENCE: Duration = Duration::from_secs(600);

/// What to simulate.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long faults come, in simulated time.
    pub length: Duration,
    /// Which.
    pub faults: Vec<Fault>,
    /// How many machines there are, each with a broker.
    pub machines: u8,
}

/// What came of one run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// From what it followed.
    pub seed: u64,
    /// The same for two runs that did the same.
    pub trace: u64,
    /// How many calls of the disk and pieces sent that stands for.
    pub steps: u64,
    /// Records that producers were told are stored.
    pub records: usize,
    /// The faults, in order.
    pub plan: Vec<Event>,
    /// What does not hold.
    pub violations: Vec<String>,
}

/// Simulates what follows from a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Outcome {
    run_after(|| {}, seed, options)
}

/// As [`run`], with something done first on the thread that simulates: what a test plants there is
/// in force for this run alone.
#[must_use]
pub fn run_after(first: impl FnOnce() + Send + 'static, seed: u64, options: &Options) -> Outcome {
    run_plan(first, seed, options, plan::draw(seed, options))
}

/// Simulates a seed with other faults than its own.
#[must_use]
fn run_plan(
    first: impl FnOnce() + Send + 'static,
    seed: u64,
    options: &Options,
    plan: Vec<Event>,
) -> Outcome {
    let (known, options) = (plan.clone(), options.clone());
    // a thread of its own has nothing left of the run before
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let thread = thread.spawn(move || {
        first();
        let system = actix_rt::System::with_tokio_rt(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            runtime.expect("a runtime without sockets needs nothing of the system")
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
        Err(error) => lost(&format!("the system gives no thread: {error}")),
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
    started.map_err(|_| "the brokers do not form a cluster")??;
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
    lived.map_err(|_| "a broker does not come back")??;

    clients.over.set(true);
    for task in tasks {
        let ended = timeout(PATIENCE, task).await;
        ended.map_err(|_| "a client waits for ever")?.map_err(|_| "a client panicked")??;
    }
    let logs = timeout(PATIENCE, clients.read_all()).await;
    let logs = logs.map_err(|_| "the logs cannot be read in time")??;
    // connections that were closed have their last turns
    tokio::time::sleep(Duration::from_secs(1)).await;
    if let [machine] = machines
        && machine.held() != (0, 0)
    {
        return Err(format!("without any client, {:?} is held", machine.held()));
    }
    // what was written is there, however the process ended
    let again = machines.iter_mut().map(|machine| {
        let in_order = random().is_multiple_of(2);
        machine.suffer(if in_order { Fault::Restart } else { Fault::Kill })
    });
    try_join_all(again).await?;
    let again = timeout(PATIENCE, clients.read_all()).await;
    let again = again.map_err(|_| "the logs cannot be read in time")??;
    clients.history.borrow_mut().compare(&logs, &again);
    Ok(logs)
}

/// Lets time pass; a broker that says that it cannot go on is started again.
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
