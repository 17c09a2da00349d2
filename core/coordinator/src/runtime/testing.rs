//! Drives a coordinator in virtual time, over a log in memory.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicPartition};
use ottla_wire::record::{BatchBuilder, BatchHeader, BatchIter, Compression, RecordIter};

use super::{
    Append, AppendResult, Chunk, Coordinator, EncodedRecord, Output, Runtime, RuntimeSettings,
    Waiter,
};

/// A coordinator with its log, its clock and all its outputs.
pub(crate) struct Driver<C: Coordinator> {
    pub(crate) now: Tick,
    /// The batches of the log.
    pub(crate) log: Vec<Bytes>,
    /// The high watermark, if it is not the log end offset.
    pub(crate) high_watermark: Option<Offset>,
    /// Whether appends stay in flight until the test completes them.
    pub(crate) hold: bool,
    pub(crate) in_flight: VecDeque<Append>,
    /// The error with which reads fail.
    pub(crate) read_error: Option<ResponseError>,
    pub(crate) responses: BTreeMap<Waiter, C::Response>,
    /// The waiters in the order in which they got responses.
    pub(crate) order: Vec<Waiter>,
    pub(crate) effects: Vec<C::Effect>,
    pub(crate) reloads: usize,
    /// The number of calls so far.
    pub(crate) waiters: u64,
    runtime: Runtime<C>,
    /// The response of each waiting call in case of a reload.
    waiting: BTreeMap<Waiter, C::Response>,
    settings: RuntimeSettings,
    factory: Rc<dyn Fn() -> C>,
}

impl<C: Coordinator> Driver<C> {
    /// A coordinator that has loaded an empty log.
    pub(crate) fn new(factory: impl Fn() -> C + 'static) -> Self {
        Self::with(RuntimeSettings::default(), factory)
    }

    pub(crate) fn with(settings: RuntimeSettings, factory: impl Fn() -> C + 'static) -> Self {
        Self::start(settings, Rc::new(factory), Tick::at(1_000_000), Vec::new())
    }

    fn start(
        settings: RuntimeSettings,
        factory: Rc<dyn Fn() -> C>,
        now: Tick,
        log: Vec<Bytes>,
    ) -> Self {
        let mut out = Vec::new();
        let mut driver = Self {
            now,
            log,
            high_watermark: None,
            hold: false,
            in_flight: VecDeque::new(),
            read_error: None,
            responses: BTreeMap::new(),
            order: Vec::new(),
            effects: Vec::new(),
            reloads: 0,
            waiters: 0,
            runtime: Runtime::start(factory(), TopicPartition::new("log", 0), settings, &mut out),
            waiting: BTreeMap::new(),
            settings,
            factory,
        };
        driver.run(out);
        driver
    }

    /// Another coordinator, which has loaded a copy of the log.
    pub(crate) fn reloaded(&self) -> Self {
        Self::start(self.settings, Rc::clone(&self.factory), self.now, self.log.clone())
    }

    /// Replaces the coordinator, as a restart does. Appends in flight are lost.
    pub(crate) fn reload(&mut self) {
        for (waiter, response) in std::mem::take(&mut self.waiting) {
            self.respond(waiter, response);
        }
        self.in_flight.clear();
        self.reloads += 1;
        let (mut out, partition) = (Vec::new(), TopicPartition::new("log", 0));
        self.runtime = Runtime::start((self.factory)(), partition, self.settings, &mut out);
        self.run(out);
    }

    pub(crate) fn machine(&self) -> &C {
        self.runtime.loaded().expect("the coordinator is loaded")
    }

    /// Whether a reload is due once the appends in flight are complete.
    pub(crate) fn is_stale(&self) -> bool {
        self.runtime.is_stale
    }

    pub(crate) fn machine_mut(&mut self) -> &mut C {
        self.runtime.machine_mut()
    }

    pub(crate) fn call(&mut self, request: C::Request) -> Waiter {
        self.waiters += 1;
        let waiter = Waiter(self.waiters);
        self.waiting.insert(waiter, C::error_response(&request, ResponseError::NotCoordinator));
        self.input(|runtime, now, out| runtime.on_request(now, request, waiter, out));
        waiter
    }

    pub(crate) fn event(&mut self, event: C::Event) {
        self.input(|runtime, now, out| runtime.on_event(now, event, out));
    }

    pub(crate) fn image(&mut self, image: C::Image) {
        self.input(|runtime, now, out| runtime.on_image(now, image, out));
    }

    /// Lets time pass, and fires each timer at its deadline.
    pub(crate) fn advance(&mut self, ms: u64) {
        let until = self.now.plus_ms(ms);
        while let Some(next) = self.runtime.next_deadline().filter(|at| *at <= until.monotonic_ms) {
            self.jump(next.saturating_sub(self.now.monotonic_ms));
        }
        self.now = until;
    }

    /// Lets time pass as in a pause of the process: all timers fire at its end.
    pub(crate) fn jump(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.input(Runtime::on_time);
    }

