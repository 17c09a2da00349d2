//! Scenarios: runs whose faults are triggered by conditions instead of being drawn from a seed.
//!
//! A scenario brings about a situation that random faults rarely reach, and the checks of an
//! ordinary run judge the result. The seed only varies latencies and settings, so a scenario
//! survives changes to the broker's timing.
//!
//! | module | contents |
//! |---|---|
//! | `driver` | the steps that scenarios are made of |
//! | `failover` | leaders and coordinators that are replaced at a bad moment |
//! | `losses` | replicas that lose data |
//! | `damage` | batches that are damaged before their acknowledgement |
//! | `single` | the storage of a single broker |
//! | `compaction` | replicas that miss what the others compact |
//! | `transactions` | commits that are held up or lose power |
//! | `queues` | the delivery state of a share group |
//! | `startup` | nodes that have trouble rejoining their cluster |

#![cfg_attr(not(debug_assertions), expect(dead_code, reason = "no bugs can be planted"))]

pub(crate) mod compaction;
pub(crate) mod damage;
mod driver;
pub(crate) mod failover;
pub(crate) mod losses;
pub(crate) mod queues;
pub(crate) mod single;
pub(crate) mod startup;
pub(crate) mod transactions;

use std::sync::Arc;
use std::time::Duration;

use driver::Driver;
use futures_util::future::LocalBoxFuture;

use crate::check::history::Logs;
use crate::check::observer;
use crate::cluster::Cluster;
use crate::plan::ALL_MACHINES;
use crate::run_config::RunConfig;
use crate::{Event, Fault, Options, Outcome, Workload, conclude, on_simulation_thread, phases};

/// The number of seeds within which a scenario must reach its situation.
const ATTEMPTS: usize = 12;

/// Why a scenario ends early.
#[derive(Debug)]
enum Stop {
    /// An invariant does not hold.
    Violation(String),
    /// This precondition was not met, so the run shows nothing.
    Missed(&'static str),
}

impl From<String> for Stop {
    fn from(violation: String) -> Self {
        Self::Violation(violation)
    }
}

type Step<T = ()> = Result<T, Stop>;

/// Gives up this seed unless the precondition `what` is met.
fn require(what: &'static str, is_met: bool) -> Step {
    if is_met { Ok(()) } else { Err(Stop::Missed(what)) }
}

type Script = dyn for<'a> Fn(&'a Driver<'a>) -> LocalBoxFuture<'a, Step> + Send + Sync;

/// A cluster, and the steps that are taken on it. They must leave all nodes running.
#[derive(Clone)]
pub(crate) struct Scenario {
    options: Options,
    /// The faults that the nodes are configured for. Nothing injects them.
    plan: Vec<Event>,
    /// Whether the settings of a seed suit the scenario.
    suits: fn(&RunConfig) -> bool,
    /// Whether leaders must fsync before they commit, or must not; `None` if either will do.
    leader_syncs: Option<bool>,
    script: Arc<Script>,
}

impl Scenario {
    fn new(
        machines: u8,
        script: impl AsyncFn(&Driver<'_>) -> Step + Copy + Send + Sync + 'static,
    ) -> Self {
        let scenario = Self {
            options: Options { machines, ..crate::tests::options(&[], &[Workload::Records]) },
            plan: Vec::new(),
            suits: |config| config.retention.is_none(),
            leader_syncs: None,
            script: Arc::new(move |driver| Box::pin(async move { script(driver).await })),
        };
        // without any planned fault, the clients report every error as a violation
        scenario.configured_for(Fault::Kill)
    }

    fn configured_for(mut self, fault: Fault) -> Self {
        self.plan.push(Event { at: Duration::ZERO, fault, machine: ALL_MACHINES });
        self
    }

    /// Adds three controller-only voters, so that no fault of the brokers affects the quorum.
    fn with_separate_quorum(self) -> Self {
        self.configured_for(Fault::ControllerOnly)
    }

    /// Selects the topics, settings and final checks of `workload`, but does not start its clients.
    fn with_workload(mut self, workload: Workload) -> Self {
        self.options.workloads = vec![workload];
        self
    }

    fn with_settings(self, suits: fn(&RunConfig) -> bool) -> Self {
        Self { suits, ..self }
    }

    fn with_leader_fsync(self, is_enabled: bool) -> Self {
        Self { leader_syncs: Some(is_enabled), ..self }
    }

    /// The seeds to try. Only even ones give a separate quorum, or a single broker that fsyncs.
    pub(crate) fn seeds(&self) -> impl Iterator<Item = u64> {
        let suits = |seed: &u64| {
            let config = RunConfig::draw(*seed, &self.plan, &self.options);
            (self.suits)(&config) && self.leader_syncs.is_none_or(|it| it == config.leader_syncs)
        };
        (first_seed().next_multiple_of(2)..).step_by(2).filter(suits).take(ATTEMPTS)
    }

    /// Calls `first` on the simulation thread, and runs the scenario there. Returns `None` if the
    /// run has neither reached its situation nor violated anything.
    pub(crate) fn run_after(
        &self,
        first: impl FnOnce() + Send + 'static,
        seed: u64,
    ) -> Option<Outcome> {
        let scenario = self.clone();
        let outcome = on_simulation_thread(seed, async move || {
            first();
            let cluster = Cluster::new(seed, &scenario.options, &scenario.plan);
            let result = Box::pin(scenario.run_phases(&cluster)).await;
            match &result {
                Ok(_) => {}
                Err(Stop::Violation(what)) => cluster.env.add_violation(what.clone()),
                Err(Stop::Missed(what)) => println!("seed {seed} misses a precondition: {what}"),
            }
            let is_complete = result.is_ok();
            let outcome = conclude(&cluster, &scenario.plan, result.ok()).await;
            (is_complete || !outcome.violations.is_empty()).then_some(outcome)
        });
        outcome.unwrap_or_else(|why| panic!("seed {seed}: {why}"))
    }

    async fn run_phases(&self, cluster: &Cluster) -> Step<Logs> {
        cluster.start().await?;
        let phases = async {
            let driver = Driver::start(cluster).await?;
            (self.script)(&driver).await?;
            driver.finish().await?;
            Ok(phases::verify(cluster).await?)
        };
        tokio::select! {
            biased;
            Err(error) = cluster.supervise() => Err(error.into()),
            Err(error) = observer::watch(&cluster.env) => Err(error.into()),
            logs = phases => logs,
        }
    }

    /// Asserts that the situation occurs, and that it violates no invariant.
    pub(crate) fn assert_holds(&self) {
        let outcome = self.seeds().find_map(|seed| self.run_after(|| {}, seed));
        let outcome = outcome.expect("the scenario reaches its situation");
        assert!(outcome.violations.is_empty(), "{outcome:#?}");
    }
}

/// Where scenarios and searches start. Any value of `OTTLA_SIM_FIRST_SEED` must pass the tests.
pub(crate) fn first_seed() -> u64 {
    std::env::var("OTTLA_SIM_FIRST_SEED").map_or(0, |seed| seed.parse().expect("a number"))
}
