//! The applications of the `transactions` workload, one for each transactional id.
//!
//! An application runs one transaction after the other, and starts a new producer, with either
//! version of the protocol, whenever the last one has crashed or failed. A transaction writes to
//! the output topic, and often to the compacted topic and to the application's group offset.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all, try_join_all};
use ottla_client::consumer::{OffsetAndMetadata, Offsets};
use ottla_client::{
    Consumer, ConsumerConfig, GroupOffsets, MembershipConfig, NewRecord, Offset, TopicPartition,
    TransactionConfig, TransactionError, TransactionalProducer,
};
use ottla_metadata::TRANSACTION_STATE;
use ottla_runtime::{monotonic_ms, random};
use tokio::time::{Instant, sleep, timeout};

use super::{Clients, one_in, one_of, pause, text};
use crate::check::ledger::{Content, Sender, WriteId};
use crate::check::observer::ReplicatedEnd;
use crate::check::transactions::TransactionId;
use crate::net::ClientProcess;
use crate::topics::{OUTPUT, TRANSACTIONAL_IDS, partitions_of};
use crate::workload::Workload;

/// The group whose offsets the transactions commit.
pub(super) const GROUP: &str = "h";
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long one call of a producer may take.
const MAX_BLOCK_MS: u64 = 6_000;
/// The maximum pause within a transaction, and between two.
const PACE_MS: u64 = 600;
/// How long an application may take to commit again after the final restart.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// How an application ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Commit,
    Abort,
    /// It commits after the timeout has passed.
    Stall,
    /// It crashes and leaves the transaction open.
    Crash,
    /// It crashes while it commits.
    CrashInCommit,
    /// It writes and commits after a successor has started.
    Zombie,
    /// It commits while a successor starts.
    Race,
}

impl Ending {
    fn draw() -> Self {
        match random() % 32 {
            0 => Self::Stall,
            1..3 => Self::Crash,
            3..5 => Self::CrashInCommit,
            5..7 => Self::Zombie,
            7 => Self::Race,
            8..15 => Self::Abort,
            _ => Self::Commit,
        }
    }
}

/// Crashes a process when it is dropped, so that its producer cannot abort.
struct CrashOnDrop(Arc<ClientProcess>);

impl Drop for CrashOnDrop {
    fn drop(&mut self) {
        self.0.crash();
    }
}

/// One process of an application.
struct Instance {
    client: TransactionalProducer,
    /// The producer's number in the ledger.
    producer: u32,
    bumps_epoch: bool,
    /// The last commit, if its markers are fsynced before the next transaction can write.
    settling: Option<TransactionId>,
    _process: CrashOnDrop,
}

/// A transaction that has begun.
struct Open {
    id: TransactionId,
    /// The output partition of its first record.
    first: TopicPartition,
}

struct Application<'a> {
    clients: &'a Clients,
    /// The index of the transactional id.
    id: i32,
    /// The end of an output partition just before the last commit. Its marker must be committed
    /// before the coordinator lets the transactional id go on.
    before_marker: Cell<Option<ReplicatedEnd>>,
}

impl Clients {
    /// Runs the application of the transactional id with index `id` until the run ends.
    ///
    /// # Errors
    /// A client cannot be started.
    pub(crate) async fn run_transactions(self, id: i32) -> Result<(), String> {
        let application = Application { clients: &self, id, before_marker: Cell::default() };
        let offsets = self.offset_reader(Duration::from_secs(2))?;
        let mut next = None;
        while !self.done.get() {
            let instance = match next.take() {
                None => application.start().await.ok(),
                running => running,
            };
            if let Some(instance) = instance {
                if one_in(3) {
                    // a failed read has nothing to check
                    _ = self.read_stable_offset(&offsets, id).await;
                }
                next = application.transact(instance, Ending::draw()).await;
            }
            pause(PACE_MS).await;
        }
        Ok(())
    }

