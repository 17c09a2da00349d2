//! What a tenant does to its topic while it writes. Any of these requests may fail.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::Offset;
use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_config::UNCLEAN_ELECTION;
use ottla_runtime::random;

use super::{Policy, Tenant};
use crate::check::tenants::TenantTopic;
use crate::clients::one_of;
use crate::disk::ROOT;
use crate::swarm::variation::respell;

/// The most partitions that a topic grows to.
const MAX_PARTITIONS: i32 = 3;

/// Topic keys, each with the broker key that it inherits and the values that they may get.
const SETTINGS: [(&str, &str, [&str; 3]); 3] = [
    ("index.interval.bytes", "log.index.interval.bytes", ["100", "500", "2000"]),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms", ["0", "2000", "60000"]),
    ("flush.ms", "log.flush.interval.ms", ["50", "2000", "-1"]),
];

impl Tenant {
    /// Takes one step at random.
    pub(super) async fn administer(&mut self, topic: &mut TenantTopic) {
        match random() % 12 {
            0..3 => self.delete_records(topic).await,
            3..6 => self.move_to_another_disk(topic).await,
            6..8 => self.commit_group_offset(topic).await,
            8 => self.reassign(topic).await,
            9 => {
                let partitions = [topic.partition.clone()];
                drop(self.admin.elect_leaders(Some(&partitions), false).await);
            }
            10 => {
                let count = one_of(&[2, MAX_PARTITIONS]);
                drop(self.admin.create_partitions(&[(&self.name, count)]).await);
            }
            _ => {
                self.change_setting().await;
                self.change_elections(topic).await;
            }
        }
    }

    /// Changes a setting that no check depends on, at one of its layers.
    async fn change_setting(&self) {
        let (topic_key, broker_key, values) = one_of(&SETTINGS);
        let (broker, value) =
            (1 + random() % u64::from(self.env().topology.brokers), one_of(&values));
        match random() % 4 {
            0 => self.set(ResourceKind::Broker, "", broker_key, value).await,
            1 => self.set(ResourceKind::Broker, &broker.to_string(), broker_key, value).await,
            _ => self.set(ResourceKind::Topic, &self.name, topic_key, value).await,
        }
    }

    /// Sets `unclean.leader.election.enable`, which elections must obey in every spelling. It is
    /// turned on only with one replica, so that only the target of a reassignment can be stale.
    async fn change_elections(&self, topic: &mut TenantTopic) {
        let value = if self.replicas == 1 { one_of(&["true", "false"]) } else { "false" };
        if value == "true" {
            let earlier = self.env().observer.borrow_mut().unclean_elections();
            topic.earlier_unclean_elections.get_or_insert(earlier);
        }
        self.set(ResourceKind::Topic, &self.name, UNCLEAN_ELECTION, value).await;
        let image = Arc::clone(&self.env().observer.borrow().image);
        if let Some(text) = image.topic_config(&self.name).get(UNCLEAN_ELECTION)
            && image.topic_by_id(topic.id).is_some()
            && image.allows_unclean(topic.id, 0) != text.trim().eq_ignore_ascii_case("true")
        {
            self.env().add_violation(format!("elections ignore {UNCLEAN_ELECTION}={text}"));
        }
    }

    async fn set(&self, kind: ResourceKind, name: &str, key: &str, value: &str) {
        let change = [ConfigChange::Set(key.to_owned(), respell(value, random()))];
        drop(self.admin.alter_configs(kind, name, &change).await);
    }

    /// The brokers that hold the topic's first partition.
    fn replicas_of(&self, topic: &TenantTopic) -> Vec<i32> {
        let observer = self.env().observer.borrow();
        let partition = observer.image.topic_by_id(topic.id).and_then(|it| it.partitions.first());
        partition.iter().flat_map(|it| &it.replicas).map(|id| id.0).collect()
    }

    async fn delete_records(&mut self, topic: &mut TenantTopic) {
        let offsets: Vec<_> = topic.required.keys().copied().collect();
        if self.policy == Policy::Compact || offsets.is_empty() || self.keeps_oldest_records {
            return;
        }
        let before = one_of(&offsets);
        topic.required = topic.required.split_off(&before);
        if self.admin.delete_records(&topic.partition, Offset(before)).await.is_err() {
            self.deletion_in_doubt = self.deletion_in_doubt.max(before);
        }
    }

    /// Starts a move that is throttled, so that it often outlasts the topic.
    async fn move_to_another_disk(&self, topic: &TenantTopic) {
        let replicas = self.replicas_of(topic);
        if replicas.is_empty() {
            return;
        }
        let broker = one_of(&replicas);
        let key = "replica.alter.log.dirs.io.max.bytes.per.second";
        let rate = one_of(&["2000", "10000", "1000000"]);
        self.set(ResourceKind::Broker, &broker.to_string(), key, rate).await;
        let target = format!("{ROOT}/{}", one_of(&["a", "b"]));
        self.env().log(format!("move {} to {target} on node {broker}", topic.partition));
        let targets = BTreeMap::from([(topic.partition.clone(), target)]);
        drop(self.admin.alter_replica_log_dirs(broker, &targets).await);
    }

    /// Moves the first partition to as many other brokers, or only reorders them.
    async fn reassign(&self, topic: &TenantTopic) {
        let mut target: Vec<_> = (1..=i32::from(self.env().topology.brokers)).collect();
        fastrand::Rng::with_seed(random()).shuffle(&mut target);
        target.truncate(self.replicas.into());
        let first = target[0].to_string();
        self.set(ResourceKind::Broker, &first, "follower.replication.throttled.rate", "20000")
            .await;
        let key = "follower.replication.throttled.replicas";
        self.set(ResourceKind::Topic, &self.name, key, "*").await;
        self.env().log(format!("reassign {} to {target:?}", topic.partition));
        let targets = BTreeMap::from([(topic.partition.clone(), Some(target))]);
        drop(self.admin.reassign(&targets, false).await);
    }

    /// Commits an offset, which names no topic id, once every broker knows the current topic.
    async fn commit_group_offset(&mut self, topic: &TenantTopic) {
        if !self.env().observer.borrow().is_known_everywhere(topic.id) {
            return;
        }
        let offsets = BTreeMap::from([(topic.partition.clone(), Offset(1))]);
        let results = self.admin.alter_group_offsets(&self.name, &offsets).await;
        self.has_group_offset |= results.is_ok_and(|all| all.iter().all(|(_, it)| it.is_ok()));
    }

    /// Checks that the deletion of an earlier topic has not removed this topic's group offset.
    pub(super) async fn check_group_offset(&self, topic: &TenantTopic) {
        if self.has_group_offset
            && let Ok(offsets) = self.admin.group_offsets(&self.name).await
            && !offsets.contains_key(&topic.partition)
            && topic.losses(self.env()).is_empty()
        {
            self.env().add_violation(format!("{}: its group offset is lost", topic.partition));
        }
    }
}
