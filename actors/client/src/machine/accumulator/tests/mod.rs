//! Tests of the producer's accumulator: each batching and retry rule on its own, and the whole
//! state machine against a model of a broker.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

mod model;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::record::BatchIter;

use super::*;

fn metadata(partitions: i32) -> Metadata {
    let partitions = (0..partitions).map(|index| {
        MetadataResponsePartition::default().with_partition_index(index).with_leader_id(1.into())
    });
    let topic = MetadataResponseTopic::default()
        .with_name(Some(StrBytes::from_static_str("t").into()))
        .with_partitions(partitions.collect());
    let broker = MetadataResponseBroker::default().with_node_id(1.into());
    let response = MetadataResponse::default().with_brokers(vec![broker]).with_topics(vec![topic]);
    let mut metadata = Metadata::default();
    metadata.update(&response, false);
    metadata
}

fn record(value: &'static str) -> NewRecord {
    NewRecord {
        topic: "t".to_owned(),
        partition: Some(0),
        value: Some(Bytes::from_static(value.as_bytes())),
        ..NewRecord::default()
    }
}

/// An accumulator for topic `t`, with its clock and outputs.
struct Bench {
    machine: Accumulator<u32>,
    metadata: Metadata,
    now: Tick,
    out: Outputs<u32>,
}

impl Bench {
    fn new(config: AccumulatorConfig) -> Self {
        let mut machine = Accumulator::new(config, 1);
        machine.on_producer_id(ProducerId(7), ProducerEpoch(0));
        Self { machine, metadata: metadata(1), now: Tick::at(1_000), out: Vec::new() }
    }

    /// A test producer whose first record has been written, so that the leader already has state
    /// for its producer id.
    fn known() -> Self {
        let mut bench = Self::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
        assert_eq!(sent(&bench.record("first", 9)), [(0, 1, 0)]);
        assert_eq!(results(&bench.respond(0, 0, 0)), [(9, 0)]);
        bench
    }

    fn plain() -> Self {
        let config = AccumulatorConfig { idempotent: false, ..AccumulatorConfig::default() };
        let mut bench = Self::new(config);
        bench.machine.identity = ProducerIdState::NotNeeded;
        bench
    }

    fn record(&mut self, value: &'static str, waiter: u32) -> Outputs<u32> {
        self.machine.on_record(self.now, &self.metadata, record(value), waiter, &mut self.out);
        self.poll()
    }

    fn poll(&mut self) -> Outputs<u32> {
        self.machine.poll(self.now, &self.metadata, &mut self.out);
        std::mem::take(&mut self.out)
    }

    fn after(&mut self, ms: u64) -> Outputs<u32> {
        self.now = self.now.plus_ms(ms);
        self.poll()
    }

    fn respond(&mut self, request: u64, code: i16, offset: i64) -> Outputs<u32> {
        let response = PartitionResponse {
            partition: TopicPartition::new("t", 0),
            code,
            base_offset: Offset(offset),
            log_append_time: -1,
            new_leader: false,
            log_end: None,
        };
        self.machine.on_response(self.now, request, &[response], &mut self.out);
        self.poll()
    }

    fn lost(&mut self, request: u64) -> Outputs<u32> {
        self.machine.on_no_response(self.now, request, &mut self.out);
        self.poll()
    }
}

/// Request, number of records and base sequence of each batch sent.
fn sent(outputs: &Outputs<u32>) -> Vec<(u64, i32, i32)> {
    let sends = outputs.iter().filter_map(|output| match output {
        Output::Send { id, batches, .. } => Some((id, batches)),
        _ => None,
    });
    let headers = sends.flat_map(|(id, batches)| {
        batches.iter().map(move |batch| {
            let header = BatchIter::new(&batch.records).next().unwrap().unwrap().header;
            (*id, header.records_count, header.base_sequence)
        })
    });
    headers.collect()
}

