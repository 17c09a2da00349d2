//! Reads what only the brokers themselves can tell the planner: their cordons and their disks.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use ottla_client::admin::{LogDirDescription, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_metadata::{CORDONED_LOG_DIRS, cordons_all};
use ottla_placement::{LogDir, Planner};
use ottla_wire::base::TopicPartition;
use tokio::time::timeout;

use crate::Error;
use crate::state::{Broker, ClusterState};

/// How often to check whether a broker that does not respond has been fenced.
const FENCE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the state is read before giving up, if a broker is fenced each time.
const MAX_ATTEMPTS: usize = 5;

/// Awaits a request to the broker `id`, or returns `None` once that broker is fenced. The client
/// alone would retry a dead broker until its timeout. `on_wait` is called once if this takes long.
pub async fn unless_fenced<T>(
    admin: &Admin,
    id: i32,
    on_wait: fn(i32),
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<Option<T>, ClientError> {
    let mut request = pin!(request);
    let mut has_waited = false;
    loop {
        let failure = match timeout(FENCE_POLL_INTERVAL, &mut request).await {
            Ok(Ok(response)) => return Ok(Some(response)),
            Ok(Err(error)) => Some(error),
            Err(_) => None,
        };
        // This request may go to the same broker, so it gets a timeout too.
        if let Ok(Ok(cluster)) = timeout(FENCE_POLL_INTERVAL, admin.describe_cluster()).await
            && cluster.brokers.iter().all(|it| it.broker_id.0 != id)
        {
            return Ok(None);
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if !std::mem::replace(&mut has_waited, true) {
            on_wait(id);
        }
    }
}

async fn read_broker(admin: &Admin, id: i32, broker: &mut Broker) -> Result<(), ClientError> {
    let settings = admin.describe_configs(ResourceKind::Broker, &[id.to_string()], false).await?;
    let settings: Vec<_> = settings.into_iter().flatten().flatten().collect();
    let dirs = admin.describe_log_dirs(id).await?;
    let value = |key: &str| settings.iter().find(|it| it.name == key)?.value.as_deref();
    let cordoned = value(CORDONED_LOG_DIRS).unwrap_or_default();
    let min_free = value("ottla.disk.min.free.bytes").and_then(|it| it.parse().ok());
    broker.is_cordoned = cordons_all(cordoned, dirs.len());
    let online = dirs.into_iter().filter(|dir| dir.error.is_none());
    broker.dirs = Some(online.map(|dir| log_dir(dir, cordoned, min_free)).collect());
    Ok(())
}

fn log_dir(dir: LogDirDescription, cordoned: &str, min_free: Option<u64>) -> LogDir {
    let bytes = |value: i64| u64::try_from(value).unwrap_or(0);
    let sizes = |is_future: bool| {
        let replicas = dir.replicas.iter().filter(|it| it.is_future == is_future);
        replicas.map(|it| (it.partition.clone(), bytes(it.size))).collect()
    };
    // The setting may hold relative paths, but a broker reports absolute ones.
    let mut cordoned = cordoned.split(',').map(|it| it.trim().trim_start_matches("./"));
    LogDir {
        total: dir.total_bytes.map_or(0, bytes),
        free: dir.usable_bytes.map_or(0, bytes),
        min_free,
        is_cordoned: cordoned.any(|it| !it.is_empty() && Path::new(&dir.path).ends_with(it)),
        is_relieving: false,
        replicas: sizes(false),
        future_replicas: sizes(true),
        path: dir.path,
    }
}

impl ClusterState {
    /// Like [`fetch`](Self::fetch), but also asks each running broker for its cordon and its log
    /// directories. `on_wait` is told of each broker that is slow to respond.
    pub async fn fetch_for_planning(admin: &Admin, on_wait: fn(i32)) -> Result<Self, Error> {
        for _ in 0..MAX_ATTEMPTS {
            let mut state = Self::fetch(admin).await?;
            let mut reads = Vec::new();
            for (id, broker) in state.brokers.iter_mut().filter(|(_, it)| !it.is_fenced) {
                reads.push(unless_fenced(admin, *id, on_wait, read_broker(admin, *id, broker)));
            }
            if try_join_all(reads).await?.iter().all(Option::is_some) {
                return Ok(state);
            }
        }
        Err(Error::Unavailable("brokers keep being fenced: see `ottla cluster status`".to_owned()))
    }

    /// A planner that moves replicas off the `excluded` and the unregistered brokers, to those that
    /// are neither fenced nor cordoned.
    pub fn planner(&self, excluded: &[i32]) -> Planner {
        let racks = |unavailable: bool| {
            let all = self.brokers.iter().filter(|(id, _)| !excluded.contains(id));
            let all =
                all.filter(|(_, broker)| (broker.is_fenced || broker.is_cordoned) == unavailable);
            all.map(|(id, broker)| (*id, broker.rack.clone())).collect()
        };
        let hosts = self.partitions.values().flat_map(|it| &it.replicas).copied();
        let moving = self.partitions.iter().filter(|(_, it)| it.is_moving());
        Planner {
            brokers: racks(false),
            unavailable: racks(true),
            dead: hosts.filter(|id| !self.is_live_broker(*id)).collect(),
            dirs: self
                .brokers
                .iter()
                .filter_map(|(id, it)| Some((*id, it.dirs.clone()?)))
                .collect(),
            moving: moving.map(|(at, _)| at.clone()).collect(),
            ..Planner::default()
        }
    }

    /// The reported log directories, each with its broker.
    pub fn dirs(&self) -> impl Iterator<Item = (i32, &LogDir)> {
        self.brokers.iter().flat_map(|(id, it)| it.dirs.iter().flatten().map(|dir| (*id, dir)))
    }

    /// The log directory and the size of a replica, if its broker has reported it.
    pub fn replica(&self, broker: i32, partition: &TopicPartition) -> Option<(&LogDir, u64)> {
        let mut dirs = self.brokers.get(&broker)?.dirs.iter().flatten();
        dirs.find_map(|dir| Some((dir, *dir.replicas.get(partition)?)))
    }

    /// The replicas that are being copied to a broker or a log directory.
    pub fn copies(&self) -> Vec<ReplicaCopy<'_>> {
        let mut copies = Vec::new();
        for (partition, state) in &self.partitions {
            for &broker in &state.adding {
                let source = state.leader.and_then(|id| self.replica(id, partition));
                let total = source.map_or(0, |(_, size)| size);
                let (dir, copied) = self.replica(broker, partition).unzip();
                let copied = copied.unwrap_or(0).min(total);
                copies.push(ReplicaCopy { partition, broker, dir, copied, total });
            }
        }
        for (broker, dir) in self.dirs() {
            for (partition, copied) in &dir.future_replicas {
                let total = self.replica(broker, partition).map_or(0, |(_, size)| size);
                let copied = total.min(*copied);
                copies.push(ReplicaCopy { partition, broker, dir: Some(dir), copied, total });
            }
        }
        copies
    }
}

/// The progress of a new replica.
#[derive(Debug)]
pub struct ReplicaCopy<'a> {
    /// Its partition.
    pub partition: &'a TopicPartition,
    /// Its broker.
    pub broker: i32,
    dir: Option<&'a LogDir>,
    /// The bytes that it has.
    pub copied: u64,
    /// The bytes that it needs.
    pub total: u64,
}

impl ReplicaCopy<'_> {
    /// Whether the rest does not fit, so that the broker will pause the copy, or has paused it.
    pub fn lacks_room(&self) -> bool {
        let rest = self.total - self.copied;
        rest > 0 && self.dir.is_some_and(|dir| !dir.has_room_for(rest))
    }
}
