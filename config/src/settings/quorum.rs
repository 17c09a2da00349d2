//! The settings of the controller quorum in a multi-node cluster.

use super::Settings;
use crate::error::SettingError;
use crate::listener::Listener;
use crate::values::Values;

pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const SERVERS: &str = "controller.quorum.bootstrap.servers";
const SESSION: &str = "broker.session.timeout.ms";
/// The name of the controller listener if `controller.listener.names` is not set.
pub(super) const DEFAULT_LISTENER_NAME: &str = "CONTROLLER";

/// This node's controller listeners.
#[derive(Clone, Copy)]
pub(super) struct ControllerListeners<'a> {
    /// The controller listeners in the `listeners` setting.
    pub(super) configured: &'a [Listener],
    /// The first controller listener in `advertised.listeners`.
    pub(super) advertised: Option<&'a Listener>,
}

/// This node's listeners for clients.
#[derive(Clone, Copy)]
pub(super) struct ClientListeners<'a> {
    pub(super) configured: &'a [Listener],
    pub(super) advertised: &'a [Listener],
    /// The name of the one that other brokers use.
    pub(super) inter_broker: &'a str,
}

/// How this node finds the controllers, and whether it is one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumSettings {
    /// The nodes of `controller.quorum.voters`, sorted by id.
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`: host and port of each.
    pub bootstrap: Vec<(String, u16)>,
    /// This node's controller listener; `None` for a broker that is not a voter.
    pub listener: Option<Listener>,
    /// The advertised address of the controller listener, if `advertised.listeners` has one.
    /// Port 0 stands for the port that is bound.
    pub advertised: Option<(String, u16)>,
    /// The name of the controller listener.
    pub name: String,
    /// How long a broker may miss heartbeats before it is fenced (`broker.session.timeout.ms`).
    pub session_timeout_ms: u64,
}

/// One node of `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Voter {
    /// The voter's `node.id`.
    pub id: i32,
    /// The host of the voter's controller listener.
    pub host: String,
    /// The port of the voter's controller listener.
    pub port: u16,
}

impl std::fmt::Display for Voter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { id, host, port } = self;
        if host.contains(':') {
            write!(f, "{id}@[{host}]:{port}")
        } else {
            write!(f, "{id}@{host}:{port}")
        }
    }
}

impl Voter {
    /// Creates a voter from its node id and controller address.
    #[must_use]
    pub fn new(id: i32, host: impl Into<String>, port: u16) -> Self {
        Self { id, host: host.into(), port }
    }

    fn parse(text: &str) -> Option<Self> {
        let (id, address) = text.trim().split_once('@')?;
        let (id, (host, port)) = (id.parse().ok()?, parse_address(address)?);
        (id >= 0).then_some(Self { id, host, port })
    }
}

fn parse_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let host = host.strip_prefix('[').map_or(Some(host), |host| host.strip_suffix(']'))?;
    Some((host.to_owned(), port.parse().ok()?)).filter(|(host, _)| !host.is_empty())
}

/// Parses each item of the list `key` with `parse`.
fn read_each<T>(
    values: &Values,
    key: &str,
    allowed: &'static str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, SettingError> {
    let texts: Vec<String> = values.read(key)?;
    let all = texts.iter().map(|text| parse(text)).collect::<Option<_>>();
    all.ok_or_else(|| SettingError::invalid(key, &texts.join(","), allowed))
}