/// The id and offset of each record that completed in `outputs`. The offset is -2 if the record
/// failed.
fn results(outputs: &Outputs<u32>) -> Vec<(u32, i64)> {
    let done = outputs.iter().filter_map(|output| match output {
        Output::Done { waiter, result } => {
            Some((*waiter, result.as_ref().map_or(-2, |metadata| metadata.offset.0)))
        }
        _ => None,
    });
    done.collect()
}

#[test]
fn a_batch_is_sent_after_linger() {
    let mut bench = Bench::new(AccumulatorConfig::default());
    assert_eq!(bench.record("a", 1), []);
    assert_eq!(bench.machine.next_deadline(), Some(1_005));
    assert_eq!(bench.after(3), []);
    assert_eq!(bench.record("b", 2), []);
    assert_eq!(sent(&bench.after(2)), [(0, 2, 0)]);
    assert_eq!(results(&bench.respond(0, 0, 40)), [(1, 40), (2, 41)]);
    assert!(bench.machine.is_idle());
    assert_eq!(bench.machine.next_deadline(), None);
}

#[test]
fn full_batches_are_sent_at_once_with_five_in_flight() {
    let config = AccumulatorConfig { batch_size: 130, linger_ms: 1_000, ..Default::default() };
    let mut bench = Bench::new(config);
    let mut requests = Vec::new();
    for waiter in 0..16 {
        requests.extend(sent(&bench.record("0123456789", waiter)));
    }
    // The first batch goes alone: a leader without producer state accepts any sequence.
    assert_eq!(requests, [(0, 2, 0)]);
    let requests = sent(&bench.respond(0, 0, 0));
    // Five batches are in flight, so the sixth waits for a response.
    assert_eq!(requests, [(1, 2, 2), (2, 2, 4), (3, 2, 6), (4, 2, 8), (5, 2, 10)]);
    assert_eq!(sent(&bench.respond(1, 0, 2)), [(6, 2, 12)]);
}

#[test]
fn no_more_is_sent_than_a_leader_remembers_behind_one_without_an_answer() {
    let mut bench = Bench::known();
    for waiter in 0..7 {
        bench.record("a", waiter);
    }
    // Requests 3 to 5 are acknowledged before request 1, as can happen after a leader change. No
    // new batch may be sent yet, or request 1 would drop out of the leader's deduplication window.
    for (request, offset) in [(3, 3), (4, 4), (5, 5)] {
        assert_eq!(sent(&bench.respond(request, 0, offset)), []);
    }
    assert_eq!(sent(&bench.respond(1, 0, 1)), [(6, 2, 6)]);
}

#[test]
fn a_flush_sends_at_once_and_awaits_earlier_records() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 1_000, ..Default::default() });
    bench.record("a", 1);
    bench.machine.on_flush(9, &mut bench.out);
    assert_eq!(sent(&bench.poll()), [(0, 1, 0)]);
    bench.record("b", 2);
    let outputs = bench.respond(0, 0, 0);
    assert_eq!(outputs.last(), Some(&Output::Flushed(9)));
    bench.machine.abort(ProduceError::Closed, &mut bench.out);
    assert_eq!(results(&bench.poll()), [(2, -2)]);
    bench.machine.on_flush(10, &mut bench.out);
    assert_eq!(bench.poll(), [Output::Flushed(10)]);
}

#[test]
fn a_flush_holds_for_records_whose_topic_is_not_known_yet() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 1_000, ..Default::default() });
    let known = std::mem::take(&mut bench.metadata);
    bench.record("a", 1);
    bench.machine.on_flush(9, &mut bench.out);
    bench.metadata = known;
    bench.machine.on_metadata(bench.now, &bench.metadata, &[], &mut bench.out);
    assert_eq!(sent(&bench.poll()), [(0, 1, 0)]);
}

