//! Checks the running brokers of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_quorum_response::{
    PartitionData as QuorumState, ReplicaState,
};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{ConfigEntry, LogDirDescription, ResourceKind};
use ottla_client::{Admin, ClientConfig, ClientError, Route};
use ottla_config::{SecurityProtocol, Settings};
use ottla_log::storage::check::Severity;
use ottla_log::storage::{DiskSpace, FreeSpaceConfig};
use ottla_tools::kit::{self, Properties, Stop, block_on};
use ottla_wire::base::{BrokerId, host_and_port};
use tokio::net::TcpStream;

use super::dirs::check_free_space;
use super::offline::start_or_decommission;
use super::report::Section;
use crate::cli::server::here::LocalBroker;
use crate::cli::server::stop::UNRESPONSIVE_MS;

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The advice for an advertised address that cannot be reached.
const ADVERTISED: &str = "start the broker if it is down; if it is running, it advertises the \
     wrong address: fix advertised.listeners";

/// The advice for an advertised address that leads to another broker.
const OWN_ADDRESS: &str =
    "set advertised.listeners of each broker to that broker's own address, and restart it";

/// The APIs that every client needs.
const NEEDED: [ApiKey; 12] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::ApiVersions,
];

/// Checks the cluster behind these bootstrap addresses. `files` are client properties files; later
/// ones override earlier ones.
pub(super) fn check(bootstrap: &str, files: &[&str]) -> Vec<Section> {
    check_with(bootstrap, client(bootstrap, files))
}

/// The bootstrap servers of a client properties file. [`check`] reports a file that cannot be read.
pub(super) fn address_in(file: &str) -> Option<String> {
    Properties::file(file).ok()?.get(BOOTSTRAP_SERVERS).map(str::to_owned)
}

/// Checks the cluster of a broker that runs on this machine.
pub(super) fn check_local(broker: &LocalBroker) -> Vec<Section> {
    if let Some(access) = broker.access() {
        let config = client(&access.address, &[]);
        return check_with(&access.address, config.map(|it| it.with_security(&access.security)));
    }
    if broker.settings.listeners.iter().any(|it| it.protocol == SecurityProtocol::Plaintext) {
        return Vec::new();
    }
    let mut section = Section::new("cluster");
    section.summary = "not checked".to_owned();
    let advice = "run ottla doctor --command-config FILE";
    section.add(Severity::Note, "listeners", "the running broker needs a client's file", advice);
    vec![section]
}

fn check_with(bootstrap: &str, config: Result<ClientConfig, Stop>) -> Vec<Section> {
    block_on(async {
        let (mut reach, reached) = addresses(bootstrap, config.as_ref().ok()).await;
        if reached == 0 {
            return vec![reach];
        }
        let started = config.and_then(|config| Ok((Admin::start(config.clone())?, config)));
        let (admin, config) = match started {
            Ok(started) => started,
            Err(stop) => {
                let what = stop.message().unwrap_or("cannot be used").to_owned();
                reach.add(
                    Severity::Error,
                    "client",
                    what,
                    "fix the command line or the --command-config file",
                );
                return vec![reach];
            }
        };
        let mut sections = vec![reach];
        sections.extend(several_clusters(bootstrap, &config).await);
        // If the cluster cannot be described, add that error to the findings so far instead of
        // replacing them: they are often its cause.
        if let Err(error) = cluster(&admin, &mut sections).await {
            let mut section = Section::new("cluster");
            section.summary = "cannot be described".to_owned();
            let advice = match sections.iter().any(|section| !section.findings.is_empty()) {
                true => "fix the problems above first",
                false => "check the log of the broker at this address",
            };
            section.add(Severity::Error, bootstrap, error.to_string(), advice);
            sections.push(section);
        }
        sections
    })
}

fn client(bootstrap: &str, files: &[&str]) -> Result<ClientConfig, Stop> {
    let mut config = ClientConfig::new(bootstrap);
    config.client_id = "ottla-doctor".to_owned();
    config.connect_timeout = CONNECT_TIMEOUT;
    config.request_timeout = REQUEST_TIMEOUT;
    config.api_timeout = REQUEST_TIMEOUT;
    let mut properties = Properties::default();
    for path in files {
        properties.extend(Properties::file(path)?);
    }
    properties.client(&mut config)?;
    // Reading the key marks it as used: it either supplied `bootstrap` or was overridden.
    properties.get(BOOTSTRAP_SERVERS);
    properties.warn_of_unused();
    Ok(config)
}

