//! The running brokers of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::{
    PartitionData as QuorumState, ReplicaState,
};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, DescribeQuorumRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{ConfigEntry, LogDirDescription, ResourceKind};
use ottla_client::{Admin, ClientConfig, ClientError, Route};
use ottla_config::Settings;
use ottla_log::storage::check::Severity;
use ottla_log::storage::{DiskSpace, RoomRules};
use ottla_metadata::CLUSTER_METADATA;
use ottla_tools::kit::{self, Properties, Stop, block_on};
use ottla_wire::base::{BrokerId, host_and_port};
use tokio::net::TcpStream;

use super::dirs::room;
use super::report::Section;

/// How long a connection may take.
const CONNECT: Duration = Duration::from_secs(3);
/// How long an answer may take.
const ANSWER: Duration = Duration::from_secs(5);
/// A controller that was not heard for so much longer than the others is reported.
const SILENT_MS: i64 = 5_000;
/// What helps where clients are sent to an address that they do not reach.
const ADVERTISED: &str = "start it if it is down; if it runs, clients are sent to this address: \
                          correct advertised.listeners";

/// What every client asks for.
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

/// Looks at the cluster that these addresses lead to.
pub(super) fn check(bootstrap: &str, command_config: Option<&str>) -> Vec<Section> {
    block_on(async {
        let (mut reach, reached) = addresses(bootstrap).await;
        if reached == 0 {
            return vec![reach];
        }
        let started = client(bootstrap, command_config)
            .and_then(|config| Ok((Admin::start(config.clone())?, config)));
        let (admin, config) = match started {
            Ok(started) => started,
            Err(stop) => {
                let what = stop.message().unwrap_or("cannot be used").to_owned();
                reach.add(Severity::Error, "client", what, "correct the command line or its file");
                return vec![reach];
            }
        };
        let mut sections = vec![reach];
        sections.extend(several_clusters(bootstrap, &config).await);
        // what was found before an error is often its cause
        if let Err(error) = cluster(&admin, &mut sections).await {
            let mut section = Section::new("cluster");
            section.seen = "cannot be described".to_owned();
            let advice = match sections.iter().any(|section| !section.lines.is_empty()) {
                true => "correct what stands above first",
                false => "look at the log of the broker that was asked",
            };
            section.add(Severity::Error, bootstrap, error.to_string(), advice);
            sections.push(section);
        }
        sections
    })
}

fn client(bootstrap: &str, command_config: Option<&str>) -> Result<ClientConfig, Stop> {
    let mut config = ClientConfig::new(bootstrap);
    config.client_id = "ottla-doctor".to_owned();
    config.connect_timeout = CONNECT;
    config.request_timeout = ANSWER;
    config.api_timeout = ANSWER;
    if let Some(path) = command_config {
        let properties = Properties::file(path)?;
        properties.client(&mut config)?;
        properties.warn_of_unused();
    }
    Ok(config)
}

/// Whether somebody listens at each address to begin with, and at how many.
async fn addresses(bootstrap: &str) -> (Section, usize) {
    let mut section = Section::new("bootstrap-server");
    let all: Vec<&str> = bootstrap.split(',').map(str::trim).collect();
    let mut reached = 0;
    for address in &all {
        match connect(address).await {
            Ok(()) => reached += 1,
            Err(why) => {
                // one that answers is enough
                let severity = if all.len() > 1 { Severity::Warning } else { Severity::Error };
                let advice = "is the broker running, and the address right?";
                section.add(severity, *address, why, advice);
            }
        }
    }
    if reached == 0 && all.len() > 1 {
        let advice = "start a broker, or correct the addresses";
        section.add(Severity::Error, bootstrap, "no address can be reached", advice);
    }
    section.seen = format!("{reached} of {} addresses can be reached", all.len());
    (section, reached)
}

