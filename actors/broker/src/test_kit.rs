//! Brokers for tests: a `Node` without a controller, and the members of a small cluster.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_log::storage::{Disk, RealDisk};
use ottla_runtime::{Clock, Cores, MemoryBudget, RestartPolicy, Supervisor};
use ottla_wire::base::BrokerId;
use tempfile::TempDir;

use crate::broker::Broker;
use crate::controller::ControllerHandle;
use crate::group::GroupsHandle;
use crate::interbroker::{BrokerClient, Connector};
use crate::node::Node;
use crate::partition::{FetchSessionCache, Partitions};
use crate::share::Shares;
use crate::share_state::{Persister, PersisterHost};
use crate::storage::{Storage, StorageOptions};
use crate::transaction::{TransactionHost, TransactionsHandle};

/// Creates a node with `cores` cores that use `clock`. Must be called inside an actix system.
pub(crate) fn node_with_clock(clock: Clock, cores: usize, settings: Settings) -> Arc<Node> {
    let cores = Arc::new(Cores::start_with_clock(clock, cores, false).unwrap());
    let memory = u64::try_from(settings.request_memory_bytes()).unwrap();
    let settings = Arc::new(settings);
    let supervisor = Supervisor::new(Arc::clone(&cores), RestartPolicy::default());
    let broker_id = BrokerId(settings.node_id);
    let (image, controller) =
        (Arc::default(), ControllerHandle::new(supervisor.fatal_error().clone()));
    let connector = Connector::new(&settings, &image, &controller);
    let dynamic = Arc::new(ArcSwap::new(Arc::clone(&settings)));
    let partitions = Partitions::new(broker_id, supervisor.clone());
    let brokers = BrokerClient::new(connector, supervisor.clone());
    let persister = Persister::new(PersisterHost {
        broker_id,
        image: Arc::clone(&image),
        supervisor: supervisor.clone(),
        controller: controller.clone(),
        partitions: Arc::clone(&partitions),
        brokers: brokers.clone(),
    });
    let groups = GroupsHandle::new(persister.clone());
    let transactions = TransactionsHandle::new(TransactionHost {
        broker_id,
        dynamic: Arc::clone(&dynamic),
        image: Arc::clone(&image),
        supervisor: supervisor.clone(),
        controller: controller.clone(),
        partitions: Arc::clone(&partitions),
        groups: groups.clone(),
        brokers: brokers.clone(),
    });
    Arc::new(Node {
        entries_per_snapshot: None,
        first_level: None,
        shares: Shares::new(&persister, &dynamic),
        image_changes: Default::default(),
        incarnation_id: ottla_runtime::new_id(),
        access: crate::access::AccessControl::new(&settings),
        bucket: None,
        backup: crate::backup::BackupHandle::new(None),
        quota_buckets: Default::default(),
        mirror_control: Default::default(),
        mirror_fetchers: Arc::default(),
        recoveries: Arc::default(),
        request_time: Arc::default(),
        is_rack_aware: crate::replica::is_rack_aware(&settings),
        broker_id,
        cluster_id: "test-cluster".into(),
        dynamic,
        settings,
        image,
        previous_image: Default::default(),
        storage: Storage::start(&supervisor, Vec::new(), StorageOptions::default()),
        partitions,
        cleaner: Default::default(),
        repair: Default::default(),
        balancer: Default::default(),
        fetch_sessions: Arc::new(FetchSessionCache::new(1_000)),
        controller,
        brokers,
        supervisor,
        cores,
        disk: Arc::new(RealDisk),
        metadata_dir: Default::default(),
        lost_dirs: Arc::default(),
        groups,
        transactions,
        persister,
        budget: MemoryBudget::new(memory),
        requests: None,
        tls: Arc::default(),
        logins: Arc::default(),
        listeners: OnceLock::new(),
        zookeeper_offsets: OnceLock::new(),
        connector_tasks: OnceLock::new(),
        server: OnceLock::new(),
        http_address: OnceLock::new(),
    })
}

/// Starts a broker of a cluster whose only voter is broker 1, at `controller`.
pub(crate) async fn start_in_cluster(id: &str, controller: &str, dir: &TempDir) -> Broker {
    start_in_cluster_on(Arc::new(RealDisk), &[], id, controller, dir).await
}

/// Like [`start_in_cluster`], on `disk` and with `more` settings.
pub(crate) async fn start_in_cluster_on(
    disk: Arc<dyn Disk>,
    more: &[(&str, &str)],
    id: &str,
    controller: &str,
    dir: &TempDir,
) -> Broker {
    Broker::start(Arc::new(settings_in_cluster(more, id, controller, dir)), disk).await.unwrap()
}

/// The settings of [`start_in_cluster_on`].
pub(crate) fn settings_in_cluster(
    more: &[(&str, &str)],
    id: &str,
    controller: &str,
    dir: &TempDir,
) -> Settings {
    let (roles, listeners) = match id {
        "1" => ("broker,controller", format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}")),
        _ => ("broker", "PLAINTEXT://127.0.0.1:0".to_owned()),
    };
    let voters = format!("1@{controller}");
    let pairs = [
        ("node.id", id),
        ("process.roles", roles),
        ("listeners", &listeners),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", &voters),
        ("log.dirs", dir.path().to_str().unwrap()),
        ("ottla.cores", "1"),
    ];
    Settings::with(pairs.into_iter().chain(more.iter().copied())).unwrap()
}
