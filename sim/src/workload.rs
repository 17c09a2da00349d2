//! The workloads, each of which exercises one feature, and their names on the command line.

use std::fmt;
use std::str::FromStr;

/// A set of clients and the invariants of their results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Idempotent producers, a consumer group and record deletion on a plain topic.
    Records,
    /// Keyed records and tombstones on a compacted topic, with a cleaner that runs often.
    Compaction,
    /// Transactions across partitions and group offsets, and across the compacted topic if that
    /// workload runs too.
    Transactions,
    /// Members of a KIP-848 consumer group that join, leave and crash.
    Groups,
    /// A share group with delays, retries and dead letters.
    Queues,
    /// Brokers that join, die and fill up in a cluster with the balancer on. This replaces the
    /// operator's procedures, which rely on replicas staying where they are.
    Balancer,
    /// Tenants that create, administer and delete topics while they write to them, and a monitor
    /// that describes the cluster.
    Administration,
}

/// The workloads of clients, with their names.
pub const WORKLOADS: [(&str, Workload); 5] = [
    ("records", Workload::Records),
    ("compaction", Workload::Compaction),
    ("transactions", Workload::Transactions),
    ("groups", Workload::Groups),
    ("queues", Workload::Queues),
];

/// The workloads that run unless others are named. Adding one would change the run of every seed.
pub const DEFAULT_WORKLOADS: [Workload; 3] =
    [Workload::Records, Workload::Compaction, Workload::Transactions];

fn named() -> impl Iterator<Item = (&'static str, Workload)> {
    WORKLOADS
        .into_iter()
        .chain([("balancer", Workload::Balancer), ("administration", Workload::Administration)])
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(named().find(|(_, it)| it == self).map_or("?", |(name, _)| name))
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = named().find(|(known, _)| *known == name).map(|(_, it)| it);
        let known = named().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
        found.ok_or_else(|| format!("unknown workload {name:?}; expected one of: {known}"))
    }
}