/// Whether the addresses lead to different clusters, as when a node did not find the others.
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
    section.seen = format!("the addresses lead to {}", clusters.len());
    for (id, addresses) in &clusters {
        let what = format!("a cluster of its own, {id}");
        let advice = "if this is not the right one: copy what its nodes have, empty their log \
                      directories, and name a controller of the other in their settings";
        section.add(Severity::Error, addresses.join(", "), what, advice);
    }
    (clusters.len() > 1).then_some(section)
}

async fn connect(address: &str) -> Result<(), String> {
    match tokio::time::timeout(CONNECT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("cannot connect: {error}")),
        Err(_) => Err(format!("no connection within {} s", CONNECT.as_secs())),
    }
}

/// Adds what is found to `sections`.
async fn cluster(admin: &Admin, sections: &mut Vec<Section>) -> Result<(), ClientError> {
    let found = admin.describe_cluster().await?;
    let mut section = Section::new("brokers");
    let id = found.cluster_id.as_str();
    section.seen = format!("{} in cluster {id}", found.brokers.len());
    if !found.brokers.iter().any(|broker| broker.broker_id == found.controller_id) {
        let what = format!("controller {} is not among the brokers", found.controller_id.0);
        let advice = "without a controller topics cannot change: look at the controllers' logs";
        section.add(Severity::Error, "cluster", what, advice);
    }
    let can_decide = quorum(admin, &mut section).await;
    let mut dirs = Section::new("log directories");
    let mut first_settings = None;
    for broker in &found.brokers {
        let place = format!("broker {} ({}:{})", broker.broker_id.0, broker.host, broker.port);
        if !one_broker(admin, broker, &place, &mut section).await {
            continue;
        }
        let settings = settings_of(admin, broker.broker_id.0).await.unwrap_or_else(|error| {
            section.add(
                Severity::Warning,
                &*place,
                format!("does not say its settings: {error}"),
                "",
            );
            Vec::new()
        });
        super::overridden::check(&place, &settings, &mut section);
        match admin.describe_log_dirs(broker.broker_id.0).await {
            Ok(found) => log_dirs(&place, &found, room_rules(&settings), &mut dirs),
            Err(error) => {
                dirs.add(Severity::Warning, &*place, format!("does not say: {error}"), "");
            }
        }
        first_settings.get_or_insert(settings);
    }
    let is_reached = section.lines.iter().all(|line| line.advice != ADVERTISED);
    // what is wrong with a disk is often the cause of the rest
    sections.extend(match dirs.lines.is_empty() {
        true => [section, dirs],
        false => [dirs, section],
    });
    if !is_reached {
        // every other question would go there as well
        return Ok(());
    }
    let brokers = found.brokers.iter().map(|broker| broker.broker_id.0).collect();
    sections.push(super::topics::check(admin, brokers, &first_settings.unwrap_or_default()).await?);
    if can_decide {
        sections.push(super::groups::check(admin).await?);
    }
    Ok(())
}

