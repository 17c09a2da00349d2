//! `ottla sim`: runs whole brokers on one thread, with faults derived from a seed.

use std::io::IsTerminal;
use std::ops::Range;
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use ottla_sim::{
    Coverage, DEFAULT_WORKLOADS, FAULTS, Fault, MAX_BROKERS, Options, Outcome, WORKLOADS, Workload,
};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::{Output, print};

/// The maximum number of seeds run in parallel.
const MAX_PARALLEL: usize = 64;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// The seed that determines the whole run; random by default
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// A range of seeds, such as 0..1000 (end exclusive); uses all CPUs
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Run all seeds even if some fail, and print one line for each that does
    #[arg(long)]
    keep_going: bool,
    /// Let each seed draw its own nodes, roles, workloads, settings and a few kinds of fault
    #[arg(long, conflicts_with_all = ["minutes", "brokers", "faults", "workloads"])]
    #[arg(conflicts_with_all = ["zookeeper", "backup"])]
    swarm: bool,
    /// How long faults are injected, in simulated minutes
    #[arg(long, value_name = "M", default_value = "1", value_parser = minutes)]
    minutes: f64,
    /// The number of brokers; several form a cluster
    #[arg(long, value_name = "N", default_value = "1", value_parser = brokers)]
    brokers: u8,
    /// The faults to inject: all, none, or a comma-separated list of kill, power, restart, reset,
    /// silence, slow-disk, full-disk, broken-disk, rot, gap, dirs, pause, cut, new-disks, clock,
    /// lose-tail, stop-all, kill-all, power-all, swapped-names, min-isr, reassign, delete-records,
    /// create-topics, delete-topics, voters, add-broker, remove-broker, restore-node, restore-logs,
    /// duplicate-id, wipe-disk, wipe-partition, flip-bits, lose-segments, two-elections,
    /// controller-only, bootstrap-servers, metadata-dir, late-names, slow-link and distant-link;
    /// with --zookeeper also zk-down, zk-expire, zk-lose, zk-wipe and kill-bridge; with --backup
    /// also stale-copy. The list may also have those that all leaves out: panic, hang,
    /// damage-indexes, elect, flip-headers, bad-sector, lose-metadata and old-level
    #[arg(long, value_name = "LIST", default_value = "all")]
    faults: Faults,
    /// The workloads to run: all, or a comma-separated list of records, compaction, transactions,
    /// groups and queues. The list may also have administration and, in a cluster, balancer
    #[arg(long, value_name = "LIST", default_value = "records,compaction,transactions")]
    workloads: Workloads,
    /// Form the cluster through a simulated ZooKeeper, and write commands there as old tools do
    #[arg(long)]
    zookeeper: bool,
    /// Back up and offload to a simulated bucket that fails at times; then delete all disks and
    /// restore. Leaves out the faults that edit files, lose all copies or change the set of nodes
    #[arg(long, conflicts_with = "zookeeper")]
    backup: bool,
    /// Write the brokers' logs at this level and above to stderr, with simulated timestamps
    #[arg(long, value_name = "LEVEL")]
    log: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// The upper limit of `--minutes`: one year. A larger value is assumed to be a typo.
const MAX_MINUTES: f64 = 525_600.0;

fn minutes(text: &str) -> Result<f64, String> {
    let minutes = text.parse().ok().filter(|minutes| *minutes > 0.0 && *minutes <= MAX_MINUTES);
    minutes.ok_or_else(|| format!("expected a number above 0 and at most {MAX_MINUTES}"))
}

fn brokers(text: &str) -> Result<u8, String> {
    let brokers = text.parse().ok().filter(|brokers| (1..=MAX_BROKERS).contains(brokers));
    brokers.ok_or_else(|| format!("1 to {MAX_BROKERS} brokers can be simulated"))
}

#[derive(Clone, Debug)]
struct Seeds(Range<u64>);

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ends =
            text.split_once("..").and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
        match ends {
            Some((first, end)) if first < end => Ok(Self(first..end)),
            _ => Err("expected a range such as 0..1000".to_owned()),
        }
    }
}

#[derive(Clone, Debug)]
struct Faults(Vec<Fault>);

