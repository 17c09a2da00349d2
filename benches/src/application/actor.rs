//! The two actors of the application benchmark, which use Ottla's client library.

use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use ottla_client::{
    ClientConfig, Consumer, ConsumerConfig, MembershipConfig, NewRecord, Producer, ProducerConfig,
    TopicPartition,
};
use parking_lot::Mutex;

use super::ApplicationOptions;
use crate::clock::{Window, now, sleep_until};
use crate::error::BenchError;
use crate::fleet::{CONSUMER_GRACE, Connect, SharedRecorder, StartLoad};
use crate::floors::thread_cpu;
use crate::usage::Cpu;
use crate::wire::Topic;

/// One record in so many has its latency recorded.
const SAMPLE_EVERY: u64 = 7;
/// The records that are sent between two looks at the clock when no rate is set.
const BURST: u64 = 1_000;
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// What both actors and the benchmark's main task share.
pub(super) struct Shared {
    pub(super) options: ApplicationOptions,
    pub(super) topic: Topic,
    /// The keys and values.
    pub(super) events: Vec<(Bytes, Bytes)>,
    pub(super) window: Arc<Window>,
    pub(super) totals: Mutex<Totals>,
}

/// The sums of the whole run; each actor sets its own when it ends.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) sent: u64,
    is_produced: bool,
    pub(super) producer_cpu: Duration,
    pub(super) consumer_cpu: Duration,
    pub(super) brokers_cpu_seconds: f64,
}

#[derive(Clone, Copy)]
pub(super) enum Role {
    Producer,
    Consumer,
}

/// The producer or the consumer, alone on its thread.
pub(super) struct Application {
    role: Role,
    shared: Arc<Shared>,
    recorder: SharedRecorder,
    consumer: Option<Rc<Consumer>>,
}

impl Application {
    pub(super) fn new(role: Role, shared: Arc<Shared>, recorder: SharedRecorder) -> Self {
        Self { role, shared, recorder, consumer: None }
    }
}

impl Actor for Application {
    type Context = Context<Self>;
}

impl Handler<Connect> for Application {
    type Result = ResponseActFuture<Self, Result<(), BenchError>>;

    fn handle(&mut self, _: Connect, _: &mut Self::Context) -> Self::Result {
        let (role, shared) = (self.role, Arc::clone(&self.shared));
        let joined = async move {
            match role {
                Role::Producer => Ok(None),
                Role::Consumer => shared.join_group().await.map(Some),
            }
        };
        Box::pin(joined.into_actor(self).map(|consumer, actor, _| {
            actor.consumer = consumer?.map(Rc::new);
            Ok(())
        }))
    }
}

impl Handler<StartLoad> for Application {
    type Result = ResponseFuture<Result<(), BenchError>>;

    fn handle(&mut self, _: StartLoad, _: &mut Self::Context) -> Self::Result {
        let (shared, recorder) = (Arc::clone(&self.shared), Arc::clone(&self.recorder));
        let consumer = self.consumer.take();
        Box::pin(async move {
            match consumer {
                Some(consumer) => shared.consume(&consumer, &recorder).await,
                None => shared.produce(&recorder).await,
            }
        })
    }
}

fn failed<E: Display>(what: &'static str) -> impl Fn(E) -> BenchError {
    move |error| BenchError::ServerError { what: what.to_owned(), reason: error.to_string() }
}

impl Shared {
    fn client_config(&self) -> ClientConfig {
        let config = ClientConfig::new(&self.options.common.bootstrap_server);
        config.with_security(&crate::security::current())
    }

    /// Returns a consumer that is at the end of every partition.
    async fn join_group(&self) -> Result<Consumer, BenchError> {
        let (name, partitions) = (self.topic.name.as_str(), self.topic.leaders.len());
        let group = Some(MembershipConfig::new(&format!("{name}-{}", now())));
        let config =
            ConsumerConfig { client: self.client_config(), group, ..ConsumerConfig::new("") };
        let consumer = Consumer::start(config).map_err(failed("the consumer"))?;
        consumer.subscribe(&[name]).map_err(failed("the subscription"))?;
        let deadline = now() + CONSUMER_GRACE;
        while consumer.assignment().len() < partitions {
            consumer.poll(POLL_TIMEOUT).await.map_err(failed("a poll"))?;
            if now() > deadline {
                return Err(BenchError::TimedOut { what: "joining the group".to_owned() });
            }
        }
        for index in (0..).take(partitions) {
            let partition = TopicPartition::new(name, index);
            consumer.position(&partition).await.map_err(failed("the offset lookup"))?;
        }
        Ok(consumer)
    }

