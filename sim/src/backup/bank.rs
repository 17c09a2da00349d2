//! A bank, whose books show whether a restore point is one instant.
//!
//! Each teller turns the orders of one partition into transfers, exactly once. A transaction has a
//! debit and a credit in two partitions of the journal, the teller's position in a compacted topic,
//! and its group offset. Independently, a queue worker writes a receipt for each order before it
//! accepts it. Orders and journal are tiered.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ottla_client::admin::{ConfigChange, NewTopic, ResourceKind};
use ottla_client::consumer::{OffsetAndMetadata, Offsets};
use ottla_client::{
    AcknowledgeType, Admin, Consumer, ConsumerConfig, ConsumerRecord, GroupOffsets, IsolationLevel,
    MembershipConfig, NewRecord, Offset, Producer, ResetPolicy, ShareConsumer, ShareConsumerConfig,
    TopicPartition, TransactionConfig, TransactionalProducer,
};
use ottla_runtime::random;

use crate::clients::{Clients, ensure_topics, one_in, pause, text};
use crate::topics::{TIERED, with_settings};

pub(super) const ORDERS: &str = "orders";
pub(super) const JOURNAL: &str = "journal";
pub(super) const POSITIONS: &str = "positions";
pub(super) const RECEIPTS: &str = "receipts";
/// The number of tellers, and of partitions of the orders.
pub(super) const TELLERS: i32 = 2;
/// The number of accounts, and of partitions of the journal.
pub(super) const ACCOUNTS: i32 = 3;
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TELLER_GROUP: &str = "tellers";
const QUEUE_GROUP: &str = "clerks";
/// Longer than any check waits, so only the restore can have ended an open transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(900);
/// The maximum pause between two rounds of orders.
const PACE_MS: u64 = 1_500;

/// The key of all records that result from an order.
pub(super) fn key_of(order: &ConsumerRecord) -> String {
    format!("{}@{}", order.partition, order.offset)
}

/// The value of a record of the bank.
pub(super) fn number_of(record: &ConsumerRecord) -> Result<i64, String> {
    let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
    value.parse().map_err(|_| format!("{record:?} was never produced"))
}

fn new_record(topic: &str, partition: i32, number: i64) -> NewRecord {
    NewRecord { partition: Some(partition), ..NewRecord::new(topic, number.to_string()) }
}

/// The bank's clients on one cluster.
pub(super) struct Bank {
    pub(super) clients: Clients,
    /// The number of transfers whose commit was acknowledged.
    pub(super) committed: Cell<usize>,
}

impl Bank {
    pub(super) fn new(clients: Clients) -> Self {
        Self { clients, committed: Cell::new(0) }
    }

    pub(super) fn admin(&self) -> Result<Admin, String> {
        Admin::start(self.clients.config("bank")).map_err(text)
    }

    /// Starts a consumer without partitions, which never commits.
    pub(super) fn consumer(&self, isolation: IsolationLevel) -> Result<Consumer, String> {
        let mut config = ConsumerConfig::new(&self.clients.bootstrap);
        config.client = self.clients.config("bank");
        config.group = Some(MembershipConfig::new(TELLER_GROUP));
        config.auto_commit = None;
        config.fetching.reset = ResetPolicy::Earliest;
        config.fetching.isolation = isolation;
        Consumer::start(config).map_err(text)
    }

