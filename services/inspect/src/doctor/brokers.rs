//! Checks the running brokers of a cluster, and then runs the other checks.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_quorum_response::{
    PartitionData as QuorumState, ReplicaState,
};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{ConfigEntry, LogDirDescription, ResourceKind};
use ottla_client::{Admin, ClientError, Route, Transport};
use ottla_config::Settings;
use ottla_log::storage::check::Severity;
use ottla_log::storage::{DiskSpace, FreeSpaceConfig};
use ottla_metadata::NodeDirectory;
use ottla_wire::base::{BrokerId, host_and_port};

use super::offline::start_or_replace;
use super::report::{Report, Section};
use super::sign_on::SignOnSettings;
use crate::hidden::Hidden;
use crate::nodes::{self, NO_CONTROLLER_ROLE, voters_without_controller_role};
use crate::probe::{UNRESPONSIVE_MS, is_quorum_lost, reach_broker};

/// The advice for an advertised address that cannot be reached.
const ADVERTISED: &str = "start the broker if it is down; if it is running, it advertises the \
     wrong address: fix advertised.listeners";

/// The advice for an advertised address that leads to another broker.
const OWN_ADDRESS: &str =
    "set advertised.listeners of each broker to that broker's own address, and restart it";

/// How the finding for a full disk begins.
const DISK_FULL: &str = "disk full";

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

/// A disk is reported as nearly full if its free space is below `total / MIN_FREE_DIVISOR`, that
/// is, 5%.
const MIN_FREE_DIVISOR: u64 = 20;

/// Checks a disk's free space. Returns the severity, the problem and the advice, if there is a
/// problem.
pub fn check_free_space(
    space: DiskSpace,
    rules: FreeSpaceConfig,
) -> Option<(Severity, String, &'static str)> {
    if space.free < rules.capped_for(space).min_free.max(1) {
        let what = format!("{DISK_FULL}, {space}: writes are rejected");
        let advice = "delete records or topics, lower the retention, or enlarge the disk; do not \
             delete files in the directory by hand";
        return Some((Severity::Error, what, advice));
    }
    (space.free < space.total / MIN_FREE_DIVISOR).then(|| {
        let advice = "lower the retention, delete records, or enlarge the disk";
        (Severity::Warning, format!("disk nearly full, {space}"), advice)
    })
}

/// Checks a cluster. A failure is added to the findings so far, which are often its cause.
pub async fn examine(admin: &Admin, transport: &dyn Transport) -> Report {
    let mut sections = Vec::new();
    if let Err(error) = check_cluster(admin, transport, async |_, _, _| {}, &mut sections).await {
        let mut section = Section::new("cluster");
        section.add(Severity::Error, "cluster", format!("cannot be described: {error}"), "");
        sections.push(section);
    }
    Report { sections }
}

/// Checks the cluster and appends the findings to `sections`. `check_settings` is a further
/// check, which gets the host and the settings of one broker.
pub async fn check_cluster(
    admin: &Admin,
    transport: &dyn Transport,
    check_settings: impl AsyncFn(&str, &[ConfigEntry], &mut Section),
    sections: &mut Vec<Section>,
) -> Result<(), ClientError> {
    let found = admin.describe_cluster_with(true).await?;
    let hidden = Hidden::of(admin).await;
    let mut added = Vec::new();
    let result = run_checks(admin, transport, check_settings, found, &hidden, &mut added).await;
    // Every check passes through here, so that none has to know what the caller may see.
    added.iter_mut().for_each(|section| super::mask(&hidden, &mut section.findings));
    sections.append(&mut added);
    result
}

