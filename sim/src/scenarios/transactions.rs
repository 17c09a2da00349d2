//! Commits whose replication is held up, or that are followed by a power loss.

use std::time::Duration;

use ottla_client::{ProducerConfig, TransactionConfig, TransactionalProducer};
use ottla_metadata::TRANSACTION_STATE;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicPartition;
use tokio::time::sleep;

use super::driver::{Driver, MOMENT, text};
use super::{Scenario, Step, Stop, require};
use crate::Workload;
use crate::check::ledger::{Content, Sender};
use crate::check::losses::Loss;
use crate::check::transactions::TransactionId;
use crate::machine::Shutdown;
use crate::topics::{OUTPUT, TRANSACTIONAL_IDS, partitions_of};

/// How long a follower does not hear its leader: too short for either to be fenced.
const CUT: Duration = Duration::from_millis(500);

/// The partition of `__transaction_state` that has the first transactional id.
fn state_log() -> TopicPartition {
    TopicPartition::new(TRANSACTION_STATE, 0)
}

/// A producer of transaction version 1 that enters its transactions in the ledger.
struct Application<'a> {
    driver: &'a Driver<'a>,
    /// The index of its transactional id.
    index: u8,
    client: TransactionalProducer,
}

impl<'a> Application<'a> {
    /// Starts a producer. The coordinator first completes the transaction of the previous one.
    async fn start(driver: &'a Driver<'a>) -> Step<Self> {
        Self::start_with_index(driver, 0).await
    }

    async fn start_with_index(driver: &'a Driver<'a>, index: u8) -> Step<Self> {
        let mut config = ProducerConfig::new(&driver.cluster.clients.bootstrap);
        config.client = driver.cluster.clients.config("application");
        let mut transactions = TransactionConfig::new(format!("p{index}"));
        transactions.max_version = 1;
        let client = TransactionalProducer::start(config, transactions).await.map_err(text)?;
        Ok(Self { driver, index, client })
    }

    /// Begins a transaction, and waits until its only record is acknowledged.
    async fn write(&mut self, output: &TopicPartition) -> Step<TransactionId> {
        let ledger = &self.driver.env.ledger;
        self.client.begin().await.map_err(text)?;
        let id = ledger.borrow_mut().transactions.begin(self.index.into());
        let sender = Sender { producer: self.index.into(), transaction: Some(id) };
        let (write, record) =
            ledger.borrow_mut().send(sender, output.clone(), Content::Output, monotonic_ms());
        let stored = self.client.send(record).await.map_err(text)?.await.map_err(text)?;
        ledger.borrow_mut().acknowledge(write, Some(stored.offset.0));
        Ok(id)
    }

    async fn commit(&mut self, id: TransactionId) -> Step {
        let env = self.driver.env;
        let log = TopicPartition::new(TRANSACTION_STATE, self.index.into());
        let before_decision = env.observer.borrow_mut().replicated_end(&log);
        env.ledger.borrow_mut().transactions.request_commit(id, before_decision);
        self.client.commit().await.map_err(text)?;
        env.ledger.borrow_mut().transactions.acknowledge_commit(id);
        Ok(())
    }
}

/// An output partition that the coordinator's broker does not lead.
fn remote_output(driver: &Driver<'_>) -> Step<TopicPartition> {
    let mut outputs = partitions_of(OUTPUT, TRANSACTIONAL_IDS).into_iter();
    let remote = outputs.find(|output| driver.leader(output) != driver.leader(&state_log()));
    remote.ok_or(Stop::Missed("the output has another leader than the transaction log"))
}

/// Keeps `stalled` from committing for a while, by cutting its leader off from the broker that
/// leads neither it nor `spared`.
fn stall(driver: &Driver<'_>, stalled: &TopicPartition, spared: &TopicPartition) {
    let [leader, one, other] = driver.replicas(stalled);
    let third = if driver.leader(spared) == Some(one) { other } else { one };
    driver.block(leader, &[third], CUT);
}

/// A consumer waits for a transaction whose decision is slow to be replicated.
pub(crate) fn stalled_decision() -> Scenario {
    Scenario::new(3, async |driver| {
        let mut application = Application::start(driver).await?;
        let output = remote_output(driver)?;
        let id = application.write(&output).await?;
        stall(driver, &state_log(), &output);
        let reader = actix_rt::spawn(driver.cluster.clients.clone().read_committed());
        application.commit(id).await?;
        driver.cluster.clients.done.set(true);
        Ok(reader.await.map_err(text)??)
    })
    .with_workload(Workload::Transactions)
}