    /// Creates the topics and the queue.
    pub(super) async fn create(&self) -> Result<(), String> {
        let topic = |name: &str, partitions, settings: &[(&str, &str)]| {
            let common = [("retention.bytes", "-1"), ("segment.ms", "4000")];
            with_settings(with_settings(NewTopic::new(name, partitions), &common), settings)
        };
        let topics = [
            topic(ORDERS, TELLERS, &TIERED),
            topic(JOURNAL, ACCOUNTS, &TIERED),
            topic(POSITIONS, 1, &[("cleanup.policy", "compact")]),
            topic(RECEIPTS, 1, &[]),
        ];
        let admin = self.admin()?;
        ensure_topics(&admin, &topics).await?;
        let changes = [
            ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into()),
            ConfigChange::Set("share.delivery.count.limit".into(), "10".into()),
        ];
        let altered = admin.alter_configs(ResourceKind::Group, QUEUE_GROUP, &changes).await;
        altered.map_err(text)?.map_err(text)
    }

    /// Places and processes orders until the clients are done, and leaves no transaction open.
    pub(super) async fn run(&self) {
        let customers = self.restarting("a customer", async || {
            let producer = self.producer()?;
            while !self.clients.done.get() {
                place_orders(&producer).await?;
                pause(PACE_MS).await;
            }
            Ok(())
        });
        tokio::join!(biased; customers, self.process_orders());
    }

    /// Runs the tellers and the queue worker until the clients are done.
    pub(super) async fn process_orders(&self) {
        let teller =
            |index| self.restarting("a teller", async move || self.run_teller(index).await);
        let worker = self.restarting("the queue worker", async || self.write_receipts().await);
        tokio::join!(biased; join_all((0..TELLERS).map(teller)), worker);
    }

    pub(super) fn producer(&self) -> Result<Producer, String> {
        Producer::start(self.clients.producer_config(0)).map_err(text)
    }

    /// Starts a client again until it ends without an error.
    async fn restarting(&self, name: &str, client: impl AsyncFn() -> Result<(), String>) {
        while let Err(error) = client().await {
            self.clients.forbid_without_faults(format!("{name} failed: {error}"));
            pause(PACE_MS).await;
        }
    }

    async fn run_teller(&self, index: i32) -> Result<(), String> {
        let mut transactions = TransactionConfig::new(format!("teller-{index}"));
        transactions.timeout = TRANSACTION_TIMEOUT;
        transactions.max_version = if one_in(2) { 1 } else { 2 };
        let producer = TransactionalProducer::start(self.clients.producer_config(0), transactions);
        let mut producer = producer.await.map_err(text)?;
        let consumer = self.consumer(IsolationLevel::ReadCommitted)?;
        consumer.assign(&[TopicPartition::new(ORDERS, index)]);
        while !self.clients.done.get() {
            let orders = consumer.poll(POLL_INTERVAL).await.map_err(text)?;
            let Some(last) = orders.last() else { continue };
            if one_in(5) {
                write_transfers(&mut producer, &orders, last).await?;
                producer.abort().await.map_err(text)?;
            }
            write_transfers(&mut producer, &orders, last).await?;
            producer.commit().await.map_err(text)?;
            self.committed.set(self.committed.get() + orders.len());
        }
        Ok(())
    }

    async fn write_receipts(&self) -> Result<(), String> {
        let producer = self.producer()?;
        let mut config = ShareConsumerConfig::new(&self.clients.bootstrap, QUEUE_GROUP);
        config.client = self.clients.config("bank");
        let worker = ShareConsumer::start(config).map_err(text)?;
        worker.subscribe(&[ORDERS]);
        while !self.clients.done.get() {
            let orders = worker.poll(POLL_INTERVAL).await.map_err(text)?;
            let receipts = orders.iter().map(|it| new_record(RECEIPTS, 0, 0).with_key(key_of(it)));
            send_all(&producer, receipts).await?;
            for order in &orders {
                worker.acknowledge(order, AcknowledgeType::Accept);
            }
            // an acknowledgement that fails only leads to a second receipt
            drop(worker.commit().await);
        }
        worker.close().await;
        Ok(())
    }
}

/// Places one order with each teller.
pub(super) async fn place_orders(producer: &Producer) -> Result<(), String> {
    let order = |teller| new_record(ORDERS, teller, (1 + random() % 1_000).cast_signed());
    send_all(producer, (0..TELLERS).map(order)).await
}

async fn send_all(
    producer: &Producer,
    records: impl Iterator<Item = NewRecord>,
) -> Result<(), String> {
    let send = async |record| producer.send(record).await.map_err(text)?.await.map_err(text);
    try_join_all(records.map(send)).await.map(drop)
}

/// Begins a transaction and writes the transfers of `orders`, which end with `last`. Its pauses let
/// restore points fall between the debits and the credits.
async fn write_transfers(
    producer: &mut TransactionalProducer,
    orders: &[ConsumerRecord],
    last: &ConsumerRecord,
) -> Result<(), String> {
    producer.begin().await.map_err(text)?;
    let payer = i32::try_from(random() % ACCOUNTS as u64).unwrap_or(0);
    for (account, sign) in [(payer, -1), ((payer + 1) % ACCOUNTS, 1)] {
        for order in orders {
            let entry = new_record(JOURNAL, account, sign * number_of(order)?);
            drop(producer.send(entry.with_key(key_of(order))).await.map_err(text)?);
        }
        pause(200).await;
    }
    let next = last.offset.0 + 1;
    let position = new_record(POSITIONS, 0, next).with_key(last.partition.to_string());
    drop(producer.send(position).await.map_err(text)?);
    let source = TopicPartition::new(ORDERS, last.partition);
    let offsets = Offsets::from([(source, OffsetAndMetadata::at(Offset(next)))]);
    producer.send_offsets(GroupOffsets::new(TELLER_GROUP, offsets)).await.map_err(text)
}
