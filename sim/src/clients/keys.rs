//! The producers of the `compaction` workload, which overwrite and delete a few keys.

use std::rc::Rc;
use std::time::Duration;

use actix_rt::task::JoinHandle;
use ottla_client::{Compression, Delivery, NewRecord, Producer, ProducerConfig, TopicPartition};
use ottla_runtime::{monotonic_ms, random};

use super::{Clients, one_in, one_of, pause, text};
use crate::check::ledger::{Content, Sender, WriteId};
use crate::topics::{COMPACTED, COMPACTED_PARTITIONS};

/// The number of keys. A partition has more of them than the small key map holds.
const KEYS: u64 = 32;
/// The maximum pause between a producer's sends.
const PACE_MS: u64 = 800;

impl Clients {
    /// Returns the settings of a producer whose records are entered in the ledger.
    pub(crate) fn producer_config(&self, producer: u32) -> ProducerConfig {
        let mut config = ProducerConfig::new(&self.bootstrap);
        config.client = self.config(&format!("writer-{producer}"));
        config.batching.delivery_timeout_ms = 30_000;
        config.batching.compression = one_of(&[Compression::None, Compression::Snappy]);
        config
    }

    /// Enters a value or a tombstone for a random key in the ledger, and returns its record.
    pub(super) fn draw_keyed_write(&self, sender: Sender) -> (WriteId, NewRecord) {
        // low keys are overwritten often, while high ones and their tombstones stay for long
        let key = i32::try_from(random() % (random() % KEYS + 1)).unwrap_or(0);
        self.keyed_write(sender, key, one_in(4))
    }

    fn keyed_write(&self, sender: Sender, key: i32, deletes: bool) -> (WriteId, NewRecord) {
        let partition = TopicPartition::new(COMPACTED, key % COMPACTED_PARTITIONS);
        let content = if deletes { Content::Tombstone(key) } else { Content::Value(key) };
        self.env.ledger.borrow_mut().send(sender, partition, content, monotonic_ms())
    }

    /// Enters the result of a write in the ledger once it arrives. The task returns whether the
    /// write was acknowledged.
    pub(super) fn track(&self, write: WriteId, delivery: Delivery) -> JoinHandle<bool> {
        let env = Rc::clone(&self.env);
        actix_rt::spawn(async move {
            let Ok(stored) = delivery.await else { return false };
            let offset = Some(stored.offset.0).filter(|offset| *offset >= 0);
            env.ledger.borrow_mut().acknowledge(write, offset);
            true
        })
    }

    /// Writes keys until the run ends, then waits for the delivery results.
    ///
    /// # Errors
    /// The producer cannot be started.
    pub(crate) async fn produce_keys(self) -> Result<(), String> {
        let producer = self.env.ledger.borrow_mut().new_producer();
        let client = Producer::start(self.producer_config(producer)).map_err(text)?;
        let mut waiting = Vec::new();
        let sender = Sender { producer, transaction: None };
        // each of these keys is written and deleted once, so no later write hides its return
        let own_keys = (producer.cast_signed() << 24)..;
        let mut once = own_keys.flat_map(|key| [(key + 1, false), (key, true)]);
        while !self.done.get() {
            for _ in 0..=random() % 6 {
                let (write, record) = match one_in(5).then(|| once.next()).flatten() {
                    Some((key, deletes)) => self.keyed_write(sender, key, deletes),
                    None => self.draw_keyed_write(sender),
                };
                let Ok(delivery) = client.send(record).await else { continue };
                waiting.push(self.track(write, delivery));
            }
            pause(PACE_MS).await;
            waiting.retain(|delivery| !delivery.is_finished());
        }
        client.flush().await;
        for delivery in waiting {
            delivery.await.map_err(text)?;
        }
        client.close(Duration::from_secs(60)).await;
        Ok(())
    }
}
