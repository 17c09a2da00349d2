//! Finds the cluster of a node without metadata in ZooKeeper, or takes over Kafka's.

use std::sync::Arc;
use std::time::Duration;

use ottla_bridge::{
    Ensemble, KafkaBroker, Newcomer, Role, Session, Start, Takeover, UNPROTECT, ZkError,
    generate_broker_id, survey,
};
use ottla_client::Transport;
use ottla_config::{SettingError, Settings, ZooKeeperSettings};
use ottla_runtime::{monotonic_ms, sleep, timeout};
use ottla_wire::base::BrokerId;
use tokio::time::Instant;

use super::dirs::Discovered;
use super::{StartError, error, takeover};
use crate::controller::cluster::{FoundCluster, StartupProgress, WaitLog, has_member};

/// The pause between two looks at the znodes.
const BACKOFF: Duration = Duration::from_millis(100);

/// How long a node waits before it logs why. Nodes that start together wait for each other briefly.
const QUIET: Duration = Duration::from_millis(500);

/// How long closing the session may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The search of one node.
pub(super) struct Search<'a> {
    pub(super) node: &'a Settings,
    pub(super) settings: &'a ZooKeeperSettings,
    pub(super) newcomer: Newcomer,
    /// The node as Kafka left it, if its log directories are Kafka's.
    pub(super) kafka: Option<KafkaBroker>,
    /// The advertised `host:port` of the node's controller listener.
    pub(super) controller: Option<String>,
    pub(super) ensemble: &'a Ensemble,
    pub(super) transport: &'a dyn Transport,
    pub(super) progress: &'a StartupProgress,
}

impl Search<'_> {
    /// Returns the cluster to form or to join; none if the node starts alone.
    pub(super) async fn run(&self, started: Instant) -> Result<Discovered, StartError> {
        check_supported(self.settings, self.kafka.is_some())?;
        let mut session = None;
        let found = self.find(&mut session, started).await;
        if let Some(session) = session {
            timeout(CLOSE_TIMEOUT, session.close()).await;
        }
        found
    }

    async fn find(
        &self,
        session: &mut Option<Session>,
        started: Instant,
    ) -> Result<Discovered, StartError> {
        let (log, zookeeper) = (WaitLog::default(), &self.settings.connect);
        let patience = Duration::from_millis(self.settings.connection_timeout_ms);
        // Once a server has answered, the znodes may name a cluster. Kafka's logs have one.
        let mut may_give_up = Ensemble::is_loopback(zookeeper) && self.kafka.is_none();
        let mut takeover = None;
        loop {
            let step = self.look(session, &mut takeover).await;
            may_give_up &= session.is_none();
            if let Some(refusal) = takeover.as_ref().and_then(takeover::refusal) {
                return Err(refusal);
            }
            let reason = match step {
                Ok(Start::Form(id)) => {
                    return Ok(found(FoundCluster { id, is_formed: false }, takeover));
                }
                Ok(Start::Join { id, peers }) => {
                    self.reject_duplicate(peers.get(&BrokerId(self.node.node_id)), &id).await?;
                    if has_member(self.transport, peers.values(), &id).await {
                        let found = found(FoundCluster { id, is_formed: true }, takeover);
                        return Ok(Discovered {
                            published: peers.into_values().collect(),
                            ..found
                        });
                    }
                    format!(
                        "waiting for a broker of the cluster {id}, which owns the znodes; if all \
                         of its data is gone, add an unused chroot to zookeeper.connect"
                    )
                }
                // The checks of the log directories decide about logs that belong to no cluster.
                Ok(Start::Wait(_)) if !self.newcomer.is_empty && takeover.is_none() => {
                    return Ok(Discovered::default());
                }
                Ok(Start::Wait(reason)) => reason,
                Err(ZkError::Rejected(reason)) => return Err(rejected(self.settings, reason)),
                Err(_) if may_give_up && started.elapsed() >= patience => {
                    tracing::warn!(
                        zookeeper,
                        "ZooKeeper has not responded within zookeeper.connection.timeout.ms: \
                         starting alone as a new cluster, which registers once ZooKeeper is up"
                    );
                    return Ok(Discovered::default());
                }
                Err(error @ ZkError::Unreachable) if self.kafka.is_some() => format!(
                    "waiting for ZooKeeper at {zookeeper}: {error}; it has the metadata of \
                     Kafka's logs, so start it, even if its data is lost"
                ),
                Err(error) => format!("waiting for ZooKeeper at {zookeeper}: {error}"),
            };
            self.progress.set(&reason);
            if started.elapsed() >= QUIET && log.allows(monotonic_ms()) {
                tracing::warn!("{reason}");
            }
            sleep(BACKOFF).await;
        }
    }

    /// Looks at the znodes once. `takeover` keeps the plan for Kafka's logs, if one applies.
    async fn look(
        &self,
        slot: &mut Option<Session>,
        takeover: &mut Option<Takeover>,
    ) -> Result<Start, ZkError> {
        let session = match slot.take().filter(|session| !session.is_lost()) {
            Some(session) => session,
            None => self.ensemble.connect().await?,
        };
        let session = &*slot.insert(session);
        // The plan of a member is final, and reading the whole tree again would be expensive.
        let is_member = takeover.as_ref().is_some_and(|it| it.role == Role::Member);
        if let Some(kafka) = self.kafka.as_ref().filter(|_| !is_member) {
            let plan = takeover::plan(session, kafka, self.node).await?;
            let applies = plan.role != Role::Unused || !plan.refusals.is_empty();
            *takeover = applies.then_some(plan);
        }
        let Some(plan) = takeover else { return survey(session, &self.newcomer).await };
        match &plan.role {
            Role::Founder(_) => {
                plan.claim(session).await.map(|()| Start::Form(plan.cluster_id.clone()))
            }
            Role::Waiting(reason) => Ok(Start::Wait(reason.clone())),
            Role::Member | Role::Unused => {
                // This broker may only join, also if the tree has been emptied since.
                let (cluster_id, name) = (plan.cluster_id.clone(), String::new());
                survey(session, &Newcomer { name, cluster_id, is_bound: true, is_empty: false })
                    .await
            }
        }
    }

    /// Fails if a member of the cluster responds at the address that is `published` for this node's
    /// id. The znode of a killed predecessor outlives it, and may name this node's own listener.
    async fn reject_duplicate(
        &self,
        published: Option<&String>,
        cluster_id: &str,
    ) -> Result<(), StartError> {
        let Some(address) = published.filter(|it| Some(*it) != self.controller.as_ref()) else {
            return Ok(());
        };
        if !has_member(self.transport, std::iter::once(address), cluster_id).await {
            return Ok(());
        }
        Err(StartError::Setting(SettingError::Conflict {
            key: error::key_of_id(self.node).to_owned(),
            value: self.node.node_id.to_string(),
            reason: format!(
                "another node with this id is running at {address} and is registered in ZooKeeper: \
                 give this node a different id"
            ),
        }))
    }
}

