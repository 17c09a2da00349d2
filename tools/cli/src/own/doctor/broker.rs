//! Connects to a running cluster and checks it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{Admin, ClientConfig};
use ottla_config::SecurityProtocol;
use ottla_inspect::doctor::{Section, check_cluster};
use ottla_log::storage::check::Severity;
use ottla_tools::kit::{self, Properties, Stop, block_on};
use tokio::net::TcpStream;

use super::zookeeper;
use crate::server::here::LocalBroker;

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the cluster behind these bootstrap addresses, with these client settings.
pub(super) fn check(bootstrap: &str, settings: Result<Properties, Stop>) -> Vec<Section> {
    check_with(bootstrap, settings.and_then(|it| client(bootstrap, &it)))
}

/// Checks the cluster of a broker that runs on this machine.
pub(super) fn check_local(broker: &LocalBroker) -> Vec<Section> {
    if let Some(access) = broker.access() {
        let config = client(&access.address, &Properties::default());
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
        if let Err(error) =
            check_cluster(&admin, &*config.transport, zookeeper::check, &mut sections).await
        {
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

fn client(bootstrap: &str, properties: &Properties) -> Result<ClientConfig, Stop> {
    let mut config = ClientConfig::new(bootstrap);
    config.client_id = "ottla-doctor".to_owned();
    config.connect_timeout = CONNECT_TIMEOUT;
    config.request_timeout = REQUEST_TIMEOUT;
    config.api_timeout = REQUEST_TIMEOUT;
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