/// A new producer waits for a transaction whose marker is slow to be replicated.
pub(crate) fn stalled_marker() -> Scenario {
    Scenario::new(3, async |driver| {
        let mut application = Application::start(driver).await?;
        let output = remote_output(driver)?;
        let id = application.write(&output).await?;
        let before =
            driver.env.observer.borrow_mut().replicated_end(&output).expect("no disk is hit");
        stall(driver, &output, &state_log());
        application.commit(id).await?;
        Application::start(driver).await?;
        let transactions = &mut driver.env.ledger.borrow_mut().transactions;
        transactions.check_completed(&before, &mut driver.env.observer.borrow_mut());
        Ok(())
    })
    .with_workload(Workload::Transactions)
}

/// A single broker loses power during a producer's second transaction. Of what was not fsynced, the
/// transaction log keeps only the decision of the first.
pub(crate) fn power_loss_after_decision() -> Scenario {
    Scenario::new(1, async |driver| {
        let mut application = Application::start(driver).await?;
        let output = TopicPartition::new(OUTPUT, 0);
        let first = application.write(&output).await?;
        let decision = driver.disk(1).log_end(&state_log()).expect("a log");
        application.commit(first).await?;
        sleep(MOMENT).await;
        application.write(&output).await?;
        driver.shut_down(1, Shutdown::Kill).await;
        driver.lose_unsynced(1, Loss::Power, &state_log(), decision + 1..).await?;
        driver.boot(&[1]).await?;
        // the successor aborts the second transaction
        Application::start(driver).await.map(drop)
    })
    .with_workload(Workload::Transactions)
    .with_leader_fsync(false)
}

/// A single broker loses power during a producer's second transaction, and with it the commit
/// marker of the first, unless that was fsynced.
pub(crate) fn power_loss_after_marker() -> Scenario {
    Scenario::new(1, async |driver| {
        let mut application = Application::start(driver).await?;
        let output = TopicPartition::new(OUTPUT, 0);
        let first = application.write(&output).await?;
        let marker = driver.disk(1).log_end(&output).expect("a log");
        application.commit(first).await?;
        application.write(&output).await?;
        driver.env.ledger.borrow_mut().transactions.settle(first);
        driver.shut_down(1, Shutdown::Kill).await;
        driver.lose_unsynced(1, Loss::Power, &output, marker..).await?;
        driver.boot(&[1]).await?;
        // the successor aborts the second transaction
        Application::start(driver).await.map(drop)
    })
    .with_workload(Workload::Transactions)
    // with expiring ids, a lost marker excuses more
    .with_settings(|config| !config.expires_ids)
    .with_leader_fsync(false)
}

/// Like [`power_loss_after_marker`], for a marker whose fsync is deferred because its producer
/// usually pauses.
pub(crate) fn power_loss_after_deferred_marker() -> Scenario {
    Scenario::new(1, async |driver| {
        let mut application = Application::start(driver).await?;
        let mut other = Application::start_with_index(driver, 1).await?;
        let output = TopicPartition::new(OUTPUT, 0);
        for _ in 0..15 {
            let id = application.write(&output).await?;
            application.commit(id).await?;
            sleep(MOMENT).await;
        }
        let deferred = application.write(&output).await?;
        // only a commit that closely follows another is deferred
        let preceding = other.write(&TopicPartition::new(OUTPUT, 1)).await?;
        other.commit(preceding).await?;
        let marker = driver.disk(1).log_end(&output).expect("a log");
        application.commit(deferred).await?;
        sleep(MOMENT / 10).await;
        require("the fsync is deferred", !driver.synced(1, &output).contains_key(&marker))?;
        application.write(&output).await?;
        driver.env.ledger.borrow_mut().transactions.settle(deferred);
        driver.shut_down(1, Shutdown::Kill).await;
        driver.lose_unsynced(1, Loss::Power, &output, marker..).await?;
        driver.boot(&[1]).await?;
        Application::start(driver).await.map(drop)
    })
    .with_workload(Workload::Transactions)
    .with_settings(|config| !config.expires_ids)
    .with_leader_fsync(false)
}