/// Checks that each bootstrap address accepts connections. Also returns how many do.
async fn addresses(bootstrap: &str, config: Option<&ClientConfig>) -> (Section, usize) {
    let startup_delay =
        async |address: &str| kit::startup_delay(&*config?.transport, address).await;
    let mut section = Section::new("bootstrap-server");
    let all: Vec<&str> = bootstrap.split(',').map(str::trim).collect();
    let mut reached = 0;
    for address in &all {
        match connect(address).await {
            Ok(()) => match startup_delay(address).await {
                None => reached += 1,
                Some(delay) => {
                    let advice = "start the controllers that are down; the node's log has details";
                    section.add(Severity::Error, *address, format!("is starting: {delay}"), advice);
                }
            },
            Err(why) => {
                // With several bootstrap addresses, an unreachable one is only a warning, because
                // clients need just one that works.
                let severity = if all.len() > 1 { Severity::Warning } else { Severity::Error };
                let advice = "check that the broker is running and the address is correct";
                section.add(severity, *address, why, advice);
            }
        }
    }
    if reached == 0 && all.len() > 1 {
        let advice = "start a broker, or fix the addresses";
        section.add(Severity::Error, bootstrap, "no address can be reached", advice);
    }
    section.summary = format!("{reached} of {} addresses can be reached", all.len());
    (section, reached)
}

/// Checks whether the addresses belong to different clusters, as happens when a node did not find
/// the others.
async fn several_clusters(bootstrap: &str, config: &ClientConfig) -> Option<Section> {
    let mut clusters: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let all: Vec<&str> = bootstrap.split(',').map(str::trim).collect();
    for address in all.iter().filter(|_| all.len() > 1) {
        let mut config = config.clone();
        config.bootstrap = ClientConfig::new(address).bootstrap;
        let Ok(admin) = Admin::start(config) else { continue };
        if let Ok(found) = admin.describe_cluster().await {
            clusters.entry(found.cluster_id.to_string()).or_default().push(address);
        }
    }
    let mut section = Section::new("clusters");
    section.summary = format!("the addresses belong to {} clusters", clusters.len());
    for (id, addresses) in &clusters {
        let what = format!("is a separate cluster, {id}");
        let advice = "if this is the wrong cluster: copy the data off its nodes, empty their log \
             directories, and point their settings at a controller of the other cluster";
        section.add(Severity::Error, addresses.join(", "), what, advice);
    }
    (clusters.len() > 1).then_some(section)
}