#[test]
fn retries_keep_the_order_and_the_sequence() {
    let mut bench = Bench::known();
    for waiter in 0..3 {
        assert_eq!(sent(&bench.record("a", waiter)).len(), 1);
    }
    let not_leader = ResponseError::NotLeaderOrFollower.code();
    let outputs = bench.respond(1, not_leader, -1);
    assert_eq!(outputs, [Output::NeedMetadata("t".into())]);
    // The leader rejects the two batches behind the failed one as out of order, so they wait to be
    // retried in sequence.
    let out_of_order = ResponseError::OutOfOrderSequenceNumber.code();
    assert_eq!(bench.respond(2, out_of_order, -1), []);
    assert_eq!(bench.respond(3, out_of_order, -1), []);
    assert_eq!(sent(&bench.after(100)), [(4, 1, 1)]);
    assert_eq!(results(&bench.respond(4, 0, 1)), [(0, 1)]);
    assert_eq!(sent(&bench.after(100)), []);
    assert_eq!(sent(&bench.poll()), []);
}

#[test]
fn one_that_is_sent_again_waits_for_its_elders() {
    let mut bench = Bench::known();
    for waiter in 0..3 {
        bench.record("a", waiter);
    }
    bench.lost(1);
    bench.lost(2);
    assert_eq!(sent(&bench.after(100)), [(4, 1, 1)]);
    assert_eq!(results(&bench.respond(3, 45, -1)), []);
    let outputs = bench.respond(4, 0, 1);
    assert_eq!((results(&outputs), sent(&outputs)), (vec![(0, 1)], vec![(5, 1, 2)]));
    // The batch had been written before the connection broke.
    let duplicate = ResponseError::DuplicateSequenceNumber.code();
    assert_eq!(results(&bench.respond(5, duplicate, -1)), [(1, -1)]);
    assert_eq!(sent(&bench.after(100)), [(6, 1, 3)]);
}

#[test]
fn a_sequence_gap_bumps_the_epoch() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
    bench.record("a", 0);
    bench.respond(0, 0, 0);
    bench.record("b", 1);
    bench.respond(1, ResponseError::UnknownProducerId.code(), -1);
    let outputs = bench.after(100);
    let Some(Output::Send { batches, .. }) = outputs.first() else { panic!("{outputs:?}") };
    let header = BatchIter::new(&batches[0].records).next().unwrap().unwrap().header;
    assert_eq!((header.producer_epoch.0, header.base_sequence), (1, 0));
}

#[test]
fn batches_are_sent_alone_until_one_is_acknowledged() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
    bench.record("a", 0);
    bench.lost(0);
    assert_eq!(results(&bench.after(120_000)), [(0, -2)]);
    // The leader may never have seen sequence 0, and would then accept "c" without "b".
    assert_eq!(sent(&bench.record("b", 1)), [(1, 1, 1)]);
    assert_eq!(sent(&bench.record("c", 2)), []);
    assert_eq!(sent(&bench.respond(1, 0, 0)), [(2, 1, 2)]);
    assert_eq!(sent(&bench.record("d", 3)), [(3, 1, 3)]);
}

#[test]
fn a_batch_that_may_be_written_is_retried_before_the_epoch_is_bumped() {
    let mut bench = Bench::known();
    for waiter in 0..3 {
        bench.record("a", waiter);
    }
    // A leader that has lost its producer state rejects the first batch and writes the second.
    bench.respond(1, ResponseError::NotLeaderOrFollower.code(), -1);
    bench.lost(2);
    bench.lost(3);
    assert_eq!(sent(&bench.after(1_000)), [(4, 1, 1)]);
    let out_of_order = ResponseError::OutOfOrderSequenceNumber.code();
    assert_eq!(sent(&bench.respond(4, out_of_order, -1)), [(5, 1, 2)]);
    let outputs = bench.respond(5, 0, 40);
    assert_eq!((results(&outputs), sent(&outputs)), (vec![(1, 40)], vec![(6, 1, 3)]));
    assert_eq!(sent(&bench.respond(6, out_of_order, -1)), []);
    // Only the two rejected batches are sent in the new epoch.
    assert_eq!(sent(&bench.after(1_000)), [(7, 1, 0)]);
    assert_eq!(sent(&bench.respond(7, 0, 41)), [(8, 1, 1)]);
    assert_eq!(results(&bench.respond(8, 0, 42)), [(2, 42)]);
    assert!(bench.machine.is_idle());
}