/// Whether enough brokers live to agree on anything; those that do not are named.
async fn quorum(admin: &Admin, section: &mut Section) -> bool {
    let partition = PartitionData::default();
    let name = TopicName(StrBytes::from_static_str(CLUSTER_METADATA));
    let topic = TopicData::default().with_topic_name(name).with_partitions(vec![partition]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    // brokers that do not know the question have been asked others
    let Ok(answer) = admin.ask(Route::Any, request).await else { return true };
    let found = answer.topics.first().and_then(|topic| topic.partitions.first());
    silent_voters(found, section);
    if found.is_none_or(|found| found.error_code != ResponseError::NotLeaderOrFollower.code()) {
        return true;
    }
    let voters: Vec<_> = answer.nodes.iter().map(|node| node.node_id.0.to_string()).collect();
    let named = if voters.is_empty() { String::new() } else { format!(" ({})", voters.join(", ")) };
    let what = format!(
        "most of the metadata quorum's voters{named} do not answer: replicated partitions take no \
         records, and groups do not work"
    );
    let advice = "start those that are down, or mend the network between them";
    section.add(Severity::Error, "cluster", what, advice);
    false
}

/// Controllers that the leader of the quorum does not hear. They may be no brokers, and then
/// nothing else here speaks of them.
fn silent_voters(found: Option<&QuorumState>, section: &mut Section) {
    let Some(found) = found else { return };
    let heard = |voter: &ReplicaState| voter.last_fetch_timestamp;
    let newest = found.current_voters.iter().map(heard).max().unwrap_or(0);
    for voter in &found.current_voters {
        let id = voter.replica_id.0;
        // the leader does not hear itself
        if id != found.leader_id.0 && newest - heard(voter) > SILENT_MS {
            let since = match heard(voter) {
                ..0 => "since the last election".to_owned(),
                at_ms => format!("for {} s", (newest - at_ms) / 1_000),
            };
            let what = format!("votes on the metadata and was not heard {since}");
            let advice = "start it; or, if it will not come back, remove it: `ottla \
                          metadata-quorum remove-controller`";
            section.add(Severity::Warning, format!("controller {id}"), what, advice);
        }
    }
}

/// Whether clients reach a broker where it says it is, and what it speaks; false if it does not
/// answer.
async fn one_broker(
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
        Ok(answer) => {
            let known: BTreeSet<i16> = answer.api_keys.iter().map(|api| api.api_key).collect();
            for key in NEEDED.iter().filter(|key| !known.contains(&(**key as i16))) {
                let what = format!("does not serve {key:?}");
                section.add(Severity::Error, place, what, "clients need it: is it a broker?");
            }
            true
        }
        Err(error) => {
            let advice = "look at the broker's log";
            section.add(Severity::Error, place, format!("does not answer: {error}"), advice);
            false
        }
    }
}

/// The settings of a broker, with their synonyms; none for who may not read them.
async fn settings_of(admin: &Admin, id: i32) -> Result<Vec<ConfigEntry>, ClientError> {
    let settings = admin.describe_configs(ResourceKind::Broker, &[id.to_string()], true).await?;
    Ok(settings.into_iter().flatten().flatten().collect())
}

/// How much room a broker leaves on its disks; it only speaks of what was set.
fn room_rules(settings: &[ConfigEntry]) -> RoomRules {
    let least = settings.iter().find(|entry| entry.name == "ottla.disk.min.free.bytes");
    let least = least.and_then(|entry| entry.value.as_ref()?.parse().ok());
    let rules = ottla_broker::storage::room_rules(&Settings::defaults());
    RoomRules { least_free: least.unwrap_or(rules.least_free), ..rules }
}

fn log_dirs(place: &str, dirs: &[LogDirDescription], rules: RoomRules, section: &mut Section) {
    for dir in dirs {
        let mut place = format!("{place} {}", dir.path);
        if let Some(error) = dir.error {
            let advice = "look at the disk, then start the broker again";
            section.add(Severity::Error, &*place, format!("is offline: {error}"), advice);
        }
        let bytes = |value: Option<i64>| value.and_then(|bytes| u64::try_from(bytes).ok());
        if let (Some(total), Some(free)) = (bytes(dir.total_bytes), bytes(dir.usable_bytes)) {
            let space = DiskSpace { free, total };
            if let Some((severity, what, advice)) = room(space, rules) {
                section.add(severity, &*place, what, advice);
            }
            place.push_str(&format!(" ({space})"));
        }
        section.seen = match section.seen.as_str() {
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
        log_dirs("broker 1", &dirs, RoomRules::default(), &mut section);
        let found: Vec<_> =
            section.lines.iter().map(|line| (line.severity, line.place.as_str())).collect();
        assert_eq!(found, [(Severity::Warning, "broker 1 /b"), (Severity::Error, "broker 1 /c")]);
    }
}
