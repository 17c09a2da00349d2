//! Reassignments that are started, given a new target or cancelled, or only change the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use ottla_client::Admin;
use ottla_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use ottla_wire::base::TopicPartition;
use tokio::time::Instant;

use super::outages::{shut_down, start};
use super::{Done, Operator};
use crate::check::epochs;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::topics::{all_partitions, user_partitions};
use crate::workload::Workload;

impl Operator<'_> {
    pub(super) async fn run_reassignments(&mut self) -> Done {
        let partition = self.one_of(&user_partitions(&self.env.config));
        match self.shuffled(self.cluster.brokers())[..] {
            [source, running, stopped, ..] if self.rng.bool() => {
                self.reassign_to_stopped_broker(&partition, [source, running, stopped]).await?;
            }
            _ => self.reassign_repeatedly().await?,
        }
        let target = self.draw_target(3);
        self.reassign(&partition, Some(&target)).await
    }

    /// Gives partitions new targets in quick succession, and cancels some.
    async fn reassign_repeatedly(&mut self) -> Done {
        let mut all = user_partitions(&self.env.config);
        all.push(TopicPartition::new(CONSUMER_OFFSETS, 0));
        if self.env.config.runs(Workload::Transactions) {
            all.extend([CONSUMER_OFFSETS, TRANSACTION_STATE].map(|it| TopicPartition::new(it, 1)));
        }
        for partition in self.shuffled(all).iter().take(2) {
            for round in 0..self.rng.u8(1..4) {
                let count = self.rng.usize(2..4);
                let target = self.draw_target(count);
                let cancels = round > 0 && self.rng.bool();
                self.reassign(partition, (!cancels).then_some(&target[..])).await?;
                let max_ms = self.one_of(&[1, 50, 1_000]);
                self.wait(0..max_ms).await;
            }
        }
        Ok(())
    }

    /// Starts a reassignment that cannot complete because one new replica is down, lets the other
    /// new replica catch up and perhaps lead, and then replaces or cancels the reassignment.
    async fn reassign_to_stopped_broker(
        &mut self,
        partition: &TopicPartition,
        brokers: [HostId; 3],
    ) -> Done {
        let [source, running, stopped] = brokers;
        let mut original = self.cluster.brokers();
        original.retain(|id| ![running, stopped].contains(id));
        original.sort_by_key(|id| *id != source);
        original.truncate(2);
        self.reassign(partition, Some(&original)).await?;
        self.wait(500..1_500).await;
        let mut machines = self.cluster.hold_all(&[stopped, source]).await;
        shut_down(self.env, &mut machines[0], self.stop_or_kill()).await;
        self.reassign(partition, Some(&[running, stopped])).await?;
        self.wait_for_writes().await;
        let targets = [None, Some(vec![stopped]), Some(vec![stopped, source]), Some(vec![running])];
        let target = self.one_of(&targets);
        if self.rng.bool() {
            shut_down(self.env, &mut machines[1], Shutdown::Clean).await;
            // the source may not get a quorum until the stopped broker is back, so do not wait
            let (env, [stopped, source]) = (self.env, &mut machines[..]) else { return Ok(()) };
            let replace = async {
                self.wait_for_writes().await;
                self.reassign(partition, target.as_deref()).await?;
                start(env, stopped).await
            };
            return try_join(start(env, source), replace).await.map(drop);
        }
        self.reassign(partition, target.as_deref()).await?;
        self.wait_for_writes().await;
        self.bring_up(&mut machines).await
    }

    /// Hands the leadership of all partitions round several times. Links stall meanwhile, too
    /// briefly for a fencing, so a replica that is behind may lead for a moment.
    pub(super) async fn rotate_leaders(&mut self) -> Done {
        let admin = self.cluster.admin()?;
        let partitions = user_partitions(&self.env.config);
        for _ in 0..self.rng.u8(2..10) {
            self.env.disturb();
            for _ in 0..self.rng.u8(..4) {
                let until = Instant::now() + Duration::from_millis(self.rng.u64(..500));
                let [from, to] = [self.any_broker(), self.any_broker()];
                self.env.net.links.block(from, to, until.max(self.env.net.links.open_at(from, to)));
            }
            if self.rng.bool() {
                self.let_a_leader_run_ahead().await;
            }
            let max_ms = self.one_of(&[1, 30, 300]);
            self.wait(0..max_ms).await;
            let image = Arc::clone(&self.env.observer.borrow().image);
            let (mut shuffled, mut restored) = (BTreeMap::new(), BTreeMap::new());
            for partition in &partitions {
                let current = image.partition(&partition.topic, partition.partition);
                if let Some(current) = current.filter(|it| !it.is_reassigning()) {
                    let mut replicas: Vec<_> = current.replicas.iter().map(|id| id.0).collect();
                    shuffled.insert(partition.clone(), Some(self.shuffled(replicas.clone())));
                    replicas.sort_by_key(|id| *id != current.leader.0);
                    restored.insert(partition.clone(), Some(replicas));
                }
            }
            // an operator may undo an election at once
            for targets in [shuffled, restored].iter().take(self.rng.usize(1..=2)) {
                self.env.log("reorder the replicas, and elect the preferred leaders".to_owned());
                // a round that fails leaves the leaders as they are
                drop(admin.reassign(targets, false).await);
                drop(admin.elect_leaders(Some(&partitions), false).await);
            }
            epochs::check_starts(self.env);
        }
        Ok(())
    }

    /// Picks up to `count` brokers in random order.
    fn draw_target(&mut self, count: usize) -> Vec<HostId> {
        self.shuffled(self.cluster.brokers()).into_iter().take(count).collect()
    }

    /// Reassigns a partition to `target`; `None` cancels its reassignment.
    pub(super) async fn reassign(
        &self,
        partition: &TopicPartition,
        target: Option<&[HostId]>,
    ) -> Done {
        let what = match target {
            Some(target) => format!("reassign {partition} to {target:?}"),
            None => format!("cancel the reassignment of {partition}"),
        };
        let is_checked = all_partitions(&self.env.config).contains(partition);
        if let Some(target) = target.filter(|_| is_checked) {
            self.env.losses.borrow_mut().lower_guarantee(target.len());
        }
        let target = target.map(|target| target.iter().copied().map(i32::from).collect());
        let targets = BTreeMap::from([(partition.clone(), target)]);
        let call = async |admin: &Admin| {
            let results = admin.reassign(&targets, false).await?;
            Ok(results.into_iter().try_for_each(|(_, result)| result))
        };
        self.command(what, call).await.map(drop)
    }
}
