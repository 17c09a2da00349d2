//! The loss of all disks, and what the bucket alone gives back.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::try_join_all;
use kafka_protocol::messages::InitProducerIdRequest;
use ottla_client::{ClientError, Route, TopicPartition};
use ottla_wire::base::LeaderEpoch;

use super::audit::step;
use super::bank::Bank;
use super::{Backups, Confirmed, SimStore, Snapshot, back_up, wait_for_offload};
use crate::check::availability::current_image;
use crate::check::history::Logs;
use crate::clients::{Clients, one_in, one_of, text};
use crate::machine::{Machine, Shutdown};
use crate::names::address;
use crate::run_config::RunConfig;
use crate::topology::{CLIENT_PORT, DRILL};

/// The number of producer ids that a broker is given at a time.
const PRODUCER_ID_BLOCK: i64 = 1_000;

/// What a cluster has handed out, and no restore of it may hand out again.
struct Used {
    producer_id: i64,
    leader_epochs: BTreeMap<TopicPartition, LeaderEpoch>,
}

impl Backups<'_> {
    /// Takes a last point of the recovered cluster, deletes all disks, and checks the restores.
    ///
    /// # Errors
    /// A violation.
    pub(crate) async fn verify(&self) -> Result<(), String> {
        let env = &self.cluster.env;
        step("offload the first orders", wait_for_offload(&self.bank)).await?;
        step("take a point of the relay", self.check_relay()).await?;
        Box::pin(self.run_current_copy()).await?;
        let transfers = self.bank.audit().await.map_err(|why| format!("before the loss, {why}"))?;
        let logs = step("read the logs", self.cluster.clients.read_all()).await?;
        let used = self.used().await?;
        self.kill_a_broker().await;
        let confirmed = step("back up", back_up(&self.bank, transfers)).await?;
        self.confirmed.borrow_mut().push(confirmed);
        self.lose_machines().await;

        // a restore goes back in time, which the history of the lost cluster would report
        let history = env.history.take();
        let result = async {
            for snapshot in self.snapshots.take() {
                self.drill(&snapshot, None).await?;
            }
            self.drill(&Snapshot { store: self.store.snapshot(), confirmed }, Some(&logs)).await?;
            let restored = self.restore_cluster(&used).await;
            let confirmed = restored.map_err(|why| format!("in the restored cluster, {why}"))?;
            self.lose_machines().await;
            self.drill(&Snapshot { store: self.store.snapshot(), confirmed }, None).await
        };
        let result = Box::pin(result).await;
        env.history.replace(history);
        result
    }

    /// Kills one broker in every other run in which all partitions and the quorum can spare it.
    async fn kill_a_broker(&self) {
        let image = current_image(self.cluster);
        let mut partitions = image.topics().flat_map(|topic| topic.partitions.iter());
        if partitions.all(|it| it.isr.len() >= 3) && one_in(2) {
            let broker = one_of(&self.cluster.brokers());
            self.cluster.env.log(format!("kill node {broker} before the last point"));
            self.cluster.hold(broker).await.shut_down(Shutdown::Kill).await;
        }
    }

    /// Replaces every machine with a new one that has empty disks.
    async fn lose_machines(&self) {
        let env = &self.cluster.env;
        env.log("delete all disks".to_owned());
        self.cluster.kill().await;
        for id in self.cluster.members() {
            *self.cluster.hold(id).await = Machine::new(id, id, env);
        }
    }

    /// The bank's clients on restored nodes, which they may reach before those are in sync.
    fn bank_at(&self, bootstrap: String) -> Bank {
        let clients = self.cluster.clients.clone();
        Bank::new(Clients { bootstrap, done: Rc::default(), is_fault_free: false, ..clients })
    }

    /// Opens the newest point of a bucket on one node. `logs` is what the plain topic must hold.
    async fn drill(&self, snapshot: &Snapshot, logs: Option<&Logs>) -> Result<(), String> {
        let Snapshot { store, confirmed } = snapshot;
        let env = &self.cluster.env;
        let objects = store.objects();
        let mut machine = Machine::for_drill(env, store.clone());
        let time_ms = step("restore one node", machine.restore(&store.open(), None)).await?;
        env.log(format!("drill at {time_ms}, after {confirmed:?}"));
        let bank = self.bank_at(format!("{}:{CLIENT_PORT}", address(DRILL)));
        let checks = async {
            machine.start().await?;
            check_transfers(&bank, confirmed).await?;
            if let Some(logs) = logs {
                let restored = step("read the logs", bank.clients.read_all()).await?;
                compare(logs, &restored, &env.config)?;
            }
            // this is most of the cost of a drill
            if one_in(4) {
                bank.resume().await?;
                bank.audit().await?;
            }
            Ok::<_, String>(())
        };
        let result = Box::pin(checks).await;
        machine.kill().await;
        result.map_err(|why| format!("in the drill at {time_ms}, {why}"))?;
        match store.objects() == objects {
            true => Ok(()),
            false => Err(format!("the drill at {time_ms} changed the bucket")),
        }
    }

    /// Restores all nodes at any confirmed point that is retained, lets the bank go on, and returns
    /// a point of the new timeline.
    async fn restore_cluster(&self, used: &Used) -> Result<Confirmed, String> {
        let oldest_ms = step("verify the oldest point", verify_oldest(&self.store)).await?;
        let mut retained = self.confirmed.take();
        retained.retain(|point| point.time_ms >= oldest_ms);
        if retained.is_empty() {
            return Err("the newest point has expired".to_owned());
        }
        let wanted = one_of(&retained);
        self.cluster.env.log(format!("restore all nodes at {wanted:?}"));
        self.cluster.env.observer.borrow_mut().image = Default::default();
        let restores = self.cluster.members().into_iter().map(async |id| {
            self.cluster.hold(id).await.restore(&self.store.open(), Some(wanted.time_ms)).await
        });
        let times = step("restore all nodes", try_join_all(restores)).await?;
        if times.iter().any(|time_ms| *time_ms != wanted.time_ms) {
            return Err(format!("the nodes have the points {times:?} instead of {wanted:?}"));
        }
        self.cluster.start().await?;
        let bank = self.bank_at(self.cluster.clients.bootstrap.clone());
        check_transfers(&bank, &wanted).await?;
        self.used().await?.check_after(used, self.cluster.env.config.has_clock_skew)?;
        bank.resume().await?;
        let transfers = bank.audit().await?;
        step("back up", back_up(&bank, transfers)).await
    }

    async fn used(&self) -> Result<Used, String> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response = self.bank.admin()?.ask(Route::Any, request).await.map_err(text)?;
        ClientError::check(response.error_code).map_err(text)?;
        let mut leader_epochs = BTreeMap::new();
        for topic in current_image(self.cluster).topics() {
            for (it, index) in topic.partitions.iter().zip(0..) {
                let partition = TopicPartition::new(topic.name.clone(), index);
                leader_epochs.insert(partition, it.leader_epoch);
            }
        }
        Ok(Used { producer_id: response.producer_id.0, leader_epochs })
    }
}

