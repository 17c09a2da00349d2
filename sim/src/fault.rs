//! The kinds of fault, and their names on the command line.

use std::fmt;
use std::str::FromStr;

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
    /// A few supervised actors of any kind panic.
    Panic,
    /// Each disk call on a worker thread takes many seconds, for longer than a broker session.
    Hang,
    /// The broker restarts with damaged indexes, snapshots and checkpoints.
    DamageIndexes,
    /// One, two or all nodes are killed, and some lose unsynced data but keep their boot id.
    LoseTail,
    /// All nodes shut down gracefully, and return in any order.
    StopAll,
    /// All nodes are killed, and return in any order.
    KillAll,
    /// All machines lose power, and return in any order.
    PowerAll,
    /// The host names of two nodes resolve to each other's address for a few seconds.
    SwappedNames,
    /// The operator raises and lowers `min.insync.replicas`, also during an outage.
    MinIsr,
    /// The operator starts, replaces and cancels reassignments.
    Reassign,
    /// The operator deletes records, also while a broker is down.
    DeleteRecords,
    /// The operator creates topics through all brokers at once.
    CreateTopics,
    /// The operator deletes a topic and may create it again, also while a broker is down.
    DeleteTopics,
    /// The operator removes a voter and adds it again.
    Voters,
    /// The operator starts a new broker and moves replicas to it.
    AddBroker,
    /// The operator drains, stops and unregisters a broker.
    RemoveBroker,
    /// The operator restores all directories of a node from a backup.
    RestoreNode,
    /// The operator restores log directories from a backup, but not the metadata log.
    RestoreLogs,
    /// The operator starts a second process with the id of a node.
    DuplicateId,
    /// The operator empties one log directory of a node, or all its directories.
    WipeDisk,
    /// The operator removes the directory of one replica.
    WipePartition,
    /// Bits flip in closed segments of one broker, and stay so unless the cluster repairs them.
    FlipBits,
    /// One broker loses closed segments, or their last batches, for good.
    LoseSegments,
    /// Two leaders in a row die with uncommitted records, and then their successor loses power.
    TwoElections,
    /// The operator hands the leadership round quickly, while links stall for moments.
    Elect,
    /// A broker is killed, and a bit flips in a batch header in the last segment of its logs.
    FlipHeaders,
    /// One sector of a closed segment cannot be read until the segment is replaced.
    BadSector,
    /// A node loses only its metadata log, and is started as its refusal advises.
    LoseMetadata,
    /// One or all voters are nodes without the broker role.
    ControllerOnly,
    /// The nodes have `controller.quorum.bootstrap.servers` instead of a voter list.
    BootstrapServers,
    /// The metadata log has a directory of its own.
    MetadataDir,
    /// A node's host name resolves only while it runs, and only some time after its start.
    LateNames,
    /// The links of one node, or of all, carry 10 Mbit/s.
    SlowLink,
    /// The links of one node, or of all, have a round-trip time of 300 ms.
    DistantLink,
    /// The metadata level is that of the previous release. In the swarm, it may rise in mid-run.
    OldLevel,
    /// ZooKeeper is killed or loses power, and returns at once or after several seconds.
    ZkDown,
    /// A broker cannot reach ZooKeeper for about as long as its session lasts.
    ZkExpire,
    /// For a few seconds, ZooKeeper drops connections just before or just after a broker's write.
    ZkLose,
    /// ZooKeeper restarts without its data, or a tool removes a whole subtree.
    ZkWipe,
    /// The broker that runs the bridge is killed right after a tool has written a command.
    KillBridge,
    /// A copy of all disks runs beside the cluster, with the same bucket.
    StaleCopy,
}

/// What a fault applies to, which decides how it is scheduled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// One machine, independently of the others.
    Machine,
    /// The cluster: a procedure of several steps that the operator runs, one procedure at a time.
    Operator,
    /// The layout of the cluster, for the whole run.
    Topology,
    /// The ZooKeeper server or the bridge, in runs that have them.
    ZooKeeper,
    /// The bucket, in runs that have one.
    Bucket,
}

impl Fault {
    /// Returns the fault's scope. The variants are declared in the order of their scopes.
    pub(crate) fn scope(self) -> Scope {
        if self < Self::LoseTail {
            Scope::Machine
        } else if self < Self::ControllerOnly {
            Scope::Operator
        } else if self < Self::ZkDown {
            Scope::Topology
        } else if self < Self::StaleCopy {
            Scope::ZooKeeper
        } else {
            Scope::Bucket
        }
    }

    /// Whether the fault hits only ZooKeeper or the bucket, so that clients must not notice it.
    pub(crate) fn spares_brokers(self) -> bool {
        matches!(self.scope(), Scope::ZooKeeper | Scope::Bucket) && self != Self::KillBridge
    }

    /// Whether this machine fault can lose the machine's unsynced records, or all of them.
    pub(crate) fn loses_data(self) -> bool {
        matches!(self, Self::Power | Self::NewDisks)
    }