    async fn consume(
        &self,
        consumer: &Consumer,
        recorder: &SharedRecorder,
    ) -> Result<(), BenchError> {
        let (began, mut received) = (thread_cpu(), 0);
        let is_complete = |received| {
            let totals = self.totals.lock();
            totals.is_produced && received >= totals.sent
        };
        while !is_complete(received) && now() < self.window.end() + CONSUMER_GRACE {
            let records = consumer.poll(POLL_TIMEOUT).await.map_err(failed("a poll"))?;
            let bytes: usize = records.iter().flat_map(|it| &it.value).map(Bytes::len).sum();
            let counts = &mut recorder.lock().counts;
            counts.messages += records.len() as u64;
            counts.bytes += bytes as u64;
            received = counts.messages;
        }
        self.totals.lock().consumer_cpu = thread_cpu() - began;
        Ok(())
    }

    async fn produce(&self, recorder: &SharedRecorder) -> Result<(), BenchError> {
        let mut config = ProducerConfig { client: self.client_config(), ..ProducerConfig::new("") };
        config.batching.compression = self.options.compression_type;
        config.batching.linger_ms = self.options.linger_ms;
        let producer = Producer::start(config).map_err(failed("the producer"))?;
        sleep_until(self.window.start()).await;
        let (began, brokers_before) = (thread_cpu(), self.brokers_cpu_seconds());
        let mut sent = 0;
        let outcome = self.send_all(&producer, &mut sent, recorder).await;
        producer.flush().await;
        let mut totals = self.totals.lock();
        (totals.sent, totals.is_produced) = (sent, true);
        totals.producer_cpu = thread_cpu() - began;
        totals.brokers_cpu_seconds = self.brokers_cpu_seconds() - brokers_before;
        outcome
    }

    /// Sends until the window ends. A record that fails shows as one that the consumer lacks.
    async fn send_all(
        &self,
        producer: &Producer,
        sent: &mut u64,
        recorder: &SharedRecorder,
    ) -> Result<(), BenchError> {
        let (rate, start) = (u128::from(self.options.rate), self.window.start());
        while let at = now()
            && at < self.window.end()
        {
            let scheduled = (u128::from(at.saturating_sub(start)) * rate / 1_000_000_000) as u64;
            let until = if rate == 0 { *sent + BURST } else { scheduled.min(*sent + BURST) };
            while *sent < until {
                let (key, value) = &self.events[*sent as usize % self.events.len()];
                let record = NewRecord::new(&self.topic.name, value.clone()).with_key(key.clone());
                if sent.is_multiple_of(SAMPLE_EVERY) && self.window.contains(at) {
                    let delay = (u128::from(*sent) * 1_000_000_000).checked_div(rate);
                    let (due, recorder) =
                        (delay.map_or(at, |it| start + it as u64), Arc::clone(recorder));
                    let record_latency = move |_| recorder.lock().latencies.record(due, now());
                    producer.send_with(record, record_latency).await.map_err(failed("a send"))?;
                } else {
                    drop(producer.send(record).await.map_err(failed("a send"))?);
                }
                *sent += 1;
            }
            // timers have a resolution of a millisecond
            match rate > 0 && *sent >= scheduled {
                true => tokio::time::sleep(Duration::from_micros(1)).await,
                false => tokio::task::yield_now().await,
            }
        }
        Ok(())
    }

    fn brokers_cpu_seconds(&self) -> f64 {
        let pids = self.options.common.pid.iter().chain(&self.options.other_pids);
        pids.filter_map(|pid| Cpu::of(*pid)).map(Cpu::total).sum()
    }
}