async fn connect(address: &str) -> Result<(), String> {
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("cannot connect: {error}")),
        Err(_) => Err(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

/// Checks the cluster and appends the findings to `sections`.
async fn cluster(admin: &Admin, sections: &mut Vec<Section>) -> Result<(), ClientError> {
    let mut found = admin.describe_cluster_with(true).await?;
    let mut section = Section::new("brokers");
    for DescribeClusterBroker { broker_id, .. } in found.brokers.iter().filter(|it| it.is_fenced) {
        let what = "is fenced: it is down, or cannot reach the controllers";
        let advice = start_or_decommission(broker_id.0);
        section.add(Severity::Warning, format!("broker {}", broker_id.0), what, advice);
    }
    found.brokers.retain(|broker| !broker.is_fenced);
    section.summary = format!("{} in cluster {}", found.brokers.len(), found.cluster_id);
    let shared = shared_addresses(&found.brokers, &mut section);
    if !found.brokers.iter().any(|broker| broker.broker_id == found.controller_id) {
        let what = format!("controller {} is not among the brokers", found.controller_id.0);
        let advice =
            "topics cannot be changed without an active controller: check the controllers' logs";
        section.add(Severity::Error, "cluster", what, advice);
    }
    let has_quorum = quorum(admin, &mut section).await;
    let mut dirs = Section::new("log directories");
    let mut first_settings = None;
    for broker in found.brokers.iter().filter(|it| !shared.contains(&it.broker_id.0)) {
        let place = format!("broker {} ({}:{})", broker.broker_id.0, broker.host, broker.port);
        if !check_broker(admin, broker, &place, &mut section).await {
            continue;
        }
        let Some(settings) = settings_of(admin, broker, &place, &mut section).await else {
            continue;
        };
        super::overridden::check(&place, &settings, &mut section);
        match admin.describe_log_dirs(broker.broker_id.0).await {
            Ok(found) => log_dirs(&place, &found, free_space_rules(&settings), &mut dirs),
            Err(error) => {
                dirs.add(
                    Severity::Warning,
                    &*place,
                    format!("cannot describe its log directories: {error}"),
                    "",
                );
            }
        }
        super::cleaner::check(admin, BrokerId(broker.broker_id.0), &place, &mut dirs).await;
        super::damage::check(admin, BrokerId(broker.broker_id.0), &place, &mut dirs).await;
        if first_settings.is_none() {
            super::zookeeper::check(&broker.host, &settings, &mut section).await;
        }
        first_settings.get_or_insert(settings);
    }
    let is_misdirected = |advice: &str| [ADVERTISED, OWN_ADDRESS].contains(&advice);
    let is_reached = !section.findings.iter().any(|line| is_misdirected(&line.advice));
    // List disk problems first: they often cause the others.
    sections.extend(match dirs.findings.is_empty() {
        true => [section, dirs],
        false => [dirs, section],
    });
    if !is_reached {
        // A broker is not reachable at its advertised address. Skip the topic and group checks,
        // whose requests would go to that address too.
        return Ok(());
    }
    let brokers = found.brokers.iter().map(|broker| broker.broker_id.0).collect();
    sections.push(super::topics::check(admin, brokers, &first_settings.unwrap_or_default()).await?);
    if has_quorum {
        sections.extend(super::transactions::check(admin).await);
        sections.push(super::groups::check(admin).await?);
    }
    Ok(())
}

/// Reports brokers that advertise the same address, and returns their ids.
fn shared_addresses(brokers: &[DescribeClusterBroker], section: &mut Section) -> BTreeSet<i32> {
    let mut by_address: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for broker in brokers {
        let address = host_and_port(&broker.host, broker.port);
        by_address.entry(address).or_default().push(broker.broker_id.0);
    }
    by_address.retain(|_, ids| ids.len() > 1);
    for (address, ids) in &by_address {
        let ids = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let what =
            format!("advertise the same address, {address}: clients can reach only one of them");
        section.add(Severity::Error, format!("brokers {ids}"), what, OWN_ADDRESS);
    }
    by_address.into_values().flatten().collect()
}

/// Checks that the metadata quorum has a majority, and reports unresponsive voters. Returns false
/// if it has none.
async fn quorum(admin: &Admin, section: &mut Section) -> bool {
    if kit::is_quorum_lost(admin).await {
        let what = "controller quorum lost: a majority of the voters is unreachable; replicated \
             partitions reject writes, and consumer groups are unavailable";
        let advice = "start the voters that are down, or fix the network between them";
        section.add(Severity::Error, "cluster", what, advice);
        return false;
    }
    match admin.describe_quorum().await {
        Ok(response) => {
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            check_voters(found, section);
        }
        // A Kafka with ZooKeeper has no quorum, and a secured one may not describe it.
        Err(
            ClientError::Unsupported { .. }
            | ClientError::Refused(ResponseError::ClusterAuthorizationFailed),
        ) => {}
        Err(error) => {
            let what = format!("cannot describe the controller quorum: {error}");
            section.add(Severity::Warning, "cluster", what, "check the controllers' logs");
        }
    }
    true
}

/// Reports too few voters, and those that the quorum leader has not heard from. A voter may be a
/// controller-only node, which none of the broker checks covers.
fn check_voters(found: Option<&QuorumState>, section: &mut Section) {
    let Some(found) = found else { return };
    if found.current_voters.len() == 2 {
        let what = "the controller quorum has two voters, so it is lost if either fails";
        let advice = "add a third node with the controller role or, if one was removed, restore it \
             with `ottla metadata-quorum add-controller`";
        section.add(Severity::Warning, "cluster", what, advice);
    }
    let last_fetch = |voter: &ReplicaState| voter.last_fetch_timestamp;
    let newest = found.current_voters.iter().map(last_fetch).max().unwrap_or(0);
    for voter in &found.current_voters {
        let id = voter.replica_id.0;
        // The leader does not fetch from itself.
        if id != found.leader_id.0 && newest - last_fetch(voter) > UNRESPONSIVE_MS {
            let since = match last_fetch(voter) {
                ..0 => "since the last election".to_owned(),
                at_ms => format!("for {} s", (newest - at_ms) / 1_000),
            };
            let what = format!("is a quorum voter and has been unresponsive {since}");
            let advice = "start it or, if it is gone for good, remove it with `ottla \
                 metadata-quorum remove-controller`";
            section.add(Severity::Warning, format!("controller {id}"), what, advice);
        }
    }
}

/// Checks that a broker is reachable at its advertised address and supports the required APIs.
/// Returns false if it does not respond.
async fn check_broker(
    admin: &Admin,
    broker: &DescribeClusterBroker,
    place: &str,
    section: &mut Section,
) -> bool {
    let advertised = host_and_port(&broker.host, broker.port);
    if let Err(why) = kit::reach(&advertised).await {
        section.add(Severity::Error, place, format!("advertised address: {why}"), ADVERTISED);
        return false;
    }
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("ottla"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let route = Route::Broker(BrokerId(broker.broker_id.0));
    match admin.ask(route, request).await {
        Ok(response) => {
            let known: BTreeSet<i16> = response.api_keys.iter().map(|api| api.api_key).collect();
            for key in NEEDED.iter().filter(|key| !known.contains(&(**key as i16))) {
                let what = format!("does not support {key:?}");
                section.add(
                    Severity::Error,
                    place,
                    what,
                    "clients need this API: check that the node is a broker",
                );
            }
            true
        }
        Err(error) => {
            let advice = "check the broker's log";
            section.add(Severity::Error, place, format!("does not respond: {error}"), advice);
            false
        }
    }
}

/// Fetches a broker's settings with their synonyms; empty if the client may not read them. Returns
/// `None` if another broker responds at its address.
async fn settings_of(
    admin: &Admin,
    broker: &DescribeClusterBroker,
    place: &str,
    section: &mut Section,
) -> Option<Vec<ConfigEntry>> {
    let id = [broker.broker_id.0.to_string()];
    match admin.describe_configs(ResourceKind::Broker, &id, true).await.map(|mut all| all.pop()) {
        // A broker describes only its own settings, and rejects any other id.
        Ok(Some(Err(refusal))) if refusal.error == ResponseError::InvalidRequest => {
            let what = "its advertised address leads to another broker";
            section.add(Severity::Error, place, what, OWN_ADDRESS);
            None
        }
        Ok(settings) => Some(settings.and_then(Result::ok).unwrap_or_default()),
        Err(error) => {
            let what = format!("cannot describe its settings: {error}");
            section.add(Severity::Warning, place, what, "");
            Some(Vec::new())
        }
    }
}

/// Returns a broker's free space limits. The broker reports `ottla.disk.min.free.bytes` only if it
/// was set explicitly, so fall back to the default.
fn free_space_rules(settings: &[ConfigEntry]) -> FreeSpaceConfig {
    let min = settings.iter().find(|entry| entry.name == "ottla.disk.min.free.bytes");
    let min = min.and_then(|entry| entry.value.as_ref()?.parse().ok());
    let rules = ottla_broker::storage::free_space_rules(&Settings::defaults());
    FreeSpaceConfig { min_free: min.unwrap_or(rules.min_free), ..rules }
}

fn log_dirs(
    place: &str,
    dirs: &[LogDirDescription],
    rules: FreeSpaceConfig,
    section: &mut Section,
) {
    for dir in dirs {
        let mut place = format!("{place} {}", dir.path);
        if let Some(error) = dir.error {
            let advice = "check the disk, then restart the broker";
            section.add(Severity::Error, &*place, format!("is offline: {error}"), advice);
        }
        let bytes = |value: Option<i64>| value.and_then(|bytes| u64::try_from(bytes).ok());
        if let (Some(total), Some(free)) = (bytes(dir.total_bytes), bytes(dir.usable_bytes)) {
            let space = DiskSpace { free, total };
            if let Some((severity, what, advice)) = check_free_space(space, rules) {
                section.add(severity, &*place, what, advice);
            }
            place.push_str(&format!(" ({space})"));
        }
        section.summary = match section.summary.as_str() {
            "" => place,
            before => format!("{before}, {place}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_that_failed_or_are_full_are_found() {
        let dir = |path: &str, error, usable| LogDirDescription {
            path: path.to_owned(),
            error,
            total_bytes: Some(1_000),
            usable_bytes: Some(usable),
            replicas: Vec::new(),
        };
        let dirs = [
            dir("/a", None, 500),
            dir("/b", None, 10),
            dir("/c", Some(ResponseError::KafkaStorageError), 500),
        ];
        let mut section = Section::new("log directories");
        log_dirs("broker 1", &dirs, FreeSpaceConfig::default(), &mut section);
        let found: Vec<_> =
            section.findings.iter().map(|line| (line.severity, line.place.as_str())).collect();
        assert_eq!(found, [(Severity::Warning, "broker 1 /b"), (Severity::Error, "broker 1 /c")]);
    }
}
