//! Writes a source's output in transactions, beside the source on its thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use kafka_protocol::error::ResponseError;
use ottla_client::{
    ClientError, Delivery, ProduceError, TopicPartition, TransactionCause, TransactionError,
    TransactionalProducer,
};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep_until};

use super::offsets;
use super::output::{Chunk, Commit, Output};
use crate::task::Task;
use crate::{Error, Result, Text};

const ID_DENIED: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

/// The source's end of the writer.
pub(super) struct Outlet {
    pub(super) output: Rc<RefCell<Output>>,
    pub(super) chunks: mpsc::Sender<Chunk>,
    /// Tells the writer of a checkpoint that it must commit if the source stays idle.
    pub(super) checkpointed: Rc<Notify>,
    pub(super) committed: watch::Receiver<u64>,
}

pub(super) struct Writer<'a> {
    task: &'a Task,
    producer: &'a mut TransactionalProducer,
    commit_interval: Duration,
    output: Rc<RefCell<Output>>,
    chunks: mpsc::Receiver<Chunk>,
    checkpointed: Rc<Notify>,
    committed: watch::Sender<u64>,
    /// The records of the open transaction, if there is one.
    records: Option<u64>,
    /// The writes in flight, which the producer's buffer bounds, with their topics.
    deliveries: Vec<(Text, Delivery)>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(task: &'a Task, producer: &'a mut TransactionalProducer) -> (Self, Outlet) {
        let ((sender, chunks), committed) = (mpsc::channel(1), watch::Sender::new(0));
        let (output, checkpointed, records, deliveries) = Default::default();
        let outlet = Outlet {
            output: Rc::clone(&output),
            chunks: sender,
            checkpointed: Rc::clone(&checkpointed),
            committed: committed.subscribe(),
        };
        outlet.output.borrow_mut().next_commit = Some(Instant::now());
        let commit_interval = task.config.millis("transaction.boundary.interval.ms");
        let writer = Self {
            task,
            producer,
            commit_interval,
            output,
            chunks,
            checkpointed,
            committed,
            records,
            deliveries,
        };
        (writer, outlet)
    }

    /// Returns once the source is gone and its last checkpoint is committed.
    pub(super) async fn run(mut self) -> Result<()> {
        while let Some(chunk) = self.next().await {
            let written = self.write(chunk).await;
            self.check_deliveries()?;
            written.map_err(|error| match error.cause() {
                Some(
                    TransactionCause::Record(ProduceError::Refused(ID_DENIED))
                    | TransactionCause::Request(ClientError::Refused(ID_DENIED)),
                ) => self.id_denied(),
                _ => Error::of_client(error),
            })?;
        }
        Ok(())
    }

    /// Names the transactional id, which appears in none of the connector's settings.
    fn id_denied(&self) -> Error {
        let id = offsets::transactional_id(&self.task.storage, self.task.config.name());
        Error::fatal(format!("transactional id {id}: {}", ClientError::Refused(ID_DENIED)))
    }

    async fn next(&mut self) -> Option<Chunk> {
        loop {
            // Queued chunks are older than the output.
            if self.chunks.is_empty() {
                let mut output = self.output.borrow_mut();
                if self.chunks.is_closed() {
                    output.next_commit = Some(Instant::now());
                    return output.is_due().then(|| output.take());
                } else if output.is_due() {
                    return Some(output.take());
                }
            }
            let time = self.output.borrow().commit_time();
            tokio::select! {
                biased;
                chunk = self.chunks.recv() => if chunk.is_some() { return chunk },
                () = sleep_until(time.unwrap_or_else(Instant::now)), if time.is_some() => {}
                () = self.checkpointed.notified(), if time.is_none() => {}
            }
        }
    }

    async fn write(&mut self, chunk: Chunk) -> Result<(), TransactionError> {
        let Task { config, storage, monitor, .. } = self.task;
        if self.records.is_none() {
            self.producer.begin().await?;
        }
        let records = self.records.get_or_insert(0);
        for ((topic, partition), batches) in chunk.batches {
            monitor.uses(&topic);
            for batch in batches {
                *records += batch.len() as u64;
                let partition = TopicPartition::new(&*topic, partition);
                let delivery = self.producer.send_batch(partition, batch).await?;
                self.deliveries.push((topic.clone(), delivery));
            }
        }
        let Some(Commit { checkpoint, offsets }) = chunk.commit else { return Ok(()) };
        // An open transaction in the offsets topic delays the start of every source, so the offsets
        // wait until the records are written.
        self.producer.flush().await;
        for (partition, offset) in &offsets {
            let record = offsets::record(storage, config.name(), partition, offset);
            self.deliveries.push((record.topic.as_str().into(), self.producer.send(record).await?));
        }
        self.producer.commit().await?;
        monitor.update(|it| it.records += self.records.take().unwrap_or(0));
        self.output.borrow_mut().next_commit = Some(Instant::now() + self.commit_interval);
        self.committed.send_replace(checkpoint);
        Ok(())
    }

    /// Drops the finished writes, and names the topic of one that has doomed the transaction.
    fn check_deliveries(&mut self) -> Result<()> {
        let mut causes = Vec::new();
        self.deliveries.retain_mut(|(topic, delivery)| {
            let result = unconstrained(delivery).now_or_never();
            if let Some(Err(cause)) = result {
                causes.push((topic.to_string(), cause));
            }
            result.is_none()
        });
        let aborted = ProduceError::Refused(ResponseError::TransactionAbortable);
        let first = causes.into_iter().min_by_key(|(_, cause)| *cause == aborted);
        let Some((topic, cause)) = first else { return Ok(()) };
        if cause == ProduceError::Refused(ID_DENIED) {
            return Err(self.id_denied());
        }
        let is_invalid = cause == ProduceError::Refused(ResponseError::InvalidRecord);
        let error = ottla_client::Error::send(topic, cause);
        if is_invalid {
            return Err(Error::fatal(format!(
                "{error}. In a compacted topic, each record needs a key: for a table without a \
                 primary key, name one in message.key.columns"
            )));
        }
        Err(error.into())
    }
}
