//! Reads the bank's books through both tiers, and checks them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join;
use ottla_client::admin::OffsetSpec;
use ottla_client::{ConsumerRecord, IsolationLevel, Offset, TopicPartition};
use tokio::time::{sleep, timeout};

use super::bank::{
    ACCOUNTS, Bank, JOURNAL, ORDERS, POLL_INTERVAL, POSITIONS, RECEIPTS, TELLERS, key_of,
    number_of, place_orders,
};
use crate::clients::{one_of, text};
use crate::topics::partitions_of;

/// How long a cluster without faults may take for one step of a check.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a step that must succeed in time. `what` completes "cannot".
pub(super) async fn step<T>(
    what: &str,
    action: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = timeout(TIMEOUT, Box::pin(action)).await;
    let result = result.unwrap_or_else(|_| Err("timed out".to_owned()));
    result.map_err(|why| format!("cannot {what}: {why}"))
}

fn stored_key(record: &ConsumerRecord) -> String {
    String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()).into_owned()
}

impl Bank {
    /// Checks that the journal has exactly the transfers of the orders before the group's offsets,
    /// and returns their number. No teller may run.
    pub(super) async fn audit(&self) -> Result<usize, String> {
        let offsets = step("read the group's offsets", self.group_offsets()).await?;
        let orders = step("read the orders", self.read(ORDERS, TELLERS)).await?;
        let mut journal = BTreeMap::<_, Vec<_>>::new();
        for entry in step("read the journal", self.read(JOURNAL, ACCOUNTS)).await? {
            journal.entry(stored_key(&entry)).or_default().push(number_of(&entry)?);
        }
        let sum: i64 = journal.values().flatten().sum();
        if sum != 0 {
            return Err(format!("the accounts add up to {sum}"));
        }
        let transfers = journal.len();
        for order in orders.iter().filter(|order| is_processed(order, &offsets)) {
            let amount = number_of(order)?;
            let mut entries = journal.remove(&key_of(order)).unwrap_or_default();
            entries.sort_unstable();
            if entries != [-amount, amount] {
                let key = key_of(order);
                return Err(format!("the group is past order {key}, with the entries {entries:?}"));
            }
        }
        if let Some(key) = journal.keys().next() {
            return Err(format!("transfer {key} has no order before the offsets {offsets:?}"));
        }
        let mut positions = BTreeMap::new();
        for position in step("read the positions", self.read(POSITIONS, 1)).await? {
            positions.insert(stored_key(&position).parse().map_err(text)?, number_of(&position)?);
        }
        if positions != offsets {
            return Err(format!("the compacted topic has {positions:?}, the group {offsets:?}"));
        }
        step("look an order up by its time", self.look_up_by_time(&orders)).await?;
        Ok(transfers)
    }

    /// Places new orders, and works until every order has its transfer and its receipt. An order
    /// that the queue counts as accepted without a receipt would never get one.
    pub(super) async fn resume(&self) -> Result<(), String> {
        let before = step("read the orders", self.read(ORDERS, TELLERS)).await?.len();
        step("place new orders", place_orders(&self.producer()?)).await?;
        let orders = step("read the orders", self.read(ORDERS, TELLERS)).await?;
        if orders.len() != before + TELLERS as usize {
            return Err(format!("{before} orders and {TELLERS} new ones make {}", orders.len()));
        }
        self.clients.done.set(false);
        let work = async {
            self.process_orders().await;
            Ok(())
        };
        let wait = async {
            step("transfer all orders", self.wait_for_transfers(&orders)).await?;
            step("get a receipt for every order", self.wait_for_receipts(&orders)).await?;
            self.clients.done.set(true);
            Ok::<_, String>(())
        };
        let ended = timeout(3 * TIMEOUT, Box::pin(try_join(work, wait)));
        ended.await.map_err(|_| "the tellers do not finish")?.map(drop)
    }

    async fn wait_for_transfers(&self, orders: &[ConsumerRecord]) -> Result<(), String> {
        loop {
            sleep(POLL_INTERVAL * 2).await;
            let offsets = self.group_offsets().await?;
            if orders.iter().all(|order| is_processed(order, &offsets)) {
                return Ok(());
            }
        }
    }

    async fn wait_for_receipts(&self, orders: &[ConsumerRecord]) -> Result<(), String> {
        let mut missing: BTreeSet<_> = orders.iter().map(key_of).collect();
        let consumer = self.consumer(IsolationLevel::ReadUncommitted)?;
        consumer.assign(&partitions_of(RECEIPTS, 1));
        while !missing.is_empty() {
            for receipt in consumer.poll(POLL_INTERVAL).await.map_err(text)? {
                missing.remove(&stored_key(&receipt));
            }
        }
        Ok(())
    }

    /// The group's stable offset for each teller that has one.
    async fn group_offsets(&self) -> Result<BTreeMap<i32, i64>, String> {
        let consumer = self.consumer(IsolationLevel::ReadCommitted)?;
        let found = consumer.committed(&partitions_of(ORDERS, TELLERS)).await.map_err(text)?;
        Ok(found.iter().map(|(source, it)| (source.partition, it.offset.0)).collect())
    }

    /// Reads the committed records of a topic up to its high watermarks, so it waits for every open
    /// transaction to end.
    async fn read(&self, topic: &str, count: i32) -> Result<Vec<ConsumerRecord>, String> {
        let partitions = partitions_of(topic, count);
        let ends = self.consumer(IsolationLevel::ReadUncommitted)?.end_offsets(&partitions).await;
        let consumer = self.consumer(IsolationLevel::ReadCommitted)?;
        consumer.assign(&partitions);
        for partition in &partitions {
            consumer.seek(partition, Offset(0)).map_err(text)?;
        }
        let mut records = Vec::new();
        for (partition, end) in ends.map_err(text)? {
            while consumer.position(&partition).await.map_err(text)? < end {
                records.extend(consumer.poll(POLL_INTERVAL / 5).await.map_err(text)?);
            }
        }
        Ok(records)
    }

    async fn look_up_by_time(&self, orders: &[ConsumerRecord]) -> Result<(), String> {
        if orders.is_empty() {
            return Ok(());
        }
        let ConsumerRecord { partition, timestamp, .. } = one_of(orders);
        let first = orders.iter().find(|it| it.partition == partition && it.timestamp >= timestamp);
        let expected = first.map(|it| (it.offset, it.timestamp));
        let partition = TopicPartition::new(ORDERS, partition);
        match self.admin()?.offset(&partition, OffsetSpec::At(timestamp)).await.map_err(text)? {
            found if found == expected => Ok(()),
            found => Err(format!("{partition} gives {found:?} instead of {expected:?}")),
        }
    }
}

fn is_processed(order: &ConsumerRecord, offsets: &BTreeMap<i32, i64>) -> bool {
    offsets.get(&order.partition).is_some_and(|next| order.offset.0 < *next)
}