impl QuorumSettings {
    /// Returns `None` for a standalone node, which other nodes cannot join.
    pub(super) fn of(
        values: &Values,
        node_id: i32,
        controllers: ControllerListeners<'_>,
    ) -> Result<Option<Self>, SettingError> {
        let roles: Vec<String> = values.read("process.roles")?;
        let votes = roles.iter().any(|role| role == "controller");
        let listener = controllers.configured.first().filter(|_| votes).cloned();
        let named: Vec<String> = values.read(VOTERS)?;
        let is_alone = votes && named.len() < 2;
        // A controller with fewer than two configured voters runs standalone, without a quorum, if
        // it has no controller listener or if the one listed voter is another node. Whether
        // it may depends on its data: see `Settings::check_standalone`.
        let is_me = |text: &String| Voter::parse(text).is_some_and(|voter| voter.id == node_id);
        if is_alone && (listener.is_none() || !named.iter().all(is_me)) {
            return Ok(None);
        }
        let mut voters = read_each(values, VOTERS, "id@host:port, separated by commas", |text| {
            Voter::parse(text)
        })?;
        let servers = "host:port, separated by commas";
        let bootstrap = read_each(values, SERVERS, servers, parse_address)?;
        if voters.is_empty() && bootstrap.is_empty() {
            return Ok(None);
        }
        voters.sort_unstable();
        if let Some(twice) = voters.windows(2).find(|two| two[0].id == two[1].id) {
            let reason = format!("duplicate voter id {}", twice[0].id);
            return Err(SettingError::conflict(VOTERS, named.join(","), reason));
        }
        let is_listed = voters.is_empty() || voters.iter().any(|voter| voter.id == node_id);
        if votes != is_listed && !voters.is_empty() {
            let (roles, is) = (roles.join(","), if votes { "is not listed" } else { "is listed" });
            let reason = format!(
                "node {node_id} has process.roles={roles} but {is} as a voter: list exactly the \
                 controllers, or change process.roles or node.id"
            );
            return Err(SettingError::conflict(VOTERS, named.join(","), reason));
        }
        if votes && listener.is_none() {
            let reason = "voters need a controller listener: name it in controller.listener.names \
                 and add its address to listeners";
            return Err(SettingError::conflict(VOTERS, named.join(","), reason));
        }
        let names: Option<Vec<String>> = values.read("controller.listener.names")?;
        let name = names.and_then(|names| names.into_iter().next());
        let name =
            name.map_or_else(|| DEFAULT_LISTENER_NAME.to_owned(), |name| name.to_ascii_uppercase());
        let advertised = controllers.advertised.map(|one| (one.host.clone(), one.port));
        let session: i32 = values.read(SESSION)?;
        let session_timeout_ms = session.try_into().unwrap_or(0);
        Ok(Some(Self { voters, bootstrap, listener, advertised, name, session_timeout_ms }))
    }

    /// The quorum of a broker that finds the other controllers in ZooKeeper. Unless a controller
    /// listener is configured, it gets one on any port of the inter-broker listener's host.
    pub(super) fn in_zookeeper(
        values: &Values,
        controllers: ControllerListeners<'_>,
        clients: ClientListeners<'_>,
    ) -> Result<Option<Self>, SettingError> {
        let inter_broker =
            |all: &[Listener]| all.iter().find(|it| it.name == clients.inter_broker).cloned();
        let Some(beside) = inter_broker(clients.configured) else { return Ok(None) };
        // Kafka with ZooKeeper often has a control plane listener of the default name.
        let is_taken = clients.configured.iter().any(|it| it.name == DEFAULT_LISTENER_NAME);
        let listener = controllers.configured.first().cloned().unwrap_or(Listener {
            name: if is_taken { "OTTLA_CONTROLLER" } else { DEFAULT_LISTENER_NAME }.to_owned(),
            port: 0,
            max_connections: i32::MAX,
            max_connection_creation_rate: i32::MAX,
            ..beside.clone()
        });
        let shared = inter_broker(clients.advertised).filter(|_| listener.host == beside.host);
        let advertised = controllers.advertised.map(|one| (one.host.clone(), one.port));
        Ok(Some(Self {
            voters: Vec::new(),
            bootstrap: Vec::new(),
            advertised: advertised.or(shared.map(|one| (one.host, 0))),
            name: listener.name.clone(),
            listener: Some(listener),
            session_timeout_ms: values.read::<i32>(SESSION)?.try_into().unwrap_or(0),
        }))
    }

    /// Whether the controllers are found in ZooKeeper, because the settings name none.
    #[must_use]
    pub fn uses_zookeeper(&self) -> bool {
        self.voters.is_empty() && self.bootstrap.is_empty()
    }

    /// Whether this node is a controller.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.listener.is_some()
    }
}

impl Settings {
    /// Checks that a node that would run standalone is not told of other nodes.
    ///
    /// # Errors
    /// It is, so it must not form a cluster.
    #[doc(hidden)]
    pub fn check_standalone(&self) -> Result<(), SettingError> {
        if self.quorum.is_some() {
            return Ok(());
        }
        let (values, id) = (&self.values, self.node_id);
        let (voters, servers): (Vec<String>, Vec<String>) =
            (values.read(VOTERS)?, values.read(SERVERS)?);
        let is_me = |text: &String| Voter::parse(text).is_some_and(|voter| voter.id == id);
        // Kafka's stock file names the node itself, and is often used with other `listeners`.
        let is_stock = id == 1 && servers == ["localhost:9093"];
        let (key, remedy) = if !voters.iter().all(is_me) {
            (VOTERS, "or list it here too, on every node")
        } else if servers.len() > voters.len() && !is_stock {
            (SERVERS, "or add the listener of controller.listener.names to listeners")
        } else {
            return Ok(());
        };
        let reason = format!(
            "node {id} has the controller role but is not one of these controllers, so it would \
             be a separate cluster: to join them, set process.roles=broker, {remedy}; to run \
             alone, remove this setting"
        );
        Err(SettingError::conflict(key, values.text(key).unwrap_or_default(), reason))
    }
}