#[test]
fn exhausted_epochs_hold_back_batches_until_there_is_a_new_producer_id() {
    let producers = |outputs: Outputs<u32>| -> Vec<(i32, i64, i32)> {
        let batches = outputs.into_iter().flat_map(|output| match output {
            Output::Send { batches, .. } => batches,
            _ => Vec::new(),
        });
        let fields = |batch: PartitionBatch| {
            let header = BatchIter::new(&batch.records).next().unwrap().unwrap().header;
            (batch.partition.partition, header.producer_id.0, header.base_sequence)
        };
        batches.map(fields).collect()
    };
    let to_other_partition = |bench: &mut Bench| {
        let record = NewRecord { partition: Some(1), ..record("other") };
        bench.machine.on_record(bench.now, &bench.metadata, record, 5, &mut bench.out);
        bench.poll()
    };
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
    bench.metadata = metadata(2);
    bench.machine.on_producer_id(ProducerId(7), ProducerEpoch(i16::MAX - 1));
    assert_eq!(producers(to_other_partition(&mut bench)), [(1, 7, 0)]);
    bench.machine.on_sent(0, &mut Vec::new());
    assert_eq!(producers(bench.record("a", 0)), [(0, 7, 0)]);

    bench.machine.on_no_response(bench.now, 1, &mut Vec::new());
    assert_eq!(producers(bench.after(1_000)), [(0, 7, 0)]);
    let outputs = bench.respond(2, ResponseError::OutOfOrderSequenceNumber.code(), -1);
    assert_eq!(outputs, [Output::NeedProducerId]);
    assert_eq!(bench.after(2_000), [], "nothing is sent without a producer id");

    bench.machine.on_producer_id(ProducerId(8), ProducerEpoch(0));
    assert_eq!(producers(bench.poll()), [(0, 8, 0)]);
    assert_eq!(producers(to_other_partition(&mut bench)), [(1, 7, 1)]);
}

#[test]
fn a_batch_that_is_too_large_is_halved_and_its_sequences_with_it() {
    let mut bench = Bench::new(AccumulatorConfig::default());
    for waiter in 0..5 {
        bench.record("0123456789", waiter);
    }
    assert_eq!(sent(&bench.after(5)), [(0, 5, 0)]);
    let too_large = ResponseError::MessageTooLarge.code();
    assert_eq!(sent(&bench.respond(0, too_large, -1)), [(1, 2, 0)]);
    let outputs = bench.respond(1, 0, 0);
    assert_eq!((results(&outputs), sent(&outputs)), (vec![(0, 0), (1, 1)], vec![(2, 3, 2)]));
    assert_eq!(sent(&bench.respond(2, too_large, -1)), [(3, 1, 2)]);
    // A single record cannot be split.
    let outputs = bench.respond(3, too_large, -1);
    assert_eq!((results(&outputs), sent(&outputs)), (vec![(2, -2)], vec![(4, 2, 3)]));
    assert_eq!(results(&bench.respond(4, 0, 2)), [(3, 2), (4, 3)]);
    assert!(bench.machine.is_idle());
}

#[test]
fn a_record_expires_after_the_delivery_timeout() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
    bench.record("a", 1);
    bench.lost(0);
    assert_eq!(results(&bench.after(119_999)), []);
    bench.lost(1);
    let outputs = bench.after(1);
    let result = Err(ProduceError::TimedOut(None));
    assert_eq!(outputs, [Output::Done { waiter: 1, result }]);
}

#[test]
fn retries_can_be_counted_and_refusals_are_final() {
    let mut bench = Bench::plain();
    bench.machine.config.retries = 1;
    bench.machine.config.linger_ms = 0;
    bench.record("a", 1);
    let code = ResponseError::NotEnoughReplicas.code();
    bench.respond(0, code, -1);
    assert_eq!(sent(&bench.after(100)), [(1, 1, -1)]);
    let refused = Err(ProduceError::Refused(ResponseError::NotEnoughReplicas));
    assert!(bench.respond(1, code, -1).contains(&Output::Done { waiter: 1, result: refused }));
    bench.record("b", 2);
    let invalid = ResponseError::InvalidRecord;
    let refused = Err(ProduceError::Refused(invalid));
    let outputs = bench.respond(2, invalid.code(), -1);
    assert_eq!(outputs, [Output::Done { waiter: 2, result: refused }]);
}

