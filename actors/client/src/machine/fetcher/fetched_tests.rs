//! Tests of reading batches of every kind, record by record.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use ottla_wire::base::ProducerEpoch;
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;

/// The control record type of an abort marker.
const ABORT: i16 = 0;

fn batch(base: i64, values: &[&str], codec: Compression) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    for value in values {
        builder.push(base + 1_000, None, Some(value.as_bytes()), &[("h", None)]);
    }
    builder.build(Offset(base), LeaderEpoch(4), codec).to_vec()
}

/// A batch of a transaction, or the marker that ends it.
fn transaction(base: i64, producer: i64, marker: Option<i16>) -> Vec<u8> {
    let epoch = ProducerEpoch(0);
    let builder = BatchBuilder::new().transactional();
    let mut builder = builder.producer(ProducerId(producer), epoch, 0);
    match marker {
        None => builder.push(5, None, Some(b"v"), &[]),
        Some(kind) => {
            builder = builder.control();
            let [high, low] = kind.to_be_bytes();
            builder.push(5, Some(&[0, 0, high, low]), Some(&[0; 6]), &[])
        }
    };
    builder.build(Offset(base), LeaderEpoch(4), Compression::None).to_vec()
}

fn fetched(from: i64, bytes: Vec<u8>, aborted: &[(i64, i64)]) -> Fetched {
    let aborted = aborted.iter().map(|(first, id)| (Offset(*first), ProducerId(*id))).collect();
    Fetched::new(TopicPartition::new("t", 1), Offset(from), bytes.into(), aborted)
}

fn offsets(fetched: &mut Fetched, config: &FetcherConfig) -> Vec<i64> {
    let records = std::iter::from_fn(|| fetched.next_record(config));
    records.map(|record| record.unwrap().offset.0).collect()
}

#[test]
fn every_codec_is_read_from_the_fetch_offset() {
    for codec in Compression::ALL {
        let bytes = [batch(10, &["a", "b", "c"], codec), batch(13, &["d"], codec)].concat();
        assert_eq!(complete_batches(&bytes), (Some(Offset(14)), bytes.len()));
        let mut fetched = fetched(11, bytes, &[]);
        let record = fetched.next_record(&FetcherConfig::default()).unwrap().unwrap();
        assert_eq!((record.offset, record.partition, &*record.topic), (Offset(11), 1, "t"));
        assert_eq!((record.timestamp, record.leader_epoch), (1_010, LeaderEpoch(4)));
        assert_eq!(record.value.as_deref(), Some(&b"b"[..]));
        assert_eq!(record.headers.len(), 1);
        assert_eq!(fetched.next, Offset(12));
        assert_eq!(offsets(&mut fetched, &FetcherConfig::default()), [12, 13], "{codec:?}");
        assert_eq!((fetched.next, fetched.epoch), (Offset(14), LeaderEpoch(4)));
    }
}

#[test]
fn a_batch_that_is_too_large_to_keep_is_read_in_excerpts() {
    let value = "x".repeat(300);
    let config = FetcherConfig::default();
    for codec in Compression::ALL.into_iter().filter(|it| *it != Compression::None) {
        let limited = |record_bytes, batch_bytes| {
            let bytes = [batch(0, &[value.as_str(); 8], codec), batch(8, &["a"], codec)].concat();
            let turn = parking_lot::Mutex::new(());
            let limits =
                DecompressionLimits { reader_bytes: 1000, record_bytes, batch_bytes, turn };
            Fetched { limits: Some(Arc::new(limits)), ..fetched(1, bytes, &[]) }
        };
        let mut reader = limited(1000, 4000);
        assert_eq!(reader.next_record(&config).unwrap().unwrap().offset, Offset(1));
        assert!(reader.open.is_none() && reader.excerpt.len() == 1, "{codec:?}");
        assert_eq!(offsets(&mut reader, &config), [2, 3, 4, 5, 6, 7, 8]);
        for mut reader in [limited(300, 4000), limited(1000, 2000)] {
            let error = reader.next_record(&config).unwrap().unwrap_err();
            assert!(matches!(error, RecordError::DecompressedTooLarge { .. }), "{codec:?}");
        }
    }
}