    /// Lets time pass while the broker refuses all calls.
    pub(crate) fn refuse_for(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.input(|runtime, now, _| runtime.on_refusal(now));
            self.advance(100);
        }
    }

    /// Commits the oldest append in flight, or rejects it without writing it.
    pub(crate) fn finish_append(&mut self, result: Result<(), ResponseError>) {
        let Some(append) = self.in_flight.pop_front() else { return };
        let result = match result {
            Ok(()) => AppendResult::Committed(self.store(&append.batch)),
            Err(error) => AppendResult::Rejected(error),
        };
        self.report(&append, result);
    }

    /// Writes the oldest append in flight, and lets it time out. It is committed once the test
    /// clears `high_watermark`.
    pub(crate) fn stall_append(&mut self) {
        let Some(append) = self.in_flight.pop_front() else { return };
        let base = self.store(&append.batch);
        self.high_watermark.get_or_insert(base);
        self.now = self.now.plus_ms(self.settings.commit_timeout_ms.into());
        self.report(&append, AppendResult::Uncommitted(base));
    }

    /// Ends the oldest append in flight with an unknown outcome, whether or not it was `written`.
    pub(crate) fn time_out_append(&mut self, written: bool) {
        let Some(append) = self.in_flight.pop_front() else { return };
        if written {
            self.store(&append.batch);
        }
        self.report(&append, AppendResult::Unknown(ResponseError::RequestTimedOut));
    }

    pub(crate) fn report(&mut self, append: &Append, result: AppendResult) {
        self.input(|runtime, now, out| runtime.on_appended(now, append.id, result, out));
    }

    /// Adds records to the log without telling the coordinator.
    pub(crate) fn seed(&mut self, records: &[EncodedRecord]) {
        let mut builder = BatchBuilder::new();
        for record in records {
            builder.push(0, Some(&record.key), record.value.as_deref(), &[]);
        }
        self.store(&builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None));
    }

    /// The records of the log, without the markers.
    pub(crate) fn records(&self) -> Vec<EncodedRecord> {
        let mut all = Vec::new();
        for bytes in &self.log {
            let batch = BatchIter::new(bytes).next().unwrap().unwrap();
            if !batch.header.is_control() {
                let records = RecordIter::of_batch(bytes, &batch, usize::MAX).unwrap();
                let records = records.map(Result::unwrap);
                all.extend(
                    records.map(|it| EncodedRecord { key: it.key.unwrap(), value: it.value }),
                );
            }
        }
        all
    }

    /// Adds a batch to the log, and returns its base offset.
    pub(crate) fn store(&mut self, batch: &[u8]) -> Offset {
        let base = self.log_end();
        self.log.push([&base.0.to_be_bytes()[..], &batch[8..]].concat().into());
        base
    }

    fn log_end(&self) -> Offset {
        self.log.last().map_or(Offset::ZERO, next_offset)
    }

    fn read(&self, from: Offset) -> Result<Chunk, ResponseError> {
        let first = self.log.partition_point(|batch| next_offset(batch) <= from);
        let batches = self.log[first..].iter().take(64);
        let bytes = batches.map(|batch| &batch[..]).collect::<Vec<_>>().concat().into();
        let log_end = self.log_end();
        let chunk =
            Chunk { bytes, log_end, high_watermark: self.high_watermark.unwrap_or(log_end) };
        self.read_error.map_or(Ok(chunk), Err)
    }

    fn input(&mut self, feed: impl FnOnce(&mut Runtime<C>, Tick, &mut Vec<Output<C>>)) {
        let mut out = Vec::new();
        feed(&mut self.runtime, self.now, &mut out);
        self.run(out);
    }

    fn respond(&mut self, waiter: Waiter, response: C::Response) {
        self.waiting.remove(&waiter);
        assert!(self.responses.insert(waiter, response).is_none(), "responded twice");
        self.order.push(waiter);
    }

    fn run(&mut self, out: Vec<Output<C>>) {
        let mut read = None;
        for output in out {
            match output {
                Output::Reply(waiter, response) => self.respond(waiter, response),
                Output::Reject(waiter) => {
                    let response = self.waiting.remove(&waiter).expect("the call waits");
                    self.respond(waiter, response);
                }
                Output::Effect(effect) => self.effects.push(effect),
                Output::Read(from) => read = Some(self.read(from)),
                Output::Loaded => {}
                Output::Append(append) => self.in_flight.push_back(append),
                Output::Reload => {
                    assert!(self.in_flight.is_empty(), "reloading with appends in flight");
                    self.reload();
                }
            }
        }
        if let Some(read) = read {
            self.input(|runtime, now, out| runtime.on_read(now, read, out));
        }
        if !self.hold {
            self.finish_append(Ok(()));
        }
    }
}

fn next_offset(batch: &Bytes) -> Offset {
    BatchHeader::parse(batch).unwrap().next_offset()
}