#[test]
fn the_wait_for_topic_metadata_is_bounded() {
    let mut bench = Bench::new(AccumulatorConfig::default());
    let known = std::mem::take(&mut bench.metadata);
    assert_eq!(bench.record("a", 1), [Output::NeedMetadata("t".into())]);
    assert_eq!(bench.machine.next_deadline(), Some(61_000));
    bench.metadata = known;
    bench.machine.on_metadata(bench.now, &bench.metadata, &[], &mut bench.out);
    assert_eq!(sent(&bench.after(5)), [(0, 1, 0)]);

    let mut none = record("b");
    none.partition = Some(1);
    bench.machine.on_record(bench.now, &bench.metadata, none, 2, &mut bench.out);
    bench.poll();
    let result = Err(ProduceError::UnknownPartition);
    assert_eq!(bench.after(60_000), [Output::Done { waiter: 2, result }]);

    bench.metadata = Metadata::default();
    bench.record("c", 3);
    let refused = ResponseError::TopicAuthorizationFailed;
    let failed = [("t".into(), refused.code())];
    bench.machine.on_metadata(bench.now, &bench.metadata, &failed, &mut bench.out);
    let result = Err(ProduceError::Refused(refused));
    assert_eq!(bench.poll(), [Output::Done { waiter: 3, result }]);
}

#[test]
fn new_records_do_not_overtake_those_awaiting_metadata() {
    let mut bench = Bench::new(AccumulatorConfig::default());
    let known = std::mem::take(&mut bench.metadata);
    bench.record("a", 1);
    bench.metadata = known;
    bench.record("b", 2);
    assert_eq!(sent(&bench.after(5)), [(0, 2, 0)]);
    assert_eq!(results(&bench.respond(0, 0, 0)), [(1, 0), (2, 1)]);
}

#[test]
fn the_producer_id_is_requested_lazily() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
    bench.machine.identity = ProducerIdState::Missing;
    assert_eq!(bench.poll(), []);
    assert_eq!(bench.record("a", 1), [Output::NeedProducerId]);
    assert_eq!(bench.poll(), []);
    let later = ProduceError::Refused(ResponseError::CoordinatorLoadInProgress);
    bench.machine.on_producer_id_error(later, &mut bench.out);
    assert_eq!(bench.poll(), [Output::NeedProducerId]);
    let never = ProduceError::Refused(ResponseError::ClusterAuthorizationFailed);
    bench.machine.on_producer_id_error(never, &mut bench.out);
    assert_eq!(results(&bench.poll()), [(1, -2)]);
}

#[test]
fn a_record_larger_than_a_request_is_refused() {
    let mut bench = Bench::new(AccumulatorConfig { max_request_size: 40, ..Default::default() });
    let result = Err(ProduceError::TooLarge { size: 42, limit: 40 });
    assert_eq!(bench.record("0123456789", 1), [Output::Done { waiter: 1, result }]);
    assert!(bench.machine.is_idle());
}

#[test]
fn without_an_answer_to_wait_for_a_record_is_done_when_sent() {
    let mut bench = Bench::plain();
    bench.record("a", 1);
    assert_eq!(sent(&bench.after(5)), [(0, 1, -1)]);
    bench.machine.on_sent(0, &mut bench.out);
    assert_eq!(results(&bench.poll()), [(1, -1)]);
}

impl Bench {
    fn conditional(&mut self, count: usize, waiter: u32) -> Outputs<u32> {
        let (now, rest) = (self.now, vec![record("rest"); count - 1]);
        self.machine.on_conditional(now, &self.metadata, record("c"), rest, waiter, &mut self.out);
        self.poll()
    }

