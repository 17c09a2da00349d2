//! The supervised actors of a node. The report travels as JSON.

use serde::{Deserialize, Serialize};

/// The actors of a node; counts are since its start.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActorReport {
    /// The actors, grouped by the first word of their names.
    pub kinds: Vec<ReportedKind>,
    /// The most recent failures.
    pub failures: Vec<ReportedExit>,
}

impl ActorReport {
    /// The tagged field of DescribeCluster that carries the report. In the request, it holds a text
    /// that the names of the listed actors must contain.
    pub const TAG: i32 = 1_020;
}

/// The actors of one kind.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedKind {
    /// The first word of their names.
    pub kind: String,
    /// How many are running.
    pub running: i64,
    /// How often they were restarted.
    pub restarts: u64,
    /// How many have failed permanently.
    pub failed: u64,
    /// How often those that are still supervised have been woken.
    pub polls: u64,
    /// The most restarted ones, and then the busiest.
    pub actors: Vec<ReportedActor>,
}

/// One actor.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedActor {
    /// Its name in log lines.
    pub name: String,
    /// The core that it belongs to.
    pub core: usize,
    /// False while it waits for its start or restart.
    pub running: bool,
    /// How often it was restarted.
    pub restarts: u64,
    /// How often messages or timers have woken it.
    pub polls: u64,
    /// The capacity of its mailbox, in messages.
    pub mailbox_capacity: usize,
    /// How long it took just now to be scheduled and to drain its mailbox.
    pub mailbox_wait_us: u64,
}

/// An unexpected exit.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedExit {
    /// The actor's name.
    pub name: String,
    /// Why it stopped.
    pub reason: String,
    /// When, in milliseconds since the epoch.
    pub time_ms: i64,
}
