//! The nodes of a run: their roles, their addresses and how they find each other.

use crate::Options;
use crate::disk::ROOT;
use crate::fault::Fault;
use crate::links::LinkQuality;
use crate::names;
use crate::net::HostId;
use crate::plan::Event;
use crate::zookeeper;

/// The ports of the client listener and the controller listener.
pub(crate) const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

/// The most voters that a large cluster has.
const MAX_VOTERS: u8 = 5;

/// The machine of the broker that the operator may add.
pub(crate) const SPARE: HostId = 49;
/// The machine on which the operator may start a second process with the id of another node.
pub(crate) const DUPLICATE: HostId = 50;
/// The machine of the ZooKeeper server.
pub(crate) const ZOOKEEPER: HostId = 51;
/// The machine on which a backup is opened for a drill.
pub(crate) const DRILL: HostId = 52;
/// The machine whose clock the copies of all nodes use.
pub(crate) const COPIES: HostId = 53;

/// The layout of a cluster. The brokers are numbered from 1, followed by controller-only nodes.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    /// The number of brokers at the start.
    pub(crate) brokers: u8,
    /// The configured voters, in ascending order.
    pub(crate) voters: Vec<HostId>,
    /// Whether the nodes have no voter list, but `controller.quorum.bootstrap.servers` or
    /// ZooKeeper.
    pub(crate) discovers_voters: bool,
    has_zookeeper: bool,
    /// Whether a node's name resolves only some time after its start.
    pub(crate) has_late_names: bool,
    pub(crate) links: LinkQuality,
    /// Whether the settings have host names instead of IP addresses.
    has_names: bool,
    has_metadata_dir: bool,
}

impl Topology {
    pub(crate) fn new(seed: u64, options: &Options, plan: &[Event]) -> Self {
        let brokers = options.machines;
        let machine = |fault| plan.iter().find(|it| it.fault == fault).map(|it| it.machine);
        let has = |fault| machine(fault).is_some();
        let voters = match has(Fault::ControllerOnly) {
            true if seed.is_multiple_of(2) => (brokers + 1..=brokers + 3).collect(),
            true => vec![1, 2, brokers + 1],
            false if options.zookeeper => (1..=brokers).collect(),
            // with an even number of brokers, the last one is not a voter
            false => (1..=MAX_VOTERS.min(brokers - u8::from(brokers.is_multiple_of(2)))).collect(),
        };
        Self {
            brokers,
            voters,
            discovers_voters: has(Fault::BootstrapServers) || options.zookeeper,
            has_zookeeper: options.zookeeper,
            has_late_names: has(Fault::LateNames),
            links: LinkQuality {
                slow: machine(Fault::SlowLink),
                distant: machine(Fault::DistantLink),
            },
            has_names: has(Fault::LateNames) || has(Fault::SwappedNames),
            has_metadata_dir: has(Fault::MetadataDir),
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.brokers > 1
    }

    /// The number of nodes at the start.
    pub(crate) fn size(&self) -> u8 {
        self.voters.iter().copied().fold(self.brokers, u8::max)
    }

    pub(crate) fn is_broker(&self, node: HostId) -> bool {
        node <= self.brokers || node == SPARE
    }

    /// Whether a node has the controller role. A new node can have it only without a voter list.
    pub(crate) fn is_controller(&self, node: HostId) -> bool {
        self.voters.contains(&node) || node == SPARE && self.discovers_voters
    }

    fn host(&self, machine: HostId) -> String {
        if self.has_names { names::name(machine) } else { names::address(machine) }
    }

    /// Returns the roles and addresses of the node with id `node`, running on `machine`.
    pub(crate) fn settings(&self, node: HostId, machine: HostId) -> Vec<(&'static str, String)> {
        let host = self.host(machine);
        let (mut roles, mut listeners) = (Vec::new(), Vec::new());
        if self.is_broker(node) {
            roles.push("broker");
            listeners.push(format!("PLAINTEXT://{host}:{CLIENT_PORT}"));
        }
        if !self.is_cluster() && !self.has_zookeeper {
            return vec![("listeners", listeners.join(","))];
        }
        if self.is_controller(node) {
            roles.push("controller");
            listeners.push(format!("C://{host}:{CONTROLLER_PORT}"));
        }
        let (key, prefix): (_, fn(HostId) -> String) = match self.discovers_voters {
            true => ("controller.quorum.bootstrap.servers", |_| String::new()),
            false => ("controller.quorum.voters", |id| format!("{id}@")),
        };
        let voter = |&id| format!("{}{}:{CONTROLLER_PORT}", prefix(id), self.host(id));
        let mut settings = vec![
            ("node.id", node.to_string()),
            ("controller.listener.names", "C".to_owned()),
            ("listeners", listeners.join(",")),
        ];
        settings.extend(match self.has_zookeeper {
            true => zookeeper::broker_settings(),
            false => [
                ("process.roles", roles.join(",")),
                (key, self.voters.iter().map(voter).collect::<Vec<_>>().join(",")),
            ],
        });
        if self.has_metadata_dir {
            settings.push(("metadata.log.dir", format!("{ROOT}/metadata")));
        }
        settings
    }
}