    /// Checks that each transactional id can still commit a transaction.
    ///
    /// # Errors
    /// An application does not get a commit acknowledged in time.
    pub(crate) async fn commit_with_each_id(&self) -> Result<(), String> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        let commit = async |id| loop {
            let application = Application { clients: self, id, before_marker: Cell::default() };
            match application.commit_unchecked().await {
                Ok(()) => return Ok(()),
                Err(_) if Instant::now() < deadline => pause(100).await,
                Err(error) => return Err(format!("transactional id {id} cannot commit: {error}")),
            }
        };
        try_join_all((0..TRANSACTIONAL_IDS).map(commit)).await.map(drop)
    }

    /// Starts a consumer that only fetches the offsets of the transactions' group.
    pub(super) fn offset_reader(&self, api_timeout: Duration) -> Result<Consumer, String> {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.config("offset-reader");
        config.client.api_timeout = api_timeout;
        config.group = Some(MembershipConfig::new(GROUP));
        config.auto_commit = None;
        Consumer::start(config).map_err(text)
    }

    /// Fetches the group offset of an application that has no open transaction.
    pub(super) async fn read_stable_offset(&self, from: &Consumer, id: i32) -> Result<(), String> {
        let found = from.committed(&[TopicPartition::new(OUTPUT, id)]).await.map_err(text)?;
        let offset = found.values().next().map(|it| it.offset.0);
        self.env.ledger.borrow_mut().transactions.observe_stable_offset(id, offset);
        Ok(())
    }
}

