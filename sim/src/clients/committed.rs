//! The `read_committed` consumers, which enter what they read and what they skip in the ledger.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::AbortMarker;
use ottla_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, Offset,
    ResetPolicy, TopicPartition,
};
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_runtime::{monotonic_ms, random};
use tokio::time::{Instant, sleep, timeout};

use super::transactions::GROUP;
use super::{Clients, one_in, text};
use crate::check::ledger::{Found, Scan, WriteId};
use crate::topics::{OFFSETS_PARTITIONS, TRANSACTIONAL_IDS, ledger_partitions, partitions_of};
use crate::workload::Workload;

/// How long transactions may stay open after the faults, and how long a final read may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the operator waits before aborting the transactions that a loss has left open.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Clients {
    fn consumer_config(&self, isolation: IsolationLevel) -> ConsumerConfig {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.config("committed-reader");
        config.fetching.reset = ResetPolicy::Earliest;
        config.fetching.isolation = isolation;
        config
    }

    /// Reads the ledger's partitions until the run ends, and starts over at random intervals.
    ///
    /// # Errors
    /// A client cannot be started.
    pub(crate) async fn read_committed(self) -> Result<(), String> {
        let api_timeout = Duration::from_secs(2);
        let admin = Admin::start(ClientConfig { api_timeout, ..self.config("offset-reader") });
        let admin = admin.map_err(text)?;
        while !self.done.get() {
            self.read_for(Duration::from_millis(random() % 6_000)).await?;
            if self.env.config.runs(Workload::Transactions) {
                for offset in admin.group_offsets(GROUP).await.unwrap_or_default().into_values() {
                    self.env.ledger.borrow_mut().transactions.observe_offset(offset.0);
                }
            }
        }
        admin.close().await;
        Ok(())
    }

    /// Reads each partition from its start or from a random offset, which may lie in a transaction
    /// or in a gap. Small fetches end at such offsets too.
    async fn read_for(&self, duration: Duration) -> Result<(), String> {
        let mut config = self.consumer_config(IsolationLevel::ReadCommitted);
        if one_in(3) {
            config.fetching.partition_max_bytes = 1_000;
        }
        let consumer = Consumer::start(config).map_err(text)?;
        let (partitions, mut positions) = (ledger_partitions(&self.env.config), BTreeMap::new());
        consumer.assign(&partitions);
        for partition in partitions {
            let known = self.env.ledger.borrow().last_read(&partition).unsigned_abs();
            let start = if one_in(2) { 0 } else { (random() % (known + 1)).cast_signed() };
            consumer.seek(&partition, Offset(start)).map_err(text)?;
            positions.insert(partition, start);
        }
        let until = Instant::now() + duration;
        while !self.done.get() && Instant::now() < until {
            let records = match consumer.poll(POLL_INTERVAL).await {
                Ok(records) => records,
                Err(error) => {
                    self.forbid_without_faults(format!("a read_committed poll failed: {error}"));
                    sleep(POLL_INTERVAL).await;
                    break;
                }
            };
            for record in records {
                let (partition, offset) = (partition_of(&record), record.offset.0);
                self.enter_read(record);
                let expected = positions.insert(partition.clone(), offset + 1).unwrap_or(0);
                self.env.ledger.borrow_mut().skip(partition, expected..offset, monotonic_ms());
            }
        }
        consumer.close().await;
        Ok(())
    }

    /// Enters a record that a consumer received in the ledger.
    fn enter_read(&self, record: ConsumerRecord) -> Option<WriteId> {
        let (partition, mut ledger) = (partition_of(&record), self.env.ledger.borrow_mut());
        let ConsumerRecord { offset, key, value, headers, .. } = record;
        let write = ledger.observe(&partition, &Found { offset: offset.0, key, value, headers })?;
        if let Some(transaction) = ledger.transaction_of(write) {
            ledger.transactions.check_decided(transaction, &mut self.env.observer.borrow_mut());
        }
        Some(write)
    }

    /// Waits until the last stable offset of every partition has reached its high watermark. After
    /// a loss of decisions, the operator aborts the transactions that stay open.
    ///
    /// # Errors
    /// A transaction hangs.
    pub(crate) async fn wait_until_stable(&self) -> Result<(), String> {
        let mut partitions = ledger_partitions(&self.env.config);
        partitions.extend(partitions_of(CONSUMER_OFFSETS, OFFSETS_PARTITIONS));
        let start = |isolation| Consumer::start(self.consumer_config(isolation)).map_err(text);
        let all = start(IsolationLevel::ReadUncommitted)?;
        let (stable, begun) = (start(IsolationLevel::ReadCommitted)?, Instant::now());
        loop {
            let failed = |error| format!("cannot list the offsets after the faults: {error}");
            let stable = stable.end_offsets(&partitions).await.map_err(failed)?;
            let ends = all.end_offsets(&partitions).await.map_err(failed)?;
            let Some((partition, at)) = stable.iter().find(|(it, at)| ends.get(*it) > Some(*at))
            else {
                return Ok(());
            };
            if begun.elapsed() > TIMEOUT {
                return Err(format!("{partition}: the transaction at offset {at} hangs"));
            }
            let is_excused = self.env.ledger.borrow().transactions.has_lost_decisions();
            if is_excused && begun.elapsed() > PATIENCE {
                self.abort_open_transactions(partition).await?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn abort_open_transactions(&self, partition: &TopicPartition) -> Result<(), String> {
        let admin = Admin::start(self.config("operator")).map_err(text)?;
        let found =
            admin.describe_producers(std::slice::from_ref(partition)).await.map_err(text)?;
        let producers = found.into_values().flatten().flatten();
        for producer in producers.filter(|it| it.transaction_start.is_some()) {
            let result = admin.write_abort_marker(partition, AbortMarker::of(&producer)).await;
            let failure = result.err().map(|error| format!(": failed: {error}"));
            let (id, failure) = (producer.producer_id, failure.unwrap_or_default());
            self.env.log(format!("abort the transaction of producer {id} in {partition}{failure}"));
        }
        Ok(())
    }

    /// Reads the ledger's partitions to their ends, and the transactions' group offsets. No
    /// transaction may be open.
    ///
    /// # Errors
    /// A request fails, or the logs cannot be read completely in time.
    pub(crate) async fn read_all_committed(&self, when: &str) -> Result<(), String> {
        let result = timeout(TIMEOUT, self.scan(format!("a consumer {when}"))).await;
        let result = result.unwrap_or_else(|_| Err("timed out".to_owned()));
        result.map_err(|error| format!("cannot read the committed records {when}: {error}"))
    }

    async fn scan(&self, reader: String) -> Result<(), String> {
        let partitions = ledger_partitions(&self.env.config);
        if partitions.is_empty() {
            return Ok(());
        }
        let config = self.consumer_config(IsolationLevel::ReadCommitted);
        let consumer = Consumer::start(config).map_err(text)?;
        let config = self.consumer_config(IsolationLevel::ReadUncommitted);
        let ends = Consumer::start(config).map_err(text)?.end_offsets(&partitions).await;
        consumer.assign(&partitions);
        let mut logs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (partition, end) in ends.map_err(text)? {
            while consumer.position(&partition).await.map_err(text)? < end {
                for record in consumer.poll(Duration::from_millis(100)).await.map_err(text)? {
                    let (log, offset) = (logs.entry(partition_of(&record)), record.offset.0);
                    log.or_default().extend(self.enter_read(record).map(|write| (offset, write)));
                }
            }
        }
        consumer.close().await;
        for partition in partitions {
            let (records, at) = (logs.remove(&partition).unwrap_or_default(), monotonic_ms());
            let scan = Scan { reader: reader.clone(), partition, records, at, is_snapshot: false };
            self.env.ledger.borrow_mut().add_scan(scan);
        }
        if self.env.config.runs(Workload::Transactions) {
            let consumer = self.offset_reader(TIMEOUT)?;
            for id in 0..TRANSACTIONAL_IDS {
                self.read_stable_offset(&consumer, id).await?;
            }
        }
        Ok(())
    }
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(record.topic.clone(), record.partition)
}
