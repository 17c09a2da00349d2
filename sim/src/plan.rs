//! Which faults come when: a plan that follows from a seed.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::Options;

/// What can go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The broker's process dies; what it wrote stays.
    Kill,
    /// The machine loses power: of what was not synced any part may be left.
    Power,
    /// The broker is stopped in order and started again.
    Restart,
    /// Every connection is reset.
    Reset,
    /// One connection goes silent: answers arrive nowhere, perhaps requests neither, and nobody is
    /// told.
    Silence,
    /// The disk takes a hundred times as long for a few seconds.
    SlowDisk,
    /// The disk is full for a few seconds.
    FullDisk,
    /// The disk of one log directory can be neither read nor written for a few seconds; then it
    /// can, and the broker is started again.
    BrokenDisk,
    /// A bit of a file of records is another one for a few seconds.
    Rot,
    /// A file of records from the middle of a log is missing for a few seconds.
    Gap,
    /// The broker is started again with its log directories in another order, or with one more, and
    /// replicas are sent from one to another while clients go on.
    Dirs,
    /// The machine stands still for a few seconds, and does not notice.
    Pause,
    /// The machine comes back with new disks, which are empty.
    NewDisks,
    /// Nothing gets through between two machines for a few seconds, or only in one direction.
    Cut,
    /// The machine's time of day is set wrong, by up to half an hour either way.
    Clock,
}

impl Fault {
    /// Whether records may be gone from the machine that were not synced, or all.
    pub(crate) fn loses(self) -> bool {
        matches!(self, Self::Power | Self::NewDisks)
    }

    /// Whether it says something about a broker that is alone.
    fn concerns_one(self) -> bool {
        !matches!(self, Self::Pause | Self::Cut | Self::NewDisks)
    }
}

/// All of them, with their names.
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
        found.ok_or_else(|| format!("there is no fault {name:?}; there are: {known}"))
    }
}

/// A fault and when it comes, counted from the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// When.
    pub at: Duration,
    /// What.
    pub fault: Fault,
    /// To which machine, from 1 on.
    pub machine: u8,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s {} ({})", self.at.as_secs_f64(), self.fault, self.machine)
    }
}

/// Draws a plan for a run of some length: a fault each ten seconds or so, at times several at once.
pub(crate) fn draw(seed: u64, options: &Options) -> Vec<Event> {
    let Options { length, machines, .. } = *options;
    // a leader that lacks a segment hands the hole on to whoever has yet to fetch what was in it
    let fits = |fault: &&Fault| match machines {
        1 => fault.concerns_one(),
        _ => **fault != Fault::Gap,
    };
    let faults: Vec<_> = options.faults.iter().filter(fits).copied().collect();
    let mut dice = fastrand::Rng::with_seed(seed ^ 0x706c_616e);
    let mut plan = Vec::new();
    if faults.is_empty() {
        return plan;
    }
    // a second loss of power may take what the first has left unsynced, and new disks what others
    // have yet to copy
    let (one_loss, mut lost, mut emptied) = (machines > 1 && dice.bool(), false, false);
    let mut at = 0;
    let end = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    loop {
        at += if dice.u8(..) < 64 { dice.u64(1..200) } else { dice.u64(200..20_000) };
        if at >= end {
            return plan;
        }
        let fault = faults[dice.usize(..faults.len())];
        if fault == Fault::NewDisks && std::mem::replace(&mut emptied, true)
            || fault.loses() && std::mem::replace(&mut lost, true) && one_loss
        {
            continue;
        }
        let machine = if machines > 1 { dice.u8(1..=machines) } else { 1 };
        plan.push(Event { at: Duration::from_millis(at), fault, machine });
    }
}