impl FromStr for Faults {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "all" => Ok(Self(FAULTS.iter().map(|(_, fault)| *fault).collect())),
            "none" => Ok(Self(Vec::new())),
            list => {
                list.split(',').map(|name| name.trim().parse()).collect::<Result<_, _>>().map(Self)
            }
        }
    }
}

#[derive(Clone, Debug)]
struct Workloads(Vec<Workload>);

impl FromStr for Workloads {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "all" => Ok(Self(WORKLOADS.iter().map(|(_, workload)| *workload).collect())),
            list => {
                list.split(',').map(|name| name.trim().parse()).collect::<Result<_, _>>().map(Self)
            }
        }
    }
}

impl Arguments {
    fn options(&self, seed: u64) -> Options {
        if self.swarm {
            return Options::swarm(seed);
        }
        Options {
            length: Duration::try_from_secs_f64(self.minutes * 60.0).unwrap_or_default(),
            faults: self.faults.0.clone(),
            machines: self.brokers,
            workloads: self.workloads.0.clone(),
            zookeeper: self.zookeeper,
            backup: self.backup,
            is_swarm: false,
        }
    }
}

/// The results of a range of seeds.
#[derive(Default)]
struct Sweep {
    /// The last run that held.
    held: Option<Outcome>,
    broken: Vec<Outcome>,
    coverage: Coverage,
}

/// Runs the simulation. The exit code is 1 if an invariant is violated.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode, Failure> {
    if let Some(level) = &arguments.log {
        crate::logging::start_simulated(level)?;
    }
    let seeds = match (&arguments.seeds, arguments.seed) {
        (Some(Seeds(seeds)), _) => seeds.clone(),
        (None, Some(seed)) => seed..seed.saturating_add(1),
        (None, None) => {
            let (_, any) = uuid::Uuid::new_v4().as_u64_pair();
            let any = any % 1_000_000_000;
            any..any + 1
        }
    };
    let begun = Instant::now();
    let Sweep { held, mut broken, coverage } = all(&seeds, arguments);
    let took = begun.elapsed();
    broken.sort_by_key(|run| run.seed);
    let failures: Vec<_> = broken.iter().map(|run| run.seed).collect();
    let result = |holds: bool, run: Option<&Outcome>| {
        let seeds = json!({"first": seeds.start, "end": seeds.end});
        let run = run.map(|run| document(run, arguments));
        let seconds = took.as_secs_f64();
        json!({
            "holds": holds,
            "seeds": seeds,
            "seconds": seconds,
            "run": run,
            "failed": failures,
            "unsent_requests": coverage.unsent_requests(),
            "untaken_branches": coverage.untaken_branches(),
        })
    };
    let is_sweep = arguments.swarm && seeds.end - seeds.start > 1;
    let gaps = if is_sweep { unreached(&coverage) } else { String::new() };
    let Some(broken) = broken.into_iter().next() else {
        let only = held.as_ref().filter(|_| seeds.end - seeds.start == 1);
        arguments.output.print(&(gaps + &summary(only, &seeds, took)), &result(true, only))?;
        return Ok(ExitCode::SUCCESS);
    };
    if arguments.keep_going {
        let (Range { start, end }, count) = (&seeds, failures.len());
        let text = format!("seeds {start}..{end}: {count} broken; {:.1} s\n", took.as_secs_f64());
        arguments.output.print(&(gaps + &text), &result(false, Some(&broken)))?;
        return Ok(ExitCode::FAILURE);
    }
    // Minimising reruns the failing seed with fewer faults. Skip that with `--log`, so that the
    // report describes the same run as the log.
    let options = arguments.options(broken.seed);
    let shown = match arguments.log {
        Some(_) => broken,
        None => ottla_sim::minimize(broken, &options),
    };
    arguments.output.print(&failure(&shown, arguments), &result(false, Some(&shown)))?;
    Ok(ExitCode::FAILURE)
}

