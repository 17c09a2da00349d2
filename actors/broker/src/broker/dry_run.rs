//! Makes the checks of a start, with the start's own functions, and changes nothing. Kafka or an
//! earlier release may still be running on the log directories.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_bridge::{Role, Takeover, ZkError};
use ottla_client::Tcp;
use ottla_config::Settings;
use ottla_log::storage::start::{Inventory, decide};
use ottla_log::storage::{Disk, RealDisk, StorageError};
use ottla_metadata::{BrokerEndpoint, CONNECT_CONFIGS};
use ottla_runtime::timeout;
use ottla_wire::base::{BrokerId, host_and_port};
use rustix::fs::{Access, access};

use super::startup::Startup;
use super::{StartError, StartOptions, dirs, listen, newcomer, takeover};
use crate::protocol::{Listener, how_to_open};
use crate::zookeeper;

/// How long a dry run may read ZooKeeper.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns what a start with these settings would take over, and the reasons why it would be
/// refused or shut out clients. `is_local_by_default` says that nobody has chosen the listener's
/// host. Must be called inside a running actix system.
///
/// # Errors
/// The log directories cannot be read.
pub async fn dry_run(
    settings: Settings,
    is_local_by_default: bool,
) -> Result<Takeover, StartError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let settings = Arc::new(dirs::with_stored_id(&settings, &*disk).unwrap_or(settings));
    let scan = dirs::scan_in_use(&settings, &disk).await?;
    let (own, options) = (Arc::clone(&settings), StartOptions::default());
    let prepared = async {
        let startup = Startup::prepare(own, Arc::clone(&disk), options).await?;
        startup.check_peers(Some(&scan), None, &[]).await
    };
    let mut errors = Vec::from_iter(Box::pin(prepared).await.err());
    errors.extend(dirs::conflicts_with_metadata(&settings, &scan).map(StartError::Setting));
    errors.extend(listener_errors(&settings, &disk, &scan).await);
    errors.extend(check_writable(&scan).err().map(StartError::LogDir));
    let planned = plan_takeover(&settings, &disk, &scan).await;
    let mut plan = planned.map_err(|error| errors.push(error)).unwrap_or_default();
    plan.refusals.extend(errors.iter().map(ToString::to_string));
    if is_local_by_default && was_open(&settings, &scan) {
        plan.refusals.extend(settings.listeners.iter().map(|it| {
            format!(
                "listener {} would close to other machines: {}; to close it, set listeners={it}",
                it.name,
                how_to_open(it.port)
            )
        }));
    }
    let connectors = scan.metadata.as_ref().and_then(|it| it.image.topic(CONNECT_CONFIGS));
    let mut partitions = scan.dirs.iter().flat_map(|dir| dir.partitions.keys());
    if connectors.is_some() && !partitions.any(|it| &*it.topic == CONNECT_CONFIGS) {
        plan.warnings.push(format!(
            "the connectors are checked only on a broker with a replica of {CONNECT_CONFIGS}"
        ));
    }
    let crashed = scan.dirs.iter().filter(|dir| !dir.was_closed && !dir.partitions.is_empty());
    for dir in crashed.filter(|_| plan.role != Role::Unused) {
        let dir = dir.path.display();
        plan.warnings.push(format!(
            "{dir} has not been closed cleanly, so its logs need recovery, and may wait for all \
             their replicas"
        ));
    }
    Ok(plan)
}

/// Whether other machines may have reached the broker that last used the log directories.
fn was_open(settings: &Settings, scan: &Inventory) -> bool {
    let image = scan.metadata.as_ref().map(|it| &it.image);
    let Some(last_run) = image.and_then(|it| it.broker(BrokerId(settings.node_id))) else {
        // Kafka with ZooKeeper has no metadata here.
        return scan.dirs.iter().any(|dir| !dir.partitions.is_empty());
    };
    // An engine without listeners registers port 0.
    let is_local = |it: &BrokerEndpoint| {
        it.port == 0 || it.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    !last_run.features.iter().any(|(name, ..)| name == Listener::ALL_LOCAL)
        && !last_run.endpoints.iter().all(is_local)
}

/// The listeners that cannot be bound, except for ports that the running broker will release.
async fn listener_errors(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
    scan: &Inventory,
) -> Vec<StartError> {
    let locked = dirs::scan(settings, disk).await;
    let is_running = matches!(locked, Err(StartError::LogDir(StorageError::Locked { .. })));
    let mut errors = listen::probe(settings).await;
    errors.extend(listen::bind_metrics(settings).await.err());
    errors.extend(super::Gateway::bind(settings).await.err());
    errors.retain(|error| match error {
        StartError::Listen { source, .. } => !is_running || source.kind() != ErrorKind::AddrInUse,
        _ => true,
    });
    // Kafka with ZooKeeper has no controller listener.
    if !is_running || !dirs::identifies_cluster(scan) {
        errors.extend(listen::bind_controllers(settings).await.err());
    }
    errors
}

/// Checks that this user may write to the log directories and to the partitions in them.
fn check_writable(scan: &Inventory) -> Result<(), StorageError> {
    for dir in scan.dirs.iter().filter(|dir| dir.exists) {
        let partitions = dir.partitions.keys().map(|it| dir.path.join(it.dir_name()));
        for path in std::iter::once(dir.path.clone()).chain(partitions) {
            let result = access(&path, Access::WRITE_OK);
            result.map_err(|it| StorageError::Io {
                action: "write to",
                path,
                source: it.into(),
            })?;
        }
    }
    Ok(())
}

async fn plan_takeover(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
    scan: &Inventory,
) -> Result<Takeover, StartError> {
    let mut plan = Takeover::default();
    let searches = settings.quorum.as_ref().is_some_and(|it| it.uses_zookeeper())
        && !dirs::identifies_cluster(scan);
    if let Some(ensemble) = settings.zookeeper.as_ref().filter(|_| searches) {
        let address =
            settings.advertised_listeners.first().map(|it| host_and_port(&it.host, it.port));
        let name = format!("broker {} at {}", settings.node_id, address.unwrap_or_default());
        let broker = takeover::kafka_broker(settings, disk, scan, name).await?;
        newcomer::check_supported(ensemble, broker.is_some())?;
        if let Some(broker) = broker {
            let read = async {
                let session = zookeeper::ensemble(ensemble, Arc::new(Tcp)).connect().await?;
                let planned = takeover::plan(&session, &broker, settings).await;
                session.close().await;
                planned
            };
            match timeout(TIMEOUT, read).await.unwrap_or(Err(ZkError::Unreachable)) {
                Ok(planned) => plan = planned,
                Err(error) => {
                    let connect = &ensemble.connect;
                    plan.refusals.push(format!("cannot read ZooKeeper at {connect}: {error}"));
                }
            }
        }
    }
    if plan.role == Role::Unused && plan.refusals.is_empty() {
        takeover::check_without_znodes(settings, scan)?;
        let mut asked = dirs::startup_settings(settings);
        if asked.has_peers
            && let Some((_, fault)) = dirs::cluster_of_corrupt_metadata(settings, scan)
        {
            asked.copies_metadata = true;
            plan.warnings
                .push(format!("{fault}; the start waits for a controller that has a copy"));
        }
        decide(&asked, scan).map_err(|refusal| StartError::LogDir(refusal.into()))?;
        if plan.summary.is_empty() {
            plan.summary.push("Nothing is taken over from a Kafka cluster in ZooKeeper.".into());
        }
    }
    Ok(plan)
}
