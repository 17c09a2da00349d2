//! Sends a batch that the caller has encoded, at a cost per batch instead of per record.

use actix::{Context, Handler, Message};
use ottla_wire::base::TopicPartition;
use tokio::sync::oneshot;

use super::handle::{ResultSink, Waiter};
use super::{Delivery, Producer, ProducerActor};
use crate::machine::accumulator::{EncodedBatch, Outputs, ProduceError};

/// Sent by a `Producer` handle: send these records together. The reply goes to the waiter.
#[derive(Message)]
#[rtype(result = "()")]
struct SendBatch {
    partition: TopicPartition,
    batch: EncodedBatch,
    waiter: Waiter,
}

impl Producer {
    /// Enqueues a batch, which is never split but may join one that waits. The delivery has the
    /// location of its first record. Internal to Ottla.
    #[doc(hidden)]
    pub async fn send_batch(
        &self,
        partition: TopicPartition,
        batch: impl Into<EncodedBatch>,
    ) -> Result<Delivery, ProduceError> {
        let batch = batch.into();
        let size = batch.records.size_in_bytes();
        let permit = self.reserve(size, size).await?;
        let (reply, result) = oneshot::channel();
        let waiter = Waiter::new(ResultSink::Future(reply), permit);
        self.tell(SendBatch { partition, batch, waiter });
        Ok(Delivery(result))
    }
}

impl Handler<SendBatch> for ProducerActor {
    type Result = ();

    fn handle(&mut self, message: SendBatch, ctx: &mut Context<Self>) {
        let SendBatch { partition, batch, waiter } = message;
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        let (now, metadata) = (ottla_runtime::now(), self.cluster.metadata());
        self.machine.on_batch(now, &metadata, &partition, batch, waiter, &mut outputs);
        drop(metadata);
        self.drive(outputs, ctx);
    }
}