    fn mismatch(&mut self, request: u64, end: i64) -> Outputs<u32> {
        let response = PartitionResponse {
            partition: TopicPartition::new("t", 0),
            code: ResponseError::InvalidRecord.code(),
            base_offset: Offset::NONE,
            log_append_time: -1,
            new_leader: false,
            log_end: Some(Offset(end)),
        };
        self.machine.on_response(self.now, request, &[response], &mut self.out);
        self.poll()
    }
}

#[test]
fn a_rejected_conditional_batch_leaves_no_gap_in_the_sequence() {
    let mut bench = Bench::known();
    assert_eq!(sent(&bench.conditional(3, 1)), [(1, 3, 1)]);
    assert_eq!(sent(&bench.record("behind", 2)), []);
    let outputs = bench.mismatch(1, 40);
    assert_eq!(outputs[0], Output::Mismatch { waiter: 1, end: Offset(40) });
    assert_eq!(sent(&outputs), [(2, 1, 1)]);
}

#[test]
fn the_sequence_of_a_conditional_batch_that_may_still_arrive_is_not_reused() {
    let mut bench = Bench::known();
    bench.conditional(1, 1);
    bench.lost(1);
    assert_eq!(sent(&bench.after(1_000)), [(2, 1, 1)]);
    bench.mismatch(2, 40);
    // A new epoch starts at sequence 0.
    assert_eq!(sent(&bench.record("next", 2)), [(3, 1, 0)]);
}

#[test]
fn a_conditional_batch_is_never_split() {
    let mut bench = Bench::known();
    bench.conditional(4, 1);
    let outputs = bench.respond(1, ResponseError::MessageTooLarge.code(), -1);
    let result = Err(ProduceError::Refused(ResponseError::MessageTooLarge));
    assert_eq!(outputs, [Output::Done { waiter: 1, result }]);
}

#[test]
fn a_transactional_producer_never_bumps_its_own_epoch() {
    let mut bench = Bench::new(AccumulatorConfig { linger_ms: 0, ..Default::default() });
    bench.machine.use_transactional_producer(ProducerId(7), ProducerEpoch(3));
    assert_eq!(sent(&bench.record("a", 1)), [(0, 1, 0)]);
    let outputs = bench.respond(0, ResponseError::InvalidProducerEpoch.code(), -1);
    let result = Err(ProduceError::Refused(ResponseError::InvalidProducerEpoch));
    assert_eq!(outputs, [Output::Done { waiter: 1, result }]);
    bench.machine.use_transactional_producer(ProducerId(7), ProducerEpoch(4));
    assert_eq!(sent(&bench.record("b", 2)), [(1, 1, 0)]);
}

#[test]
fn waiting_encoded_batches_share_a_request_and_split_only_between_callers() {
    let mut bench = Bench::known();
    for (waiter, count) in [(1, 1), (2, 5), (3, 2)] {
        let mut batch = BatchBuilder::new();
        (0..count).for_each(|_| _ = batch.push(count, None, Some(b"v"), &[("h", None)]));
        let (to, batch) = (TopicPartition::new("t", 0), batch.into());
        bench.machine.on_batch(bench.now, &bench.metadata, &to, batch, waiter, &mut bench.out);
    }
    let outputs = bench.poll();
    assert_eq!(sent(&outputs), [(1, 8, 1)]);
    let Output::Send { batches, .. } = &outputs[0] else { panic!("{outputs:?}") };
    let valid = ottla_wire::record::validate(batches[0].records.clone(), &Default::default(), 0);
    assert_eq!(valid.unwrap().header.max_timestamp, 5);
    assert_eq!(sent(&bench.respond(1, ResponseError::MessageTooLarge.code(), -1)), [(2, 1, 1)]);
    let outputs = bench.respond(2, 0, 10);
    assert_eq!((results(&outputs), sent(&outputs)), (vec![(1, 10)], vec![(3, 7, 2)]));
    assert_eq!(results(&bench.respond(3, 0, 11)), [(2, 11), (3, 16)]);
    assert!(bench.machine.is_idle());
}