    /// Whether the fault leaves every file as the broker wrote it, and the page cache too.
    pub(crate) fn spares_disks(self) -> bool {
        let hits_processes = matches!(
            self,
            Self::Kill | Self::Restart | Self::KillAll | Self::StopAll | Self::Panic
        );
        let hits_network = matches!(self, Self::Reset | Self::Silence | Self::Cut);
        let hits_time = matches!(self, Self::Pause | Self::SlowDisk | Self::Hang | Self::Clock);
        hits_processes
            || hits_network
            || hits_time
            || matches!(self.scope(), Scope::Topology | Scope::Bucket)
    }

    /// Whether the fault can lose or change bytes on a disk, and so explains an alarm.
    pub(crate) fn damages_files(self) -> bool {
        let is_request = matches!(
            self,
            Self::MinIsr
                | Self::Reassign
                | Self::DeleteRecords
                | Self::CreateTopics
                | Self::DeleteTopics
                | Self::Voters
                | Self::AddBroker
                | Self::RemoveBroker
                | Self::Elect
        );
        let keeps_bytes = matches!(self, Self::FullDisk | Self::Dirs | Self::SwappedNames);
        !(self.spares_disks() || is_request || keeps_bytes || self.scope() == Scope::ZooKeeper)
    }

    /// Whether the fault's effects can last long after its injection has returned.
    pub(crate) fn lingers(self) -> bool {
        let slows_disk = matches!(self, Self::SlowDisk | Self::Hang);
        let stalls_connections = matches!(self, Self::Silence | Self::Cut | Self::DuplicateId);
        slows_disk || stalls_connections || self.scope() == Scope::ZooKeeper
    }

    /// Whether runs with a bucket have this fault. Their checks need a fixed set of nodes that
    /// keeps every acknowledged record, and cannot tell a removed segment from an offloaded one.
    pub(crate) fn applies_with_backup(self) -> bool {
        let is_request = matches!(
            self,
            Self::Reassign | Self::DeleteRecords | Self::CreateTopics | Self::DeleteTopics
        );
        match self.scope() {
            Scope::Machine => !matches!(self, Self::Rot | Self::Gap | Self::DamageIndexes),
            _ => is_request || self.spares_disks(),
        }
    }

    /// Whether this machine fault is meaningful with this many brokers. A cluster gets
    /// `LoseSegments` instead of `Gap`, and must repair the gap itself.
    pub(crate) fn applies_to(self, brokers: u8) -> bool {
        match brokers {
            1 => !matches!(self, Self::Pause | Self::Cut | Self::NewDisks),
            _ => self != Self::Gap,
        }
    }
}

/// The faults that run unless others are named. Adding one would change the run of every seed.
pub const FAULTS: [(&str, Fault); 48] = [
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
    ("lose-tail", Fault::LoseTail),
    ("stop-all", Fault::StopAll),
    ("kill-all", Fault::KillAll),
    ("power-all", Fault::PowerAll),
    ("swapped-names", Fault::SwappedNames),
    ("min-isr", Fault::MinIsr),
    ("reassign", Fault::Reassign),
    ("delete-records", Fault::DeleteRecords),
    ("create-topics", Fault::CreateTopics),
    ("delete-topics", Fault::DeleteTopics),
    ("voters", Fault::Voters),
    ("add-broker", Fault::AddBroker),
    ("remove-broker", Fault::RemoveBroker),
    ("restore-node", Fault::RestoreNode),
    ("restore-logs", Fault::RestoreLogs),
    ("duplicate-id", Fault::DuplicateId),
    ("wipe-disk", Fault::WipeDisk),
    ("wipe-partition", Fault::WipePartition),
    ("flip-bits", Fault::FlipBits),
    ("lose-segments", Fault::LoseSegments),
    ("two-elections", Fault::TwoElections),
    ("controller-only", Fault::ControllerOnly),
    ("bootstrap-servers", Fault::BootstrapServers),
    ("metadata-dir", Fault::MetadataDir),
    ("late-names", Fault::LateNames),
    ("slow-link", Fault::SlowLink),
    ("distant-link", Fault::DistantLink),
    ("zk-down", Fault::ZkDown),
    ("zk-expire", Fault::ZkExpire),
    ("zk-lose", Fault::ZkLose),
    ("zk-wipe", Fault::ZkWipe),
    ("kill-bridge", Fault::KillBridge),
    ("stale-copy", Fault::StaleCopy),
];

/// The faults that run only in the swarm, or if they are named.
const SWARM_FAULTS: [(&str, Fault); 8] = [
    ("panic", Fault::Panic),
    ("hang", Fault::Hang),
    ("damage-indexes", Fault::DamageIndexes),
    ("elect", Fault::Elect),
    ("flip-headers", Fault::FlipHeaders),
    ("bad-sector", Fault::BadSector),
    ("lose-metadata", Fault::LoseMetadata),
    ("old-level", Fault::OldLevel),
];

/// All faults, with their names.
pub(crate) fn named() -> impl Iterator<Item = (&'static str, Fault)> {
    FAULTS.into_iter().chain(SWARM_FAULTS)
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(named().find(|(_, fault)| fault == self).map_or("?", |(name, _)| name))
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = named().find(|(known, _)| *known == name).map(|(_, fault)| fault);
        let known = named().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
        found.ok_or_else(|| format!("unknown fault {name:?}; expected one of: {known}"))
    }
}