/// Refuses settings that ask for a secured use of ZooKeeper. A takeover cannot do without the
/// znodes, so it gets other advice.
pub(super) fn check_supported(
    settings: &ZooKeeperSettings,
    is_takeover: bool,
) -> Result<(), StartError> {
    let Some(key) = settings.unsupported else { return Ok(()) };
    let remedy = match (is_takeover, key) {
        (true, "zookeeper.set.acl") => format!("{UNPROTECT}; then remove this setting"),
        (true, _) => "name its plaintext port in zookeeper.connect, and remove this setting".into(),
        (false, _) => "remove this setting, or set up a cluster without zookeeper.connect".into(),
    };
    let reason = format!("Ottla cannot secure its use of ZooKeeper; {remedy}");
    let (key, value) = (key.to_owned(), true.to_string());
    Err(StartError::Setting(SettingError::Conflict { key, value, reason }))
}

/// The error for a request that ZooKeeper would reject however often it is repeated.
fn rejected(settings: &ZooKeeperSettings, reason: String) -> StartError {
    let (key, value) = ("zookeeper.connect".to_owned(), settings.connect.clone());
    StartError::Setting(SettingError::Conflict { key, value, reason })
}

/// Waits for a broker id above `reserved`. Returns `None` if the node is to start alone.
pub(super) async fn generate_id(
    settings: &ZooKeeperSettings,
    transport: Arc<dyn Transport>,
    reserved: i32,
) -> Result<Option<i32>, StartError> {
    check_supported(settings, false)?;
    let (ensemble, zookeeper) =
        (crate::zookeeper::ensemble(settings, transport), &settings.connect);
    let (started, log) = (Instant::now(), WaitLog::default());
    let patience = Duration::from_millis(settings.connection_timeout_ms);
    loop {
        let generated = async {
            let session = ensemble.connect().await?;
            let id = generate_broker_id(&session, reserved).await;
            timeout(CLOSE_TIMEOUT, session.close()).await;
            id
        };
        let may_give_up = Ensemble::is_loopback(zookeeper) && started.elapsed() >= patience;
        match generated.await {
            Ok(id) => return Ok(Some(id)),
            Err(ZkError::Rejected(reason)) => return Err(rejected(settings, reason)),
            Err(ZkError::Unreachable) if may_give_up => return Ok(None),
            Err(error) if started.elapsed() >= QUIET && log.allows(monotonic_ms()) => {
                tracing::warn!("waiting for ZooKeeper at {zookeeper}: {error}");
            }
            Err(_) => {}
        }
        sleep(BACKOFF).await;
    }
}

/// Logs the takeover, if there is one, and returns the result of the search.
fn found(cluster: FoundCluster, takeover: Option<Takeover>) -> Discovered {
    if let Some(takeover) = &takeover {
        takeover.summary.iter().for_each(|line| tracing::info!("takeover: {line}"));
        takeover.warnings.iter().for_each(|line| tracing::warn!("takeover: {line}"));
    }
    Discovered { cluster: Some(cluster), takeover, ..Discovered::default() }
}
