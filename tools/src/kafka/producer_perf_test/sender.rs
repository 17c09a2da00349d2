//! Sends the records of a run, in transactions if it asks for them.

use ottla_client::{NewRecord, ProduceError, Producer, TransactionError, TransactionalProducer};

use super::options::Run;
use crate::clients::producing::{now_ms, start};
use crate::kit::Stop;

/// The producer of a run.
pub(super) enum Sender {
    Plain(Producer),
    Transactional {
        producer: Box<TransactionalProducer>,
        duration_ms: i64,
        /// When the open transaction began.
        begun_ms: Option<i64>,
    },
}

impl Sender {
    pub(super) async fn start(run: &Run) -> Result<Self, Stop> {
        let Some(transactions) = run.transactions.clone() else {
            return start(&run.producer).map(Self::Plain);
        };
        let producer = TransactionalProducer::start(run.producer.clone(), transactions).await;
        let producer = Box::new(producer.map_err(failed)?);
        Ok(Self::Transactional { producer, duration_ms: run.transaction_ms, begun_ms: None })
    }

    /// Sends a record that was created at `at_ms`, and commits the transaction if it is due. `done`
    /// gets the record's error, if any.
    ///
    /// # Errors
    /// The transaction failed, so that the records counted so far were not all committed.
    pub(super) async fn send(
        &mut self,
        record: NewRecord,
        at_ms: i64,
        done: impl Fn(Option<ProduceError>) + Clone + Send + 'static,
    ) -> Result<(), Stop> {
        let on_done = done.clone();
        let call = move |result: Result<_, ProduceError>| on_done(result.err());
        match self {
            Self::Plain(producer) => {
                if let Err(error) = producer.send_with(record, call).await {
                    done(Some(error));
                }
            }
            Self::Transactional { producer, duration_ms, begun_ms } => {
                if begun_ms.is_none() {
                    producer.begin().await.map_err(failed)?;
                }
                let since_ms = *begun_ms.get_or_insert_with(now_ms);
                producer.send_with(record, call).await.map_err(failed)?;
                if at_ms - since_ms >= *duration_ms {
                    *begun_ms = None;
                    producer.commit().await.map_err(failed)?;
                }
            }
        }
        Ok(())
    }

    /// Waits for the results of all records, and commits the last transaction.
    pub(super) async fn finish(self) -> Result<(), Stop> {
        match self {
            Self::Plain(producer) => producer.flush().await,
            Self::Transactional { mut producer, begun_ms: Some(_), .. } => {
                producer.commit().await.map_err(failed)?;
            }
            Self::Transactional { begun_ms: None, .. } => {}
        }
        Ok(())
    }
}

fn failed(error: TransactionError) -> Stop {
    Stop::error(format!("ERROR {error}"))
}