#[test]
fn a_partial_last_batch_is_fetched_again() {
    let mut bytes = [batch(0, &["a"], Compression::None), batch(1, &["b"], Compression::None)];
    bytes[1].truncate(70);
    let first = bytes[0].len();
    let bytes = bytes.concat();
    assert_eq!(complete_batches(&bytes), (Some(Offset(1)), first));
    let mut cut = fetched(0, bytes.clone(), &[]);
    assert_eq!(offsets(&mut cut, &FetcherConfig::default()), [0]);
    assert_eq!(cut.next, Offset(1));
    // A partial batch on its own can never be read.
    let mut alone = fetched(1, bytes[first..].to_vec(), &[]);
    let error = alone.next_record(&FetcherConfig::default()).unwrap().unwrap_err();
    assert!(matches!(error, RecordError::Truncated { .. }), "{error}");
}

#[test]
fn a_broken_batch_is_an_error_each_time_and_nothing_before_it_is_lost() {
    let mut bytes = [batch(0, &["a"], Compression::None), batch(1, &["b"], Compression::None)];
    *bytes[1].last_mut().unwrap() ^= 1;
    let mut broken = fetched(0, bytes.concat(), &[]);
    assert_eq!(broken.next_record(&FetcherConfig::default()).unwrap().unwrap().offset, Offset(0));
    for _ in 0..3 {
        let error = broken.next_record(&FetcherConfig::default()).unwrap().unwrap_err();
        assert!(matches!(error, RecordError::Crc { .. }), "{error}");
        assert_eq!(broken.next, Offset(1));
    }
    // Without CRC checks, the corruption goes unnoticed.
    let unchecked = FetcherConfig { check_crcs: false, ..FetcherConfig::default() };
    bytes[0][17] ^= 1;
    let mut broken = fetched(0, bytes[0].clone(), &[]);
    assert_eq!(offsets(&mut broken, &unchecked), [0]);
}

#[test]
fn markers_are_never_seen_and_move_the_position() {
    let bytes = [transaction(0, 7, None), transaction(1, 7, Some(1))].concat();
    let mut all = fetched(0, bytes, &[]);
    assert_eq!(offsets(&mut all, &FetcherConfig::default()), [0]);
    assert_eq!(all.next, Offset(2));
}

#[test]
fn read_committed_skips_aborted_transactions() {
    // Producer 7 writes offsets 0 and 2, aborts that transaction, then writes offset 4. Producer 8
    // writes offset 1 and commits. Offset 6 is non-transactional.
    let plain = batch(6, &["p"], Compression::None);
    let bytes = [
        transaction(0, 7, None),
        transaction(1, 8, None),
        transaction(2, 7, None),
        transaction(3, 7, Some(ABORT)),
        transaction(4, 7, None),
        transaction(5, 8, Some(1)),
        plain,
    ]
    .concat();
    let committed =
        FetcherConfig { isolation: IsolationLevel::ReadCommitted, ..FetcherConfig::default() };
    let mut read = fetched(0, bytes.clone(), &[(0, 7)]);
    assert_eq!(offsets(&mut read, &committed), [1, 4, 6]);
    assert_eq!(read.next, Offset(7));
    let mut read = fetched(0, bytes, &[(0, 7)]);
    assert_eq!(offsets(&mut read, &FetcherConfig::default()), [0, 1, 2, 4, 6]);
}

/// What compaction leaves of a batch of `count` records that are all gone: its header.
fn emptied(mut batch: Vec<u8>, count: i32) -> Vec<u8> {
    let mut header = BatchHeader::parse(&batch).unwrap();
    header.batch_length = i32::try_from(BatchHeader::SIZE - BatchHeader::LOG_OVERHEAD).unwrap();
    (header.records_count, header.last_offset_delta) = (0, count - 1);
    header.crc = ottla_wire::record::batch_crc(&header.encode()).unwrap();
    batch.clear();
    batch.extend(header.encode());
    batch
}

#[test]
fn gaps_and_empty_batches_of_a_compacted_log_move_the_position() {
    let bytes = [
        emptied(transaction(10, 7, None), 3),
        emptied(transaction(20, 7, Some(ABORT)), 1),
        batch(30, &["kept"], Compression::None),
        emptied(batch(40, &["gone"], Compression::None), 5),
    ];
    for isolation in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted] {
        let mut read = fetched(0, bytes.concat(), &[]);
        assert_eq!(offsets(&mut read, &FetcherConfig { isolation, ..Default::default() }), [30]);
        assert_eq!(read.next, Offset(45));
    }
}
