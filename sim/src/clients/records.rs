//! The clients of the `records` workload: idempotent producers, a standalone consumer and an admin
//! client. They record every result in the `History`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join_all;
use ottla_client::admin::OffsetSpec;
use ottla_client::{
    Admin, Consumer, ConsumerConfig, ConsumerRecord, NewRecord, Offset, Producer, ProducerConfig,
    ResetPolicy, TopicPartition,
};
use ottla_runtime::random;
use tokio::time::Instant;

use super::groups::GROUP;
use super::{Clients, text};
use crate::check::history::{Logs, Partition, RecordId};
use crate::topics::{PARTITIONS, TOPIC, partitions};

impl Clients {
    /// Produces records until the run ends, then waits for their delivery results.
    ///
    /// # Errors
    /// The producer cannot be started.
    pub(crate) async fn produce(self, producer: u32) -> Result<(), String> {
        let mut config = ProducerConfig::new(&self.bootstrap);
        config.client = self.config(&format!("producer-{producer}"));
        config.batching.delivery_timeout_ms = 30_000;
        let client = Producer::start(config).map_err(text)?;
        let mut number = 0;
        let mut waiting = Vec::new();
        while !self.done.get() {
            for _ in 0..=random() % 4 {
                number += 1;
                let id = RecordId { producer, number };
                let partition = i32::try_from(random() % PARTITIONS as u64).unwrap_or(0);
                let mut record = NewRecord::new(TOPIC, id.value());
                record.partition = Some(partition);
                // nothing to record: a record that `send` rejects never reached a broker
                let Ok(delivery) = client.send(record).await else { continue };
                let env = Rc::clone(&self.env);
                waiting.push(actix_rt::spawn(async move {
                    if let Ok(stored) = delivery.await {
                        let offset = Some(stored.offset.0).filter(|offset| *offset >= 0);
                        env.history.borrow_mut().acknowledge(id, partition, offset);
                        crate::check::durability::check_acknowledged(
                            &env,
                            partition,
                            stored.offset.0,
                        );
                    }
                }));
            }
            tokio::time::sleep(Duration::from_millis(random() % self.env.config.pace_ms)).await;
            waiting.retain(|delivery| !delivery.is_finished());
        }
        client.flush().await;
        for delivery in waiting {
            delivery.await.map_err(text)?;
        }
        client.close(Duration::from_secs(60)).await;
        Ok(())
    }

    pub(super) fn observe(&self, records: &[ConsumerRecord]) {
        let mut history = self.env.history.borrow_mut();
        for record in records {
            let value = record.value.clone().unwrap_or_default();
            history.observe(record.partition, record.offset.0, value);
        }
    }

    /// Reads all partitions until the run ends, restarting from the beginning at random intervals.
    ///
    /// # Errors
    /// The consumer cannot be started.
    pub(crate) async fn read(self) -> Result<(), String> {
        while !self.done.get() {
            let consumer = self.reader("reader")?;
            let until = Instant::now() + Duration::from_millis(random() % 4_000);
            while !self.done.get() && Instant::now() < until {
                if let Ok(records) = consumer.poll(Duration::from_millis(500)).await {
                    self.observe(&records);
                }
            }
            consumer.close().await;
        }
        Ok(())
    }

    fn reader(&self, name: &str) -> Result<Consumer, String> {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.config(name);
        config.fetching.reset = ResetPolicy::Earliest;
        let consumer = Consumer::start(config).map_err(text)?;
        consumer.assign(&partitions());
        Ok(consumer)
    }

    /// Periodically checks the group's committed offsets and deletes records from the start of a
    /// partition, until the run ends.
    ///
    /// # Errors
    /// The client cannot be started.
    pub(crate) async fn run_admin(self) -> Result<(), String> {
        let admin = Admin::start(self.config("deleter")).map_err(text)?;
        while !self.done.get() {
            tokio::time::sleep(Duration::from_millis(random() % 5_000)).await;
            let before = self.env.history.borrow().committed();
            if let Ok(now) = admin.group_offsets(GROUP).await {
                self.check_committed(&now, &before);
            }
            if !random().is_multiple_of(4) {
                continue;
            }
            let at = usize::try_from(random() % PARTITIONS as u64).unwrap_or(0);
            let Some(partition) = partitions().into_iter().nth(at) else { continue };
            self.delete_records(&admin, &partition).await;
        }
        admin.close().await;
        Ok(())
    }