impl Application<'_> {
    /// Starts a producer, which fences the previous one.
    async fn start(&self) -> Result<Instance, TransactionError> {
        let producer = self.clients.env.ledger.borrow_mut().new_producer();
        let process = CrashOnDrop(Arc::new(ClientProcess::new(self.clients.net.clone())));
        let mut config = self.clients.producer_config(producer);
        config.client.transport = process.0.clone();
        config.batching.max_block_ms = MAX_BLOCK_MS;
        // the hash of this name selects the partition of `__transaction_state` with its index
        let mut transactions = TransactionConfig::new(format!("p{}", self.id));
        transactions.timeout = TRANSACTION_TIMEOUT;
        transactions.max_version = one_of(&[1, 2]);
        tracing::debug!(self.id, producer, transactions.max_version, "a producer starts");
        let (before_marker, bumps_epoch) =
            (self.before_marker.take(), transactions.max_version > 1);
        let client = TransactionalProducer::start(config, transactions).await;
        let client = client.inspect_err(|error| self.on_error("start", error))?;
        self.check_marker(before_marker);
        Ok(Instance { client, producer, bumps_epoch, settling: None, _process: process })
    }

    fn on_error(&self, call: &str, error: &TransactionError) {
        let id = self.id;
        self.clients.forbid_without_faults(format!("transactional id {id} cannot {call}: {error}"));
    }

    /// Runs one transaction. Returns the producer for the next, unless a new one is needed.
    async fn transact(&self, mut instance: Instance, ending: Ending) -> Option<Instance> {
        instance.client.begin().await.inspect_err(|error| self.on_error("begin", error)).ok()?;
        let id = self.clients.env.ledger.borrow_mut().transactions.begin(self.id);
        let open = Open { id, first: any_output() };
        tracing::debug!(self.id, instance.producer, %id, ?ending, "a transaction begins");
        let written = self.write(&mut instance, &open).await;
        let ending = written.map_or_else(
            |error| {
                self.on_error("write", &error);
                Ending::Abort
            },
            |()| ending,
        );
        if !one_in(4) {
            pause(PACE_MS).await;
        }
        self.end(instance, &open, ending).await
    }

    async fn end(&self, mut instance: Instance, open: &Open, ending: Ending) -> Option<Instance> {
        let result = match ending {
            Ending::Commit => {
                let result = self.commit(&mut instance, open).await;
                result.inspect_err(|error| self.on_error("commit", error))
            }
            Ending::Abort => {
                let result = instance.client.abort().await;
                return result.inspect_err(|it| self.on_error("abort", it)).ok().map(|()| instance);
            }
            Ending::Stall => {
                sleep(TRANSACTION_TIMEOUT + Duration::from_secs(1)).await;
                self.resume(&mut instance, open).await.inspect(|()| {
                    let what = format!("{} was committed after its timeout", open.id);
                    self.clients.forbid_without_faults(what);
                })
            }
            Ending::Crash => return None,
            Ending::CrashInCommit => {
                let limit = Duration::from_millis(random() % 20);
                _ = timeout(limit, self.commit(&mut instance, open)).await;
                return None;
            }
            Ending::Zombie => {
                let successor = self.start().await.ok()?;
                self.clients.env.ledger.borrow_mut().transactions.fence(open.id);
                // the ledger has the result
                _ = self.resume(&mut instance, open).await;
                return Some(successor);
            }
            Ending::Race => {
                let commit = async {
                    pause(30).await;
                    self.commit(&mut instance, open).await
                };
                return join(self.start(), commit).await.0.ok();
            }
        };
        result.err().is_none_or(|error| error.is_abortable()).then_some(instance)
    }

    /// Goes on with a transaction that the coordinator should have aborted.
    async fn resume(&self, instance: &mut Instance, open: &Open) -> Result<(), TransactionError> {
        if one_in(2) {
            self.write(instance, open).await.inspect_err(|error| tracing::debug!(%error)).or_else(
                // the commit reports this too, and aborts
                |error| if error.is_abortable() { Ok(()) } else { Err(error) },
            )?;
        }
        self.commit(instance, open).await
    }

    /// Sends a few records and perhaps the group offset, and mostly waits for the results.
    async fn write(&self, instance: &mut Instance, open: &Open) -> Result<(), TransactionError> {
        let env = &self.clients.env;
        let sender = Sender { producer: instance.producer, transaction: Some(open.id) };
        let mut deliveries = Vec::new();
        for index in 0..=random() % 5 {
            let (write, record) = match index {
                0 => self.new_output(sender, open.first.clone()),
                _ if one_in(3) || !env.config.runs(Workload::Compaction) => {
                    self.new_output(sender, any_output())
                }
                _ => self.clients.draw_keyed_write(sender),
            };
            deliveries.push(self.clients.track(write, instance.client.send(record).await?));
        }
        if one_in(2) {
            let offset = env.ledger.borrow_mut().transactions.send_offset(open.id);
            let offset = OffsetAndMetadata::at(Offset(offset));
            let offsets = Offsets::from([(TopicPartition::new(OUTPUT, self.id), offset)]);
            instance.client.send_offsets(GroupOffsets::new(GROUP, offsets)).await?;
        }
        if !one_in(4) && join_all(deliveries).await.into_iter().flatten().any(|is_acked| is_acked) {
            self.check_marker(self.before_marker.take());
            if let Some(ended) = instance.settling.take() {
                env.ledger.borrow_mut().transactions.settle(ended);
            }
        }
        Ok(())
    }

    fn new_output(&self, sender: Sender, partition: TopicPartition) -> (WriteId, NewRecord) {
        let mut ledger = self.clients.env.ledger.borrow_mut();
        ledger.send(sender, partition, Content::Output, monotonic_ms())
    }

    async fn commit(&self, instance: &mut Instance, open: &Open) -> Result<(), TransactionError> {
        let env = &self.clients.env;
        let end_of = |partition: &TopicPartition| {
            let end = || env.observer.borrow_mut().replicated_end(partition);
            env.config.inspects_commits.then(end).flatten()
        };
        let before_marker = end_of(&open.first);
        let before_decision = end_of(&TopicPartition::new(TRANSACTION_STATE, self.id));
        env.ledger.borrow_mut().transactions.request_commit(open.id, before_decision);
        let mut result = instance.client.commit().await;
        while matches!(result, Err(TransactionError::CommitPending(_))) && one_in(2) {
            result = instance.client.commit().await;
        }
        tracing::debug!(%open.id, ?result, "a commit ends");
        let transactions = &mut env.ledger.borrow_mut().transactions;
        match &result {
            Ok(()) => {
                transactions.acknowledge_commit(open.id);
                transactions.check_decided(open.id, &mut env.observer.borrow_mut());
                self.before_marker.set(before_marker);
                instance.settling = (!instance.bumps_epoch).then_some(open.id);
            }
            Err(error) if error.is_outcome_unknown() => {}
            Err(_) => transactions.reject_commit(open.id),
        }
        result
    }

    fn check_marker(&self, before: Option<ReplicatedEnd>) {
        let env = &self.clients.env;
        if let Some(before) = before {
            let transactions = &mut env.ledger.borrow_mut().transactions;
            transactions.check_completed(&before, &mut env.observer.borrow_mut());
        }
    }

    /// Commits a record that is not entered in the ledger, because nothing reads it anymore.
    async fn commit_unchecked(&self) -> Result<(), TransactionError> {
        let mut instance = self.start().await?;
        instance.client.begin().await?;
        for partition in 0..TRANSACTIONAL_IDS {
            let record = NewRecord { partition: Some(partition), ..NewRecord::new(OUTPUT, "last") };
            drop(instance.client.send(record).await?);
        }
        instance.client.commit().await
    }
}

fn any_output() -> TopicPartition {
    one_of(&partitions_of(OUTPUT, TRANSACTIONAL_IDS))
}
