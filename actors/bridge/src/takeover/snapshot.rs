//! The znodes that a takeover reads.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::client::{RequestError, Session};
use crate::layout::{
    self, BROKER_CONFIGS, BROKER_IDS, BROKER_RECEIPTS, CLUSTER_ID, CONTROLLER_EPOCH, DELETIONS,
    FOUNDER, OWNER, REASSIGNMENT, SKELETON, TOPIC_CONFIGS, TOPIC_RECEIPTS, TOPICS, child,
};
use crate::znode::{Read, Value, ZkError, Znode};

/// The parent of one znode for each topic that was taken over, which holds its id.
pub(super) const KAFKA_TOPICS: &str = "/ottla_bridge/kafka_topics";
pub(super) const PRODUCER_IDS: &str = "/latest_producer_id_block";
/// Exists once a KRaft controller has begun to migrate the cluster (KIP-866).
pub(super) const MIGRATION: &str = "/migration";
/// The parents of the resource types, whose children hold the literal and the prefixed ACLs.
pub(super) const ACLS: [&str; 2] = ["/kafka-acl", "/kafka-acl-extended/prefixed"];
pub(super) const TOKENS: &str = "/delegation_token/tokens";
pub(super) const USERS: &str = "/config/users";
/// The parents of the entities that can have quotas.
const QUOTAS: [&str; 3] = [USERS, "/config/clients", "/config/ips"];

/// The most reads in flight.
const MAX_READS: usize = 1_000;

/// The path of a partition's leader and ISR.
pub(super) fn state_path(topic: &str, partition: impl std::fmt::Display) -> String {
    format!("{TOPICS}/{topic}/partitions/{partition}/state")
}

#[derive(Default)]
pub(super) struct Snapshot(pub(super) BTreeMap<Read, Value>);

impl Snapshot {
    pub(super) async fn read(session: &Session) -> Result<Self, ZkError> {
        // The server may be a follower that lacks the last changes of Kafka's controller.
        if let Err(RequestError::Other(error)) = session.sync("/").await {
            return Err(error);
        }
        let mut this = Self::default();
        // Each round goes one level deeper.
        while let Some(reads) = Some(this.unread()).filter(|it| !it.is_empty()) {
            for chunk in reads.chunks(MAX_READS) {
                let values = join_all(chunk.iter().map(|read| session.read(read, false))).await;
                for (read, value) in chunk.iter().zip(values) {
                    let (Read::Data(path) | Read::Children(path)) = read;
                    let value = value.map_err(|error| match error {
                        ZkError::Rejected(why) => ZkError::Rejected(format!("{path}: {why}")),
                        other => other,
                    });
                    this.0.insert(read.clone(), value?);
                }
            }
        }
        if this.get(OWNER).is_none() {
            this.check_writable(session).await?;
        }
        // The znodes that a faster broker has written since would be taken for Kafka's.
        let owner = Read::Data(OWNER.to_owned());
        match Some(&session.read(&owner, false).await?) == this.0.get(&owner) {
            true => Ok(this),
            false => Err(ZkError::Conflict),
        }
    }

    /// Checks the ACLs of the znodes that the claim and the bridge will write.
    async fn check_writable(&self, session: &Session) -> Result<(), ZkError> {
        const READ_WRITE_CREATE_DELETE: i32 = 15;
        let fixed = ["/", CONTROLLER_EPOCH].into_iter().chain(SKELETON).map(str::to_owned);
        let configs = self.children(TOPICS).iter().map(|name| child(TOPIC_CONFIGS, name));
        let paths: Vec<_> = fixed.chain(self.paths(TOPICS)).chain(configs).collect();
        for chunk in paths.chunks(MAX_READS) {
            let acls = join_all(chunk.iter().map(|path| session.get_acl(path))).await;
            for (path, acl) in chunk.iter().zip(acls) {
                let acl = match acl {
                    Err(RequestError::NoNode) => continue,
                    Err(RequestError::Other(error)) => return Err(error),
                    acl => acl.unwrap_or_default().0,
                };
                // Only the server knows whether an `ip` entry matches this broker.
                let own = acl.iter().filter(|it| matches!(it.scheme.as_str(), "world" | "ip"));
                if own.fold(READ_WRITE_CREATE_DELETE, |lacking, it| lacking & !it.permissions) != 0
                {
                    return Err(ZkError::Rejected(format!("the ACL of {path} denies writes")));
                }
            }
        }
        Ok(())
    }

    /// The reads that are still needed, as far as the results so far show.
    pub(super) fn unread(&self) -> Vec<Read> {
        let fixed = [OWNER, FOUNDER, "/cluster", CLUSTER_ID, CONTROLLER_EPOCH];
        let fixed = fixed.into_iter().chain([PRODUCER_IDS, REASSIGNMENT, MIGRATION]);
        let mut data: Vec<_> = fixed.map(str::to_owned).collect();
        for parent in [TOPICS, BROKER_CONFIGS, KAFKA_TOPICS] {
            data.extend(self.paths(parent));
        }
        for name in self.children(TOPICS) {
            let replicas = self.data(&child(TOPICS, name)).and_then(layout::parse_assignment);
            data.push(child(TOPIC_CONFIGS, name));
            data.extend((0..replicas.map_or(0, |it| it.len())).map(|at| state_path(name, at)));
        }
        data.extend(self.quota_entities());
        let acl_types = ACLS.into_iter().flat_map(|root| self.paths(root));
        data.extend(acl_types.flat_map(|parent| self.paths(&parent)));
        let lists = [BROKER_IDS, TOPICS, DELETIONS, BROKER_CONFIGS, TOKENS].into_iter();
        let lists = lists.chain([OWNER, KAFKA_TOPICS, TOPIC_RECEIPTS, BROKER_RECEIPTS]);
        let lists = lists.chain(ACLS).chain(QUOTAS).map(str::to_owned);
        let lists = lists.chain(ACLS.into_iter().flat_map(|root| self.paths(root)));
        let lists = lists.chain(self.client_lists());
        let all = data.into_iter().map(Read::Data).chain(lists.map(Read::Children));
        all.filter(|read| !self.0.contains_key(read)).collect()
    }

    /// The parents of the client ids that have quotas together with a user.
    fn client_lists(&self) -> impl Iterator<Item = String> {
        self.paths(USERS).into_iter().map(|user| child(&user, "clients"))
    }

    /// The paths of all users, client ids, pairs of both, and addresses that have settings.
    pub(super) fn quota_entities(&self) -> Vec<String> {
        let parents = QUOTAS.into_iter().map(str::to_owned).chain(self.client_lists());
        parents.flat_map(|parent| self.paths(&parent)).collect()
    }

    pub(super) fn get(&self, path: &str) -> Option<&Znode> {
        match self.0.get(&Read::Data(path.to_owned())) {
            Some(Value::Data(znode)) => Some(znode),
            _ => None,
        }
    }

    pub(super) fn data(&self, path: &str) -> Option<&[u8]> {
        self.get(path).map(|znode| &*znode.data)
    }

    pub(super) fn json(&self, path: &str) -> serde_json::Value {
        self.data(path).and_then(layout::parse).unwrap_or_default()
    }

    pub(super) fn children(&self, path: &str) -> &[String] {
        match self.0.get(&Read::Children(path.to_owned())) {
            Some(Value::Children(names)) => names,
            _ => &[],
        }
    }

    /// The paths of the children of `parent`.
    pub(super) fn paths(&self, parent: &str) -> Vec<String> {
        self.children(parent).iter().map(|name| child(parent, name)).collect()
    }
}
