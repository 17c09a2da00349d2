//! A producer actor without its own connection, which passes batches to Ottla's client library or
//! to an embedded broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};

use actix::prelude::*;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_client::{Acks, ClientConfig, NewRecord, Producer, ProducerConfig};

use super::plan::Plan;
use crate::clock::now;
use crate::embed::{Appender, LocalFuture};
use crate::error::BenchError;
use crate::fleet::{Connect, SharedRecorder, StartLoad};

const WHAT: &str = "batch";

/// Kafka's UNKNOWN_SERVER_ERROR, used for errors without a code.
const UNKNOWN: i16 = -1;

/// The destination of a bench actor's batches.
pub(crate) enum Sink {
    /// Ottla's own client library, which batches the records itself.
    Client(NativeClient),
    /// An embedded broker.
    Engine(Box<dyn Appender>),
}

/// The configuration of a producer from Ottla's own client library.
pub(crate) struct NativeClient {
    pub(crate) bootstrap: String,
    pub(crate) acks: i16,
    pub(crate) record: NewRecord,
    pub(crate) values: Arc<[Bytes]>,
    /// The size of a batch, and so of a request, in bytes.
    pub(crate) batch_size: usize,
    pub(crate) linger_ms: u64,
    pub(crate) in_flight: usize,
}

/// A destination for batches that is ready for use. A client library producer is started on the
/// thread of the actor that sends to it.
enum OpenSink {
    Client(Producer, NewRecord, Arc<[Bytes]>),
    Engine(Box<dyn Appender>),
}

impl Sink {
    fn open(self) -> Result<OpenSink, BenchError> {
        match self {
            Self::Engine(appender) => Ok(OpenSink::Engine(appender)),
            Self::Client(client) => {
                let mut config = ProducerConfig::new(&client.bootstrap);
                config.client =
                    ClientConfig::new(&client.bootstrap).with_security(&crate::security::current());
                config.acks = match client.acks {
                    0 => Acks::None,
                    1 => Acks::Leader,
                    _ => Acks::All,
                };
                config.batching.batch_size = client.batch_size;
                config.batching.linger_ms = client.linger_ms;
                config.batching.max_in_flight = client.in_flight;
                let producer = Producer::start(config).map_err(|error| {
                    BenchError::options(format!("cannot start the native client: {error}"))
                })?;
                Ok(OpenSink::Client(producer, client.record, client.values))
            }
        }
    }
}

impl OpenSink {
    /// Sends one batch. Resolves to an error code, or 0, once all its records have completed.
    fn send(&self) -> LocalFuture<i16> {
        match self {
            Self::Engine(appender) => appender.append(),
            Self::Client(producer, record, values) => {
                Box::pin(send_records(producer.clone(), record.clone(), Arc::clone(values)))
            }
        }
    }
}

/// Sends records one by one and waits only for the delivery of the last, because the others are in
/// the same batch or an earlier one. Returns an error code, or 0.
async fn send_records(producer: Producer, record: NewRecord, values: Arc<[Bytes]>) -> i16 {
    let failed = Arc::new(AtomicI16::new(0));
    let Some((last, others)) = values.split_last() else { return 0 };
    for value in others {
        let record = NewRecord { value: Some(value.clone()), ..record.clone() };
        let failed = Arc::clone(&failed);
        let noted = move |result: Result<_, _>| {
            if result.is_err() {
                failed.store(UNKNOWN, Ordering::Relaxed);
            }
        };
        if producer.send_with(record, noted).await.is_err() {
            return UNKNOWN;
        }
    }
    let record = NewRecord { value: Some(last.clone()), ..record };
    let Ok(delivery) = producer.send(record).await else { return UNKNOWN };
    if delivery.await.is_ok() { failed.load(Ordering::Relaxed) } else { UNKNOWN }
}

/// The actor that sends batches to a client library producer or to an embedded broker.
pub(crate) struct Feeder {
    plan: Arc<Plan>,
    recorder: SharedRecorder,
    sink: Option<Sink>,
    open: Option<OpenSink>,
}

impl Feeder {
    /// Creates the actor. Its destination, `sink`, is opened when it receives `Connect`.
    pub(crate) fn new(plan: Arc<Plan>, sink: Sink, recorder: SharedRecorder) -> Self {
        Self { plan, recorder, sink: Some(sink), open: None }
    }
}

impl Actor for Feeder {
    type Context = Context<Self>;
}

impl Handler<Connect> for Feeder {
    type Result = Result<(), BenchError>;

    fn handle(&mut self, _: Connect, _: &mut Self::Context) -> Self::Result {
        let sink = self.sink.take().ok_or(BenchError::Closed { what: WHAT })?;
        self.open = Some(sink.open()?);
        Ok(())
    }
}

impl Handler<StartLoad> for Feeder {
    type Result = ResponseFuture<Result<(), BenchError>>;

    fn handle(&mut self, _: StartLoad, _: &mut Self::Context) -> Self::Result {
        let open = self.open.take();
        let (plan, recorder) = (Arc::clone(&self.plan), Arc::clone(&self.recorder));
        Box::pin(async move {
            let open = open.ok_or(BenchError::Closed { what: WHAT })?;
            crate::clock::sleep_until(plan.window.start()).await;
            let sent = feed(&open, &plan, &recorder).await;
            recorder.lock().counts.sent += sent;
            Ok(())
        })
    }
}

/// Keeps `plan.in_flight` batches in flight until the measurement window ends. Returns the number
/// of batches sent.
async fn feed(open: &OpenSink, plan: &Plan, recorder: &SharedRecorder) -> u64 {
    let mut in_flight = FuturesUnordered::new();
    let mut sent = 0;
    loop {
        let mut time = now();
        while in_flight.len() < plan.in_flight && time < plan.window.end() {
            let (batch, due) = (open.send(), time);
            in_flight.push(async move { (due, batch.await) });
            sent += 1;
            time = now();
        }
        match in_flight.next().await {
            Some((due, code)) => plan.complete(recorder, due, now(), code),
            None => return sent,
        }
    }
}