impl Used {
    fn check_after(&self, lost: &Self, has_clock_skew: bool) -> Result<(), String> {
        // a restart skips ids by its clock, so one that was ahead has left unused blocks below
        let [block, lost_block] = [self, lost].map(|it| it.producer_id / PRODUCER_ID_BLOCK);
        if block == lost_block || block < lost_block && !has_clock_skew {
            return Err(format!("producer id {} follows {}", self.producer_id, lost.producer_id));
        }
        // an internal topic may have been created only after the point, and then again
        let is_internal = |partition: &TopicPartition| partition.topic.starts_with("__");
        for (partition, epoch) in self.leader_epochs.iter().filter(|it| !is_internal(it.0)) {
            if lost.leader_epochs.get(partition).is_some_and(|used| used >= epoch) {
                return Err(format!("{partition} uses {epoch:?} again"));
            }
        }
        Ok(())
    }
}

/// Checks that the collector has left the oldest point whole, and returns its time.
async fn verify_oldest(store: &SimStore) -> Result<i64, String> {
    let bucket = store.open();
    let head = bucket.head().await.map_err(text)?;
    let oldest = bucket.oldest_point(&head).await.map_err(text)?;
    let catalog = bucket.catalog_at(oldest.sequence).await.map_err(text)?;
    let problems = bucket.verify(&catalog, &mut |_| {}).await.map_err(text)?;
    problems.first().map_or(Ok(oldest.time_ms), |problem| Err(text(problem)))
}

async fn check_transfers(bank: &Bank, confirmed: &Confirmed) -> Result<(), String> {
    match bank.audit().await? {
        found if found >= confirmed.transfers => Ok(()),
        found => Err(format!("{found} of {} confirmed transfers remain", confirmed.transfers)),
    }
}

/// Checks that the restored logs equal the lost ones. Retention may have moved their starts, and
/// the bucket may still have records that a power loss took from the only replica.
fn compare(lost: &Logs, restored: &Logs, config: &RunConfig) -> Result<(), String> {
    for ((partition, lost), restored) in lost.iter().zip(restored.values()) {
        let mut kept = restored.clone();
        if config.may_lose_records {
            kept.retain(|record| lost.iter().any(|it| it.0 == record.0));
        }
        let is_trimmed = config.retention.is_some() && !kept.is_empty() && lost.ends_with(&kept);
        if *lost != kept && !is_trimmed {
            let [lost, restored] =
                [lost, restored].map(|log| (log.first().map(|record| record.0), log.len()));
            return Err(format!(
                "{partition}: (start, records) were {lost:?}, and are {restored:?}"
            ));
        }
    }
    Ok(())
}
