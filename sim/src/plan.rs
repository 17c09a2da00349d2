//! The fault schedule, derived from a seed.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::Options;

/// A kind of fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The broker process is killed. Everything it wrote survives.
    Kill,
    /// The machine loses power. Any part of the data that was not fsynced may be lost.
    Power,
    /// The broker shuts down gracefully and restarts.
    Restart,
    /// Every connection is reset.
    Reset,
    /// One connection silently drops responses, and possibly requests too.
    Silence,
    /// The disk is 100 times slower for a few seconds.
    SlowDisk,
    /// The disk is full for a few seconds.
    FullDisk,
    /// The disk of one log directory fails all I/O for a few seconds. Then it is repaired and the
    /// broker restarts.
    BrokenDisk,
    /// One bit of a segment file is flipped for a few seconds.
    Rot,
    /// A segment file from the middle of a log is missing for a few seconds.
    Gap,
    /// The broker restarts with its log directories reordered or with an additional one, and
    /// replicas move between them under client load.
    Dirs,
    /// The machine is paused for a few seconds without noticing.
    Pause,
    /// The machine restarts with new, empty disks.
    NewDisks,
    /// A network partition separates two machines for a few seconds, in one direction or both.
    Cut,
    /// The machine's wall clock is skewed by up to half an hour in either direction.
    Clock,
}

impl Fault {
    /// Whether the fault can lose the machine's unsynced records, or all of them.
    pub(crate) fn loses_data(self) -> bool {
        matches!(self, Self::Power | Self::NewDisks)
    }

    /// Whether the fault is meaningful for a single broker.
    fn applies_to_single_broker(self) -> bool {
        !matches!(self, Self::Pause | Self::Cut | Self::NewDisks)
    }
}

/// All faults, with their names.
pub const FAULTS: [(&str, Fault); 15] = [
    ("kill", Fault::Kill),
    ("power", Fault::Power),
    ("restart", Fault::Restart),
    ("reset", Fault::Reset),
    ("silence", Fault::Silence),
    ("slow-disk", Fault::SlowDisk),
    ("full-disk", Fault::FullDisk),
    ("broken-disk", Fault::BrokenDisk),
    ("rot", Fault::Rot),
    ("gap", Fault::Gap),
    ("dirs", Fault::Dirs),
    ("pause", Fault::Pause),
    ("cut", Fault::Cut),
    ("new-disks", Fault::NewDisks),
    ("clock", Fault::Clock),
];

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = FAULTS.iter().find(|(_, fault)| fault == self).map_or("?", |(name, _)| *name);
        f.write_str(name)
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = FAULTS.iter().find(|(known, _)| *known == name).map(|(_, fault)| *fault);
        let known = FAULTS.map(|(name, _)| name).join(", ");
        found.ok_or_else(|| format!("unknown fault {name:?}; expected one of: {known}"))
    }
}

/// A scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// The time of the fault, from the start of the run.
    pub at: Duration,
    /// The fault to inject.
    pub fault: Fault,
    /// The affected machine, numbered from 1.
    pub machine: u8,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s {} ({})", self.at.as_secs_f64(), self.fault, self.machine)
    }
}

/// Generates the fault schedule of a run: about one fault every ten seconds, sometimes several at
/// once.
pub(crate) fn draw(seed: u64, options: &Options) -> Vec<Event> {
    let Options { length, machines, .. } = *options;
    // never remove a segment (`Fault::Gap`) in a cluster: a leader would pass the gap on to
    // followers that have not fetched that range yet
    let fits = |fault: &&Fault| match machines {
        1 => fault.applies_to_single_broker(),
        _ => **fault != Fault::Gap,
    };
    let faults: Vec<_> = options.faults.iter().filter(fits).copied().collect();
    let mut rng = fastrand::Rng::with_seed(seed ^ 0x706c_616e);
    let mut plan = Vec::new();
    if faults.is_empty() {
        return plan;
    }
    // Limit the faults that lose data. A run has at most one `NewDisks`, since that may erase what
    // other brokers have not replicated yet. Half of the cluster runs (`one_loss`) have at most one
    // data-losing fault of any kind, since a second power loss may erase what was still unsynced
    // after the first.
    let (one_loss, mut lost, mut emptied) = (machines > 1 && rng.bool(), false, false);
    let mut at = 0;
    let end = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    loop {
        at += if rng.u8(..) < 64 { rng.u64(1..200) } else { rng.u64(200..20_000) };
        if at >= end {
            return plan;
        }
        let fault = faults[rng.usize(..faults.len())];
        if fault == Fault::NewDisks && std::mem::replace(&mut emptied, true)
            || fault.loses_data() && std::mem::replace(&mut lost, true) && one_loss
        {
            continue;
        }
        let machine = if machines > 1 { rng.u8(1..=machines) } else { 1 };
        plan.push(Event { at: Duration::from_millis(at), fault, machine });
    }
}