/// Runs all seeds or, without `--keep-going`, until one violates an invariant.
fn all(seeds: &Range<u64>, arguments: &Arguments) -> Sweep {
    let count = seeds.end - seeds.start;
    let progress = match count > 1 && std::io::stderr().is_terminal() {
        true => ProgressBar::new(count),
        false => ProgressBar::hidden(),
    };
    let next = AtomicU64::new(seeds.start);
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_PARALLEL);
    let found = parking_lot::Mutex::new(Sweep::default());
    let work = || {
        while arguments.keep_going || found.lock().broken.is_empty() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let outcome = ottla_sim::run(seed, &arguments.options(seed));
            progress.inc(1);
            let mut found = found.lock();
            found.coverage.add(&outcome.coverage);
            let Some(violation) = outcome.violations.first() else {
                found.held = Some(outcome);
                continue;
            };
            if arguments.keep_going && arguments.output == Output::Table {
                let line =
                    format!("seed {seed}: {violation}; again: {}\n", command(seed, arguments));
                // A failure to write is reported with the summary.
                _ = progress.suspend(|| print(&line));
            }
            found.broken.push(outcome);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads.min(usize::try_from(count).unwrap_or(usize::MAX)) {
            scope.spawn(work);
        }
        work();
    });
    progress.finish_and_clear();
    found.into_inner()
}

/// Lists what no run has reached, and so what the sweep says nothing about.
fn unreached(coverage: &Coverage) -> String {
    let mut text = String::new();
    let requests = coverage.unsent_requests();
    if !requests.is_empty() {
        text += &format!("request types never sent: {}\n", requests.join(", "));
    }
    for branch in coverage.untaken_branches() {
        text += &format!("branch never taken: {branch}\n");
    }
    text
}

fn summary(only: Option<&Outcome>, seeds: &Range<u64>, took: Duration) -> String {
    match only {
        Some(one) => format!(
            "seed {}: all holds; {} faults, {} records stored, {} steps, trace {:016x}, {:.1} s\n",
            one.seed,
            one.plan.len(),
            one.records,
            one.steps,
            one.trace,
            took.as_secs_f64()
        ),
        None => format!(
            "seeds {}..{}: all holds; {:.1} s\n",
            seeds.start,
            seeds.end,
            took.as_secs_f64()
        ),
    }
}

fn failure(broken: &Outcome, arguments: &Arguments) -> String {
    let mut text = format!("seed {}: broken\n", broken.seed);
    for violation in broken.violations.iter().take(20) {
        text += &format!("  {violation}\n");
    }
    if arguments.swarm {
        text += "what was drawn:\n";
        for line in &broken.setup {
            text += &format!("  {line}\n");
        }
    }
    text += "its faults:\n";
    for event in &broken.plan {
        text += &format!("  {event}\n");
    }
    text += "what happened:\n";
    for action in &broken.actions {
        text += &format!("  {action}\n");
    }
    text + &format!("again: {}\n", command(broken.seed, arguments))
}

fn document(run: &Outcome, arguments: &Arguments) -> Value {
    json!({
        "seed": run.seed,
        "trace": format!("{:016x}", run.trace),
        "steps": run.steps,
        "records": run.records,
        "transactions": run.transactions,
        "compacted": run.compacted,
        "commands": run.commands,
        "setup": run.setup,
        "faults": run.plan.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "actions": run.actions,
        "violations": run.violations,
        "command": command(run.seed, arguments),
    })
}

/// Returns the command that reproduces a seed's run.
fn command(seed: u64, arguments: &Arguments) -> String {
    if arguments.swarm {
        return format!("ottla sim --swarm --seed {seed}");
    }
    let Arguments { minutes, brokers, .. } = arguments;
    let mut text = format!("ottla sim --seed {seed} --minutes {minutes}");
    let Faults(faults) = &arguments.faults;
    if *faults != FAULTS.map(|(_, fault)| fault) {
        let names: Vec<_> = faults.iter().map(Fault::to_string).collect();
        let list = if names.is_empty() { "none".to_owned() } else { names.join(",") };
        text += &format!(" --faults {list}");
    }
    let Workloads(workloads) = &arguments.workloads;
    if *workloads != DEFAULT_WORKLOADS {
        let names: Vec<_> = workloads.iter().map(Workload::to_string).collect();
        text += &format!(" --workloads {}", names.join(","));
    }
    if *brokers > 1 {
        text += &format!(" --brokers {brokers}");
    }
    if arguments.backup {
        text += " --backup";
    }
    if arguments.zookeeper {
        text += " --zookeeper";
    }
    text
}