async fn run_checks(
    admin: &Admin,
    transport: &dyn Transport,
    check_settings: impl AsyncFn(&str, &[ConfigEntry], &mut Section),
    mut found: DescribeClusterResponse,
    hidden: &Hidden,
    sections: &mut Vec<Section>,
) -> Result<(), ClientError> {
    let mut section = Section::new("brokers");
    for DescribeClusterBroker { broker_id, .. } in found.brokers.iter().filter(|it| it.is_fenced) {
        let what = "is fenced: it is down, or cannot reach the controllers";
        let advice = start_or_replace(broker_id.0);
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
    // Kafka has no directory, and other checks report a broker that does not respond.
    let directory = nodes::directory(admin, Route::Any).await.ok().flatten().unwrap_or_default();
    let has_quorum = quorum(admin, &directory, &mut section).await;
    let mut dirs = Section::new("log directories");
    let mut first_settings = None;
    let mut sign_on = SignOnSettings::default();
    let mut responsive = Vec::new();
    for broker in found.brokers.iter().filter(|it| !shared.contains(&it.broker_id.0)) {
        let place = format!("broker {} ({}:{})", broker.broker_id.0, broker.host, broker.port);
        if !check_broker(admin, transport, broker, &place, &mut section).await {
            continue;
        }
        responsive.push(broker.broker_id.0);
        let Some(settings) = settings_of(admin, broker, &place, &mut section).await else {
            continue;
        };
        sign_on.add(broker.broker_id.0, &settings);
        super::overridden::check(&place, &settings, &mut section);
        match admin.describe_log_dirs(broker.broker_id.0).await {
            Ok(found) => log_dirs(&place, &found, free_space_rules(&settings), &mut dirs),
            Err(error) => {
                let what = format!("cannot describe its log directories: {error}");
                dirs.add(Severity::Warning, &*place, what, "");
            }
        }
        super::cleaner::check(admin, BrokerId(broker.broker_id.0), &place, &mut dirs).await;
        super::damage::check(admin, BrokerId(broker.broker_id.0), &place, &mut dirs).await;
        let id = BrokerId(broker.broker_id.0);
        super::stored_settings::check(admin, id, first_settings.is_none(), &mut section).await;
        if first_settings.is_none() {
            super::defaults::check(&directory, &settings, &mut section);
            check_settings(&broker.host, &settings, &mut section).await;
        }
        first_settings.get_or_insert(settings);
    }
    sign_on.check(&mut section);
    let is_misdirected = |advice: &str| [ADVERTISED, OWN_ADDRESS].contains(&advice);
    let is_reached = !section.findings.iter().any(|line| is_misdirected(&line.advice));
    let have_all_responded = responsive.len() + shared.len() == found.brokers.len();
    let has_full_disk = dirs.findings.iter().any(|it| it.what.starts_with(DISK_FULL));
    let problems = crate::problems::collect(admin, responsive, has_quorum).await;
    // List disk problems first: they often cause the others.
    sections.extend(match dirs.findings.is_empty() {
        true => [section, dirs],
        false => [dirs, section],
    });
    sections.extend(super::problems::check(problems, has_quorum, has_full_disk));
    if !is_reached {
        // A broker is not reachable at its advertised address. Skip the topic and group checks,
        // whose requests would go to that address too.
        return Ok(());
    }
    let brokers = found.brokers.iter().map(|broker| broker.broker_id.0).collect();
    let controllers = directory.registrations.brokers().filter(|it| !it.has_broker_role());
    let controllers = controllers.map(|it| it.id.0).collect();
    let settings = first_settings.unwrap_or_default();
    let mut topics = super::topics::check(admin, brokers, controllers, &settings).await?;
    super::hidden::check(hidden, &mut topics);
    sections.push(topics);
    let brokers = found.brokers.iter().map(|broker| broker.broker_id.0);
    sections.extend(super::bucket::check(admin, brokers).await);
    if has_quorum {
        if have_all_responded {
            sections.extend(super::placement::check(admin).await);
        }
        check_services(admin, transport, sections).await?;
    }
    Ok(())
}

/// Checks what runs only while there is a quorum.
async fn check_services(
    admin: &Admin,
    transport: &dyn Transport,
    sections: &mut Vec<Section>,
) -> Result<(), ClientError> {
    sections.extend(super::mirrors::check(admin).await);
    sections.extend(super::balancer::check(admin).await);
    sections.extend(super::recoveries::check(admin).await);
    sections.extend(super::transactions::check(admin).await);
    sections.push(super::groups::check(admin, transport).await?);
    sections.extend(super::schemas::check(admin).await);
    sections.extend(super::connectors::check(admin).await);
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
async fn quorum(admin: &Admin, directory: &NodeDirectory, section: &mut Section) -> bool {
    if is_quorum_lost(admin).await {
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
            for id in voters_without_controller_role(directory, &response.nodes) {
                let advice = format!(
                    "give it the role back in process.roles, or remove it from the voters with \
                     `ottla metadata-quorum remove-controller --controller-id {id}`"
                );
                section.add(Severity::Warning, format!("node {id}"), NO_CONTROLLER_ROLE, advice);
            }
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
             with `ottla metadata-quorum add-controller --command-config NODE.properties`";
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
            let advice = "start it or, if it is gone for good and gets no replacement, remove it \
                 with `ottla metadata-quorum remove-controller`";
            section.add(Severity::Warning, format!("controller {id}"), what, advice);
        }
    }
}

/// Checks that a broker is reachable at its advertised address and supports the required APIs.
/// Returns false if it does not respond.
async fn check_broker(
    admin: &Admin,
    transport: &dyn Transport,
    broker: &DescribeClusterBroker,
    place: &str,
    section: &mut Section,
) -> bool {
    if let Err(why) = reach_broker(transport, broker).await {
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
        Ok(Some(Err(refusal))) if refusal.error == ResponseError::ClusterAuthorizationFailed => {
            let what = "its settings were not checked: that needs DescribeConfigs on the cluster";
            section.add(Severity::Note, place, what, "");
            Some(Vec::new())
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
    let default = || Settings::defaults().ottla_disk_min_free_bytes.unsigned_abs();
    FreeSpaceConfig { min_free: min.unwrap_or_else(default), ..FreeSpaceConfig::default() }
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
