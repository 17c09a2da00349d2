//! `ottla verifiable-producer`: produces increasing numbers and prints a JSON line for each.

mod events;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use events::Event;
use ottla_client::{NewRecord, ProduceError, Producer, ProducerConfig, RecordMetadata};
use tokio::sync::mpsc;

use crate::clients::producing::{DeliveryError, Throttle, configure, now_ms, start};
use crate::kit::{
    Action, Kind, Out, ParsedArgs, Properties, Spec, Stop, Tool, block_on, interrupted,
};

/// The definition of `ottla verifiable-producer`, also run as `kafka-verifiable-producer`.
pub const TOOL: Tool = Tool {
    name: "verifiable-producer",
    about: "Produce increasing numbers and print each result as JSON",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The exit code after SIGINT, as a shell reports it.
const INTERRUPTED: u8 = 130;
/// The capacity of the queue of results waiting to be printed.
const QUEUE_CAPACITY: usize = 1024;

fn spec() -> Spec {
    Spec::argparse4j()
        .example("--topic orders --max-messages 100 --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic to produce to.")
        .required()
        .value(
            "max-messages",
            Kind::Integer,
            "count",
            "Exit after this many records; -1 for no limit.",
        )
        .default("-1")
        .value(
            "throughput",
            Kind::Integer,
            "count",
            "The maximum records per second; -1 for no limit.",
        )
        .default("-1")
        .value("acks", Kind::Integer, "", "The producer's acks; -1 means all in-sync replicas.")
        .default("-1")
        .choices(&["0", "1", "-1"])
        .value(
            "message-create-time",
            Kind::Long,
            "when",
            "The first record's timestamp, as Unix time.",
        )
        .default("-1")
        .value(
            "value-prefix",
            Kind::Integer,
            "number",
            "Prefix the values: 7 gives 7.0, 7.1 and so on.",
        )
        .value(
            "repeating-keys",
            Kind::Integer,
            "count",
            "Cycle through this many keys, starting at 0.",
        )
        .command_config()
        .old_name("producer.config", Kind::File, "command-config")
}

/// The parameters of one run.
struct Run {
    topic: Arc<str>,
    max_messages: u64,
    throughput: i32,
    prefix: Option<i32>,
    keys: Option<i32>,
    create_time: Option<i64>,
    producer: ProducerConfig,
}

impl Run {
    fn new(given: &ParsedArgs, out: &mut Out) -> Result<Self, Stop> {
        given.renamed(&[("producer.config", "command-config")], out)?;
        let most: i64 = given.number("max-messages")?.unwrap_or(-1);
        let create_time = given.number("message-create-time")?.filter(|time| *time != -1);
        Ok(Self {
            topic: given.value("topic")?.unwrap_or_default().into(),
            max_messages: u64::try_from(most).unwrap_or(u64::MAX),
            throughput: given.number("throughput")?.unwrap_or(-1),
            prefix: given.number("value-prefix")?,
            keys: given.number("repeating-keys")?,
            create_time,
            producer: producer(given)?,
        })
    }

    /// Returns the key and value of record `number`, counted from 0.
    fn record(&self, number: u64) -> (Option<String>, String) {
        let keys = self.keys.and_then(|keys| u64::try_from(keys).ok()).filter(|keys| *keys > 0);
        let key = keys.map(|keys| (number % keys).to_string());
        let value = match self.prefix {
            Some(prefix) => format!("{prefix}.{number}"),
            None => number.to_string(),
        };
        (key, value)
    }
}

fn producer(given: &ParsedArgs) -> Result<ProducerConfig, Stop> {
    let mut properties = Properties::default();
    properties.set("acks", given.value("acks")?.unwrap_or("-1"));
    // No retries: a record that is reported as failed must not reach the topic later.
    properties.set("retries", "0");
    properties.extend(given.properties()?);
    configure(given.client_with(&properties)?, &properties)
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let run = Run::new(given, out)?;
    block_on(async {
        let producer = start(&run.producer)?;
        let (events, mut to_print) = mpsc::channel(QUEUE_CAPACITY);
        let stopped = Arc::new(AtomicBool::new(false));
        let mut totals = Totals { started_ms: now_ms(), target: run.throughput, sent: 0, acked: 0 };
        Event::Startup.print(out)?;
        let (sender, stop) = (producer.clone(), Arc::clone(&stopped));
        std::thread::spawn(move || send_all(&run, &sender, &events, &stop));
        let mut interrupted_once = false;
        loop {
            tokio::select! {
                event = to_print.recv() => match event {
                    Some(event) => totals.take(event, out)?,
                    // The channel closes once all records have been sent and each one's result has
                    // been received.
                    None => break,
                },
                () = interrupted(), if !interrupted_once => {
                    interrupted_once = true;
                    stopped.store(true, Ordering::Relaxed);
                }
            }
        }
        producer.close(Duration::MAX).await;
        Event::Shutdown.print(out)?;
        totals.event().print(out)?;
        if interrupted_once { Err(Stop::Exit(INTERRUPTED)) } else { Ok(()) }
    })
}

/// Sends numbers until the limit is reached or the run is stopped.
fn send_all(run: &Run, producer: &Producer, events: &mpsc::Sender<Event>, stopped: &AtomicBool) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_time().build() {
        Ok(runtime) => runtime,
        Err(error) => return eprintln!("ERROR cannot start the timer: {error}"),
    };
    let started = now_ms();
    let mut throttle = Throttle::new(f64::from(run.throughput), started);
    let mut create_time = run.create_time;
    runtime.block_on(async {
        for number in 0..run.max_messages {
            if stopped.load(Ordering::Relaxed) {
                break;
            }
            let begun = now_ms();
            let (key, value) = run.record(number);
            let record = NewRecord {
                topic: run.topic.to_string(),
                timestamp: create_time,
                key: key.clone().map(Bytes::from),
                value: Some(Bytes::from(value.clone())),
                ..NewRecord::default()
            };
            create_time = create_time.map(|time| time + (now_ms() - started));
            // Reserve a slot in the event queue before sending, because the completion callback
            // that reports the result cannot wait for one.
            let Ok(slot) = events.clone().reserve_owned().await else { return };
            let topic = Arc::clone(&run.topic);
            let event = move |result: Result<RecordMetadata, ProduceError>| match result {
                Ok(metadata) => Event::Sent { key, value, metadata },
                Err(error) => {
                    Event::Failed { key, value, failed: DeliveryError::new(&error), topic }
                }
            };
            let on_done = {
                let event = event.clone();
                move |result| drop(slot.send(event(result)))
            };
            if let Err(error) = producer.send_with(record, on_done).await
                && events.send(event(Err(error))).await.is_err()
            {
                return;
            }
            let mut rest = throttle.delay(number, begun);
            while let Some(left) = rest.take() {
                // Sleep in steps, so that a stop request is noticed promptly.
                let step = left.min(Duration::from_millis(100));
                tokio::time::sleep(step).await;
                rest = left
                    .checked_sub(step)
                    .filter(|left| !left.is_zero() && !stopped.load(Ordering::Relaxed));
            }
        }
        producer.flush().await;
    });
}

