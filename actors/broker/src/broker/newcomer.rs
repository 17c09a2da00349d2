//! Finds the cluster of a node without metadata in ZooKeeper.

use std::time::Duration;

use ottla_bridge::{Ensemble, Newcomer, Session, Start, ZkError, survey};
use ottla_client::Transport;
use ottla_config::{SettingError, ZooKeeperSettings};
use ottla_runtime::{sleep, timeout};
use tokio::time::Instant;

use super::StartError;
use crate::controller::cluster::{FoundCluster, StartupProgress, WaitLog, has_member};

/// The pause between two looks at the znodes.
const BACKOFF: Duration = Duration::from_millis(100);

/// How long a node waits before it logs why. Nodes that start together wait for each other briefly.
const QUIET: Duration = Duration::from_millis(500);

/// How long closing the session may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The search of one node.
pub(super) struct Search<'a> {
    pub(super) settings: &'a ZooKeeperSettings,
    pub(super) newcomer: Newcomer,
    pub(super) ensemble: &'a Ensemble,
    pub(super) transport: &'a dyn Transport,
    pub(super) progress: &'a StartupProgress,
}

impl Search<'_> {
    /// Returns the cluster to form or to join; `None` if the node starts alone.
    pub(super) async fn run(&self) -> Result<Option<FoundCluster>, StartError> {
        if let Some(key) = self.settings.unsupported {
            let reason = "Ottla cannot secure its use of ZooKeeper; remove this setting, or \
                          replace zookeeper.connect with controller.quorum.bootstrap.servers";
            let (key, value, reason) = (key.to_owned(), true.to_string(), reason.to_owned());
            return Err(StartError::Setting(SettingError::Conflict { key, value, reason }));
        }
        let mut session = None;
        let found = self.find(&mut session).await;
        if let Some(session) = session {
            timeout(CLOSE_TIMEOUT, session.close()).await;
        }
        Ok(found)
    }

    async fn find(&self, session: &mut Option<Session>) -> Option<FoundCluster> {
        let (started, mut log, zookeeper) =
            (Instant::now(), WaitLog::default(), &self.settings.connect);
        let patience = Duration::from_millis(self.settings.connection_timeout_ms);
        // Once a server has answered, the znodes may name a cluster.
        let mut may_give_up = self.settings.is_loopback();
        loop {
            let step = self.look(session).await;
            may_give_up &= session.is_none();
            let reason = match step {
                Ok(Start::Form(id)) => return Some(FoundCluster { id, is_formed: false }),
                Ok(Start::Join { id, peers }) => {
                    if has_member(self.transport, peers.values(), &id).await {
                        return Some(FoundCluster { id, is_formed: true });
                    }
                    format!(
                        "waiting for a broker of the cluster {id}, which owns the znodes; if all \
                         of its data is gone, add an unused chroot to zookeeper.connect"
                    )
                }
                // The checks of the log directories decide about logs that belong to no cluster.
                Ok(Start::Wait(_)) if !self.newcomer.is_empty => return None,
                Ok(Start::Wait(reason)) => reason,
                Err(_) if may_give_up && started.elapsed() >= patience => {
                    tracing::warn!(
                        zookeeper,
                        "ZooKeeper has not responded within zookeeper.connection.timeout.ms: \
                         starting alone as a new cluster, which registers once ZooKeeper is up"
                    );
                    return None;
                }
                Err(error) => format!("waiting for ZooKeeper at {zookeeper}: {error}"),
            };
            self.progress.set(&reason);
            if started.elapsed() >= QUIET && log.is_due() {
                tracing::warn!("{reason}");
            }
            sleep(BACKOFF).await;
        }
    }

    async fn look(&self, slot: &mut Option<Session>) -> Result<Start, ZkError> {
        let session = match slot.take().filter(|session| !session.is_lost()) {
            Some(session) => session,
            None => self.ensemble.connect().await?,
        };
        survey(slot.insert(session), &self.newcomer).await
    }
}
