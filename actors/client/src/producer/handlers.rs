//! The message handlers of the producer actor.

use actix::{Context, Handler};
use ottla_runtime::{monotonic_ms, now};
use ottla_wire::base::{ProducerEpoch, ProducerId};

use super::ProducerActor;
use super::messages::{Abort, Close, Completion, Finished, Flush, SkipLinger, Wake};
use crate::ClientError;
use crate::machine::accumulator::{Outputs, ProduceError};

impl Handler<Wake> for ProducerActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        self.drive(outputs, ctx);
    }
}

impl Handler<SkipLinger> for ProducerActor {
    type Result = ();

    fn handle(&mut self, _: SkipLinger, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        self.machine.skip_linger();
        self.drive(outputs, ctx);
    }
}

impl Handler<Flush> for ProducerActor {
    type Result = ();

    fn handle(&mut self, Flush(response): Flush, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        self.next_flush += 1;
        self.flushes.insert(self.next_flush, response);
        self.machine.on_flush(self.next_flush, &mut outputs);
        self.drive(outputs, ctx);
    }
}

impl Handler<Abort> for ProducerActor {
    type Result = ();

    fn handle(&mut self, Abort(error): Abort, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        self.machine.abort(error, &mut outputs);
        self.drive(outputs, ctx);
    }
}

impl Handler<Close> for ProducerActor {
    type Result = ();

    fn handle(&mut self, _: Close, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        // No more records will arrive, so send the open batches without waiting for `linger.ms`.
        self.machine.skip_linger();
        self.closing = true;
        if let Some(transactions) = &mut self.transactions {
            let limit = self.cluster.config().request_timeout.as_millis();
            transactions
                .on_gone(monotonic_ms().saturating_add(u64::try_from(limit).unwrap_or(u64::MAX)));
        }
        self.drive(outputs, ctx);
    }
}

impl Handler<Finished> for ProducerActor {
    type Result = ();

    fn handle(&mut self, Finished(answer): Finished, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        match answer {
            Completion::Produced { request, response } => {
                self.produced(request, response, &mut outputs);
            }
            Completion::Described(failed) => self.on_metadata(failed, &mut outputs),
            Completion::Disconnected(node) => {
                self.watched.remove(&node);
                self.metadata.request_full(0);
                self.cluster.note_stale_answer();
            }
            Completion::ProducerIdInitialized(response) => {
                let refused = match response {
                    Ok(response) => match ClientError::check(response.error_code) {
                        Ok(()) => {
                            let id = ProducerId(response.producer_id.0);
                            self.machine.on_producer_id(id, ProducerEpoch(response.producer_epoch));
                            None
                        }
                        Err(error) => Some(error),
                    },
                    Err(error) => Some(error),
                };
                if let Some(error) = refused {
                    let error = match error {
                        ClientError::Refused(error) => ProduceError::Refused(error),
                        _ => ProduceError::TimedOut(None),
                    };
                    self.machine.on_producer_id_error(error, &mut outputs);
                }
            }
        }
        self.drive(outputs, ctx);
    }
}

impl ProducerActor {
    pub(super) fn take_inbox(&mut self, outputs: &mut Outputs<super::Waiter>) {
        let tick = now();
        for (record, waiter) in self.inbox.take() {
            let metadata = self.cluster.metadata();
            self.machine.on_record(tick, &metadata, record, waiter, outputs);
        }
    }

    fn on_metadata(
        &mut self,
        failed: Result<Vec<(ottla_wire::base::TopicName, i16)>, ClientError>,
        outputs: &mut Outputs<super::Waiter>,
    ) {
        self.metadata.finish(monotonic_ms(), failed.is_err());
        self.publish_partition_counts();
        let failed = failed.unwrap_or_default();
        self.machine.on_metadata(now(), &self.cluster.metadata(), &failed, outputs);
        // Schedule another metadata refresh for the topics that records are still waiting for.
        self.metadata.request(self.machine.unresolved_topics().cloned());
    }
}
