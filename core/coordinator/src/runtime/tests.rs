//! Tests of the runtime, with a coordinator that is a map of strings.

use std::collections::BTreeMap;

use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, Compression};

use super::testing::Driver;
use super::*;

#[derive(Default)]
struct Map {
    values: BTreeMap<Bytes, Bytes>,
    /// The last applied record of each key.
    changed: BTreeMap<&'static str, Sequence>,
    markers: usize,
    images: Vec<u8>,
}

enum Request {
    /// Applies a value at once, and emits its key.
    Apply(&'static str, &'static str),
    /// Writes a value, in this producer's transaction if there is one.
    Write(&'static str, Option<i64>),
    End(i64),
    Get(&'static str),
}

type Response = Result<Option<Bytes>, ResponseError>;

fn record(key: &'static str, value: &'static str) -> EncodedRecord {
    EncodedRecord { key: key.into(), value: Some(value.into()) }
}

impl Coordinator for Map {
    type Request = Request;
    type Response = Response;
    type Record = EncodedRecord;
    type RecordError = &'static str;
    type Completion = Waiter;
    type Effect = &'static str;
    type Event = &'static str;
    type Image = u8;

    fn error_response(_: &Request, error: ResponseError) -> Response {
        Err(error)
    }

    fn encode(record: &EncodedRecord) -> Result<EncodedRecord, &'static str> {
        Self::decode(&record.key, record.value.as_ref())
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<EncodedRecord, &'static str> {
        match key.is_empty() {
            true => Err("the key is empty"),
            false => Ok(EncodedRecord { key: key.clone(), value: value.cloned() }),
        }
    }

    fn replay(&mut self, _: Origin, record: EncodedRecord) {
        self.values.insert(record.key, record.value.unwrap());
    }

    fn replay_marker(&mut self, _: &Marker) {
        self.markers += 1;
    }

    fn on_loaded(&mut self, _: Tick, _: &mut Outbox<Self>) {}

    fn on_request(&mut self, _: Tick, request: Request, waiter: Waiter, out: &mut Outbox<Self>) {
        let producer_epoch = ProducerEpoch(0);
        match request {
            Request::Apply(key, value) => {
                let applied = out.apply(self, record(key, value));
                if let Ok(sequence) = applied {
                    self.changed.insert(key, sequence);
                    out.emit(key);
                }
                out.reply(waiter, applied.map(|_| None));
            }
            Request::Write(key, producer) => {
                let transaction =
                    producer.map(|id| Transaction { producer_id: ProducerId(id), producer_epoch });
                out.write(Write { records: vec![record(key, "v")], transaction, then: waiter });
            }
            Request::End(id) => {
                let producer_id = ProducerId(id);
                let marker =
                    Marker { producer_id, producer_epoch, coordinator_epoch: 0, commit: true };
                out.write_marker(marker, false, waiter);
            }
            Request::Get(key) => {
                let after = self.changed.get(key).copied().unwrap_or_default();
                out.reply_after(after, waiter, Ok(self.values.get(key.as_bytes()).cloned()));
            }
        }
    }

    fn on_event(&mut self, _: Tick, key: &'static str, out: &mut Outbox<Self>) {
        out.apply(self, record(key, "done")).unwrap();
    }

    fn on_image(&mut self, _: Tick, image: u8, _: &mut Outbox<Self>) {
        self.images.push(image);
    }

    fn on_written(
        &mut self,
        _: Tick,
        waiter: Waiter,
        outcome: Result<(), PartialWrite>,
        out: &mut Outbox<Self>,
    ) {
        out.reply(waiter, outcome.map(|()| None).map_err(|partial| partial.cause.code()));
    }

    fn on_time(&mut self, _: Tick, _: &mut Outbox<Self>) {}

    fn next_deadline(&self) -> Option<u64> {
        None
    }
}

fn holding() -> Driver<Map> {
    let mut driver = Driver::new(Map::default);
    driver.hold = true;
    driver
}

fn get(driver: &mut Driver<Map>, key: &'static str) -> Option<Response> {
    let waiter = driver.call(Request::Get(key));
    driver.responses.get(&waiter).cloned()
}

fn value(text: &'static str) -> Response {
    Ok(Some(text.into()))
}

#[test]
fn nothing_shows_an_applied_record_before_it_is_committed() {
    let mut driver = holding();
    let write = driver.call(Request::Apply("a", "1"));
    let read = driver.call(Request::Get("a"));
    let later = driver.call(Request::Apply("b", "2"));
    assert!(driver.responses.is_empty() && driver.effects.is_empty());
    assert_eq!(get(&mut driver, "c"), Some(Ok(None)), "an unrelated read does not wait");
    driver.finish_append(Ok(()));
    assert_eq!((&driver.responses[&write], &driver.responses[&read]), (&Ok(None), &value("1")));
    assert_eq!(driver.effects, ["a"]);
    assert!(!driver.responses.contains_key(&later));
    driver.finish_append(Ok(()));
    assert_eq!(driver.effects, ["a", "b"]);
    driver.event("a");
    driver.finish_append(Ok(()));
    assert_eq!(driver.reloaded().machine().values, driver.machine().values);
    assert_eq!(driver.records(), [record("a", "1"), record("b", "2"), record("a", "done")]);
}

#[test]
fn a_write_with_an_unknown_outcome_causes_a_reload() {
    for written in [false, true] {
        let mut driver = holding();
        let first = driver.call(Request::Apply("a", "1"));
        let second = driver.call(Request::Apply("b", "2"));
        driver.time_out_append(written);
        assert_eq!((driver.reloads, driver.effects.len()), (1, 0));
        for waiter in [first, second] {
            assert_eq!(driver.responses[&waiter], Err(ResponseError::NotCoordinator));
        }
        assert_eq!(get(&mut driver, "a"), Some(if written { value("1") } else { Ok(None) }));
        assert_eq!(get(&mut driver, "b"), Some(Ok(None)));
    }
}

#[test]
fn rejected_applied_records_are_retried_for_as_long_as_replicas_are_missing() {
    let mut driver = holding();
    let write = driver.call(Request::Apply("a", "1"));
    driver.finish_append(Err(ResponseError::NotEnoughReplicas));
    let second = driver.call(Request::Apply("a", "2"));
    assert!(driver.in_flight.is_empty(), "nothing overtakes the rejected batch");
    driver.advance(100);
    driver.finish_append(Ok(()));
    assert_eq!(driver.responses[&write], Ok(None));
    for _ in 0..200 {
        driver.finish_append(Err(ResponseError::NotEnoughReplicas));
        driver.advance(100);
    }
    assert_eq!(driver.responses[&second], Err(ResponseError::NotCoordinator));
    assert_eq!((driver.reloads, driver.effects.len()), (0, 1));
    driver.finish_append(Ok(()));
    assert_eq!((get(&mut driver, "a"), driver.effects.len()), (Some(value("2")), 2));
}

#[test]
fn applied_records_that_the_log_does_not_take_cause_a_reload() {
    let mut driver = holding();
    driver.call(Request::Apply("a", "1"));
    for _ in 0..=50 {
        assert_eq!(driver.reloads, 0);
        driver.finish_append(Err(ResponseError::KafkaStorageError));
        driver.advance(100);
    }
    assert_eq!((driver.reloads, driver.effects.len()), (1, 0));
    assert_eq!(get(&mut driver, "a"), Some(Ok(None)));
}

#[test]
fn a_slow_commit_fails_the_calls_that_wait_and_keeps_the_state() {
    let mut driver = holding();
    let applied = driver.call(Request::Apply("a", "1"));
    let queued = driver.call(Request::Write("b", None));
    driver.stall_append();
    assert_eq!(driver.responses[&applied], Err(ResponseError::NotCoordinator));
    assert!(driver.responses[&queued].is_err());
    let read = driver.call(Request::Get("a"));
    driver.read_error = Some(ResponseError::NotCoordinator);
    driver.advance(5_000);
    assert_eq!(driver.responses[&read], Err(ResponseError::NotCoordinator));
    assert!(driver.effects.is_empty());
    (driver.high_watermark, driver.read_error) = (None, None);
    driver.advance(100);
    assert_eq!((driver.reloads, driver.effects.len()), (0, 1));
    assert_eq!(get(&mut driver, "a"), Some(value("1")));
    assert_eq!(driver.reloaded().machine().values, driver.machine().values);
}

#[test]
fn a_slow_round_is_replayed_once_it_is_committed_unless_the_log_has_lost_it() {
    for is_lost in [false, true] {
        let mut driver = holding();
        driver.call(Request::Write("first", None));
        driver.call(Request::Write("a", Some(1)));
        driver.call(Request::Write("b", Some(2)));
        driver.finish_append(Ok(()));
        driver.stall_append();
        driver.advance(1_000);
        driver.stall_append();
        driver.advance(1_000);
        assert_eq!(driver.machine().values.len(), 1);
        driver.log.truncate(if is_lost { 2 } else { 3 });
        driver.high_watermark = None;
        driver.advance(100);
        assert_eq!(driver.reloads, usize::from(is_lost));
        assert_eq!(driver.machine().values.len(), driver.log.len());
    }
}

#[test]
fn a_record_that_cannot_be_encoded_changes_nothing() {
    let mut driver = Driver::new(Map::default);
    for request in [Request::Apply("", "1"), Request::Write("", None)] {
        let waiter = driver.call(request);
        assert_eq!(driver.responses[&waiter], Err(ResponseError::UnknownServerError));
    }
    assert!(driver.log.is_empty() && driver.machine().values.is_empty());
    assert_eq!(driver.reloads, 0);
}

#[test]
fn batches_of_different_producers_share_a_round_and_complete_in_log_order() {
    let mut driver = holding();
    driver.call(Request::Write("first", None));
    let requests = [
        Request::Write("a", None),
        Request::Write("b", None),
        Request::Write("c", Some(1)),
        Request::Write("fenced", Some(2)),
        Request::End(1),
    ];
    let waiters = requests.map(|request| driver.call(request));
    driver.finish_append(Ok(()));
    assert_eq!(driver.in_flight.len(), 4);
    let fenced = driver.in_flight.remove(2).unwrap();
    driver.report(&fenced, AppendResult::Rejected(ResponseError::InvalidProducerEpoch));
    driver.hold = false;
    driver.finish_append(Ok(()));
    assert_eq!(driver.order[1..], waiters);
    assert_eq!(driver.responses[&waiters[3]], Err(ResponseError::InvalidProducerEpoch));
    assert_eq!((driver.reloads, driver.machine().values.len()), (0, 4));
    assert_eq!((driver.machine().markers, driver.reloaded().machine().markers), (1, 1));
}

#[test]
fn a_record_that_arrives_after_the_load_causes_a_reload() {
    let mut driver = Driver::new(Map::default);
    driver.seed(&[record("late", "1")]);
    driver.call(Request::Apply("a", "1"));
    assert_eq!((driver.reloads, driver.effects.len()), (1, 0));
    assert_eq!(get(&mut driver, "late"), Some(value("1")));
}

#[test]
fn a_new_leader_serves_once_its_whole_log_is_committed() {
    let mut driver = Driver::new(Map::default);
    driver.seed(&[record("a", "old")]);
    driver.seed(&[record("a", "acknowledged")]);
    driver.high_watermark = Some(Offset(1));
    driver.reload();
    let read = driver.call(Request::Get("a"));
    driver.image(7);
    driver.advance(1_000);
    assert!(driver.responses.is_empty() && driver.machine_mut().images.is_empty());
    driver.high_watermark = None;
    driver.advance(100);
    assert_eq!(driver.responses[&read], value("acknowledged"));
    assert_eq!(driver.machine().images, [7]);
}

fn batch(base: i64, records: &[(i32, &str)]) -> Bytes {
    let mut builder = BatchBuilder::new();
    for (delta, key) in records {
        builder.push_at(*delta, 0, Some(key.as_bytes()), Some(b"v"), std::iter::empty());
    }
    builder.build(Offset(base), LeaderEpoch::NONE, Compression::None)
}

/// A batch from which compaction has removed all records.
fn emptied(batch: &Bytes) -> Bytes {
    let mut header = ottla_wire::record::BatchHeader::parse(batch).unwrap();
    header.records_count = 0;
    let mut bytes = header.encode();
    bytes[8..12].copy_from_slice(&49i32.to_be_bytes());
    let crc = ottla_wire::record::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Bytes::copy_from_slice(&bytes)
}

#[test]
fn loading_passes_gaps_empty_batches_and_what_cannot_be_read() {
    let mut corrupt = batch(40, &[(0, "lost")]).to_vec();
    *corrupt.last_mut().unwrap() ^= 0xff;
    let mut driver = Driver::new(Map::default);
    driver.log = vec![
        batch(10, &[(0, "a"), (3, ""), (7, "b")]),
        emptied(&batch(20, &[(0, "x"), (9, "y")])),
        corrupt.into(),
        batch(50, &[(0, "c")]),
        emptied(&batch(60, &[(0, "z")])),
    ];
    let mut driver = driver.reloaded();
    assert_eq!(driver.machine().values.keys().collect::<Vec<_>>(), ["a", "b", "c"]);
    driver.call(Request::Apply("d", "1"));
    assert_eq!((driver.reloads, driver.effects.len()), (0, 1));
}

#[test]
fn a_batch_that_is_cut_short_is_read_again() {
    let mut out = Vec::new();
    let partition = ottla_wire::base::TopicPartition::new("log", 0);
    let mut runtime = Runtime::start(Map::default(), partition, Default::default(), &mut out);
    let bytes = [batch(0, &[(0, "a")]), batch(1, &[(0, "b")])].concat();
    let bytes = Bytes::copy_from_slice(&bytes[..bytes.len() - 1]);
    let chunk = Chunk { bytes, log_end: Offset(2), high_watermark: Offset(2) };
    runtime.on_read(Tick::at(0), Ok(chunk), &mut out);
    assert!(matches!(out[..], [Output::Read(Offset(0)), Output::Read(Offset(1))]));
}

#[test]
fn responses_that_wait_for_a_commit_are_bounded() {
    let mut driver = holding();
    driver.call(Request::Apply("a", "1"));
    let rejected = (0..10_100).filter_map(|_| get(&mut driver, "a"));
    assert_eq!(
        rejected.collect::<Vec<_>>(),
        vec![Err(ResponseError::CoordinatorNotAvailable); 102]
    );
}
