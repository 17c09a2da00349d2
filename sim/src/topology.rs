//! The nodes of a run: their roles, their addresses and how they find each other.

use std::fmt;

use crate::Options;
use crate::disk::METADATA_DIR;
use crate::fault::Fault;
use crate::links::LinkQuality;
use crate::names;
use crate::net::HostId;
use crate::plan::Event;
use crate::swarm::variation::Variation;
use crate::zookeeper;

/// The ports of the client listener and the controller listener.
pub(crate) const CLIENT_PORT: u16 = 9092;
pub(crate) const CONTROLLER_PORT: u16 = 9093;
/// The listener on which the team logs in, and its credentials.
pub(crate) const TEAM_PORT: u16 = 9094;
pub(crate) const TEAM_USER: &str = "team";
pub(crate) const TEAM_PASSWORD: &str = "secret";

/// The most brokers that a run can start with.
pub const MAX_BROKERS: u8 = 30;
/// A cluster with more brokers than this is large. It has three voters.
const LARGE_ABOVE: u8 = 12;
/// The most voters that any other cluster has.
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
/// A machine on which nothing listens.
pub(crate) const VACANT: HostId = 54;

/// The `process.roles` of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Roles {
    pub(crate) broker: bool,
    pub(crate) controller: bool,
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.broker, self.controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        })
    }
}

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
    pub(crate) has_metadata_dir: bool,
    /// Whether the metadata level starts at the floor, and rises only on request.
    pub(crate) holds_level: bool,
    has_team: bool,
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
            false if brokers > LARGE_ABOVE => vec![1, 2, 3],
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
            holds_level: has(Fault::OldLevel),
            has_team: Variation::draw(seed, options).has_team,
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.brokers > 1
    }

    pub(crate) fn is_large(&self) -> bool {
        self.brokers > LARGE_ABOVE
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

    /// Returns the `listeners` of a node with `roles` on `machine`.
    pub(crate) fn listeners(&self, machine: HostId, roles: Roles) -> String {
        let host = self.host(machine);
        let client = roles.broker.then(|| format!("PLAINTEXT://{host}:{CLIENT_PORT}"));
        let controller = roles.controller.then(|| format!("C://{host}:{CONTROLLER_PORT}"));
        let team = (roles.broker && self.has_team).then(|| format!("TEAM://{host}:{TEAM_PORT}"));
        client.into_iter().chain(controller).chain(team).collect::<Vec<_>>().join(",")
    }

    /// Returns the settings of the team's listener, if the run has one.
    pub(crate) fn team_settings(&self) -> Vec<(&'static str, String)> {
        if !self.has_team {
            return Vec::new();
        }
        let protocols = "PLAINTEXT:PLAINTEXT,C:PLAINTEXT,TEAM:SASL_PLAINTEXT";
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        let users = format!("{module} required user_{TEAM_USER}=\"{TEAM_PASSWORD}\";");
        vec![
            ("listener.security.protocol.map", protocols.to_owned()),
            ("listener.name.team.sasl.enabled.mechanisms", "PLAIN".to_owned()),
            ("listener.name.team.plain.sasl.jaas.config", users),
        ]
    }

    /// Returns the setting by which a node finds the voters. `machine_of` says where that node
    /// expects each, or leaves it out.
    pub(crate) fn voter_list(
        &self,
        machine_of: impl Fn(HostId) -> Option<HostId>,
    ) -> (&'static str, String) {
        let (key, prefix): (_, fn(HostId) -> String) = match self.discovers_voters {
            true => ("controller.quorum.bootstrap.servers", |_| String::new()),
            false => ("controller.quorum.voters", |id| format!("{id}@")),
        };
        let voter =
            |&id| Some(format!("{}{}:{CONTROLLER_PORT}", prefix(id), self.host(machine_of(id)?)));
        (key, self.voters.iter().filter_map(voter).collect::<Vec<_>>().join(","))
    }

    /// Returns the roles and addresses of the node with id `node`, running on `machine`.
    pub(crate) fn settings(&self, node: HostId, machine: HostId) -> Vec<(&'static str, String)> {
        let roles = Roles { broker: self.is_broker(node), controller: self.is_controller(node) };
        if !self.is_cluster() && !self.has_zookeeper {
            let roles = Roles { controller: false, ..roles };
            return vec![("listeners", self.listeners(machine, roles))];
        }
        let mut settings = vec![
            ("node.id", node.to_string()),
            ("controller.listener.names", "C".to_owned()),
            ("listeners", self.listeners(machine, roles)),
        ];
        settings.extend(match self.has_zookeeper {
            true => zookeeper::broker_settings(),
            false => [("process.roles", roles.to_string()), self.voter_list(Some)],
        });
        if self.has_metadata_dir {
            settings.push(("metadata.log.dir", METADATA_DIR.to_owned()));
        }
        if self.holds_level {
            settings.push(("ottla.metadata.level.auto.upgrade", "false".to_owned()));
        }
        settings
    }
}