    /// Keeps asking for the latest offset of each partition, until the run ends.
    ///
    /// # Errors
    /// The client cannot be started.
    pub(crate) async fn poll_latest_offsets(self) -> Result<(), String> {
        let admin = Admin::start(self.config("poller")).map_err(text)?;
        let wanted = partitions().into_iter().map(|it| (it, OffsetSpec::Latest)).collect();
        while !self.done.get() {
            for (at, listed) in admin.offsets(&wanted).await.into_iter().flatten() {
                if let Ok(Some(it)) = listed {
                    let mut history = self.env.history.borrow_mut();
                    history.check_latest(at.partition, it.leader_epoch, it.offset.0);
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        admin.close().await;
        Ok(())
    }

    /// Deletes a random number of records from the start of a partition.
    async fn delete_records(&self, admin: &Admin, partition: &TopicPartition) {
        let Ok(Some((start, _))) = admin.offset(partition, OffsetSpec::Earliest).await else {
            return;
        };
        let Ok(Some((end, _))) = admin.offset(partition, OffsetSpec::Latest).await else { return };
        let count = u64::try_from(end.0 - start.0).unwrap_or(0);
        let before = Offset(start.0 + i64::try_from(random() % (count + 1)).unwrap_or(0));
        self.delete_records_before(admin, partition, before).await;
    }

    /// Deletes the records of a partition before an offset.
    pub(crate) async fn delete_records_before(
        &self,
        admin: &Admin,
        partition: &TopicPartition,
        before: Offset,
    ) {
        // record the deletion first: it may be applied even if the response is lost
        self.env.history.borrow_mut().delete(partition.partition, before.0);
        let Ok(start) = admin.delete_records(partition, before).await else { return };
        let mut history = self.env.history.borrow_mut();
        history.confirm_deletion(partition.partition, before.0);
        if start < before {
            history.add_violation(format!(
                "{partition}: log start offset is {start} after deleting up to {before}"
            ));
        }
    }

    /// Writes one record to each partition and waits for the acknowledgements.
    ///
    /// # Errors
    /// A record is not acknowledged.
    pub(crate) async fn write_to_all(&self) -> Result<(), String> {
        let mut config = ProducerConfig::new(&self.bootstrap);
        config.client = self.config("last-producer");
        config.batching.delivery_timeout_ms = 30_000;
        let client = Producer::start(config).map_err(text)?;
        let writes = (0..PARTITIONS).map(async |partition| {
            let mut record = NewRecord::new(TOPIC, RecordId { producer: 0, number: 0 }.value());
            record.partition = Some(partition);
            let stored = client.send(record).await.map_err(text)?.await;
            stored.map_err(|error| format!("cannot write to partition {partition}: {error}"))
        });
        try_join_all(writes).await?;
        client.close(Duration::from_secs(60)).await;
        Ok(())
    }

    /// Checks the group's committed offsets, and reads every partition to its end.
    ///
    /// # Errors
    /// A request fails, or the logs cannot be read completely in time.
    pub(crate) async fn read_all(&self) -> Result<Logs, String> {
        let admin = Admin::start(self.config("admin")).map_err(text)?;
        let committed = admin.group_offsets(GROUP).await.map_err(text)?;
        let before = self.env.history.borrow().committed();
        self.check_committed(&committed, &before);
        let mut ends = BTreeMap::new();
        let mut logs = Logs::new();
        for partition in partitions() {
            let mut range = [0; 2];
            for (at, spec) in range.iter_mut().zip([OffsetSpec::Earliest, OffsetSpec::Latest]) {
                let offset = admin.offset(&partition, spec).await.map_err(text)?;
                *at = offset.map_or(0, |(offset, _)| offset.0);
            }
            if range[0] < range[1] {
                ends.insert(partition.partition, range[1]);
            }
            logs.insert(partition.partition, Vec::new());
        }
        let consumer = self.reader("last-reader")?;
        let is_whole = |logs: &Logs, ends: &BTreeMap<Partition, i64>| {
            ends.iter().all(|(partition, end)| {
                let last = logs.get(partition).and_then(|log| log.last());
                last.map_or(0, |(offset, _)| offset + 1) >= *end
            })
        };
        for _ in 0..10_000 {
            if is_whole(&logs, &ends) {
                consumer.close().await;
                for partition in partitions() {
                    // retention may have advanced the log start offset in the meantime
                    let start = admin.offset(&partition, OffsetSpec::Earliest).await;
                    let start = start.map_err(text)?.map_or(0, |(offset, _)| offset.0);
                    let log = logs.entry(partition.partition).or_default();
                    log.retain(|(offset, _)| *offset >= start);
                }
                return Ok(logs);
            }
            let records = consumer.poll(Duration::from_secs(1)).await.map_err(text)?;
            // a log may end in the empty batch that follows a lost tail
            for partition in partitions().into_iter().filter(|_| records.is_empty()) {
                let Some(&end) = ends.get(&partition.partition) else { continue };
                if consumer.position(&partition).await.is_ok_and(|it| it.0 >= end) {
                    ends.remove(&partition.partition);
                }
            }
            for record in records {
                let value = record.value.unwrap_or_default();
                logs.entry(record.partition).or_default().push((record.offset.0, value));
            }
        }
        Err(format!("cannot read the logs up to their end offsets {ends:?}"))
    }
}