/// The totals of a run.
struct Totals {
    started_ms: i64,
    target: i32,
    sent: u64,
    acked: u64,
}

impl Totals {
    fn take(&mut self, event: Event, out: &mut Out) -> Result<(), Stop> {
        self.sent += 1;
        self.acked += u64::from(matches!(event, Event::Sent { .. }));
        event.print(out)
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate of one run")]
    fn event(&self) -> Event {
        let elapsed = (now_ms() - self.started_ms) as f64;
        Event::Totals {
            sent: self.sent,
            acked: self.acked,
            target: self.target,
            average: 1000.0 * (self.acked as f64 / elapsed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_repeat_and_values_have_a_prefix() {
        let producer = ProducerConfig::new("a:1");
        let topic = "t".into();
        let run = Run {
            topic,
            max_messages: 3,
            throughput: -1,
            prefix: Some(7),
            keys: Some(2),
            create_time: None,
            producer,
        };
        let records: Vec<_> = (0..3).map(|number| run.record(number)).collect();
        let wanted = [("0", "7.0"), ("1", "7.1"), ("0", "7.2")];
        assert_eq!(records, wanted.map(|(k, v)| (Some(k.to_owned()), v.to_owned())));
        let plain = Run { prefix: None, keys: None, ..run };
        assert_eq!(plain.record(5), (None, "5".to_owned()));
    }
}
