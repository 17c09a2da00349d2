//! Logs with messages of formats 0 and 1: replication, recovery, lookups and compaction.

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::legacy::{DownConversion, Format, convert_down};
use ottla_wire::record::{BatchBuilder, Compression};

use super::fixture::{Fixture, RETENTION_MS, START};
use crate::storage::crash::Survival;
use crate::storage::{Disk, OffsetQuery, OpenMode, StorageError, names};

fn formats_and_codecs() -> impl Iterator<Item = (Format, Compression)> {
    let codecs = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];
    [Format::V0, Format::V1].into_iter().flat_map(move |format| codecs.map(|it| (format, it)))
}

/// A message set at offset `base`, in which each record's timestamp is the start plus its offset.
fn messages(format: Format, codec: Compression, base: i64, words: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new();
    for (word, offset) in words.split(' ').zip(base..) {
        let (key, value) = word.split_once('=').map_or((word, None), |(k, v)| (k, Some(v)));
        builder.push(START.wall_ms + offset, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    }
    let batch = builder.build(Offset(base), LeaderEpoch::NONE, codec);
    let (max_bytes, decompressed_limit) = (1 << 24, 1 << 24);
    let options = DownConversion { format, from: Offset::ZERO, max_bytes, decompressed_limit };
    convert_down(&batch, options).unwrap().messages
}

fn replicate(it: &mut Fixture, format: Format, words: &str) {
    let set = messages(format, it.codec, it.end(), words);
    assert_eq!(it.log.append_as_follower(it.now, &set).unwrap().corruption, None);
}

#[test]
fn old_messages_are_compacted_together_with_batches() {
    for (format, codec) in formats_and_codecs() {
        let mut it = Fixture::new();
        it.codec = codec;
        replicate(&mut it, format, "a=1 b=1 c=1");
        replicate(&mut it, format, "d=1 e=1");
        it.roll();
        replicate(&mut it, format, "a=2 c");
        it.write("b=2");
        replicate(&mut it, format, "f=1");
        it.roll();
        let before = it.committed();
        it.clean();
        assert_eq!(it.text(), "3:d=1 4:e=1 5:a=2 6:c 7:b=2 8:f=1", "{format:?} {codec:?}");
        assert!(it.committed().iter().all(|record| before.contains(record)), "timestamps changed");
        it.wait(2 * RETENTION_MS);
        it.clean();
        it.restart(Survival::Written);
        assert_eq!(it.text(), "3:d=1 4:e=1 5:a=2 7:b=2 8:f=1", "{format:?} {codec:?}");
    }
}

#[test]
fn recovery_from_an_index_entry_keeps_the_old_message_there() {
    for (format, codec) in formats_and_codecs() {
        let mut it = Fixture::new();
        it.codec = codec;
        (0..10).for_each(|_| replicate(&mut it, format, "a=1 b=1 c=1"));
        it.roll();
        let before = it.text();
        it.restart(Survival::Written);
        assert_eq!(it.text(), before, "{format:?} {codec:?}");
    }
}

#[test]
fn recovery_keeps_old_messages_and_truncates_only_a_torn_one() {
    for (format, codec) in formats_and_codecs() {
        let mut it = Fixture::new();
        it.codec = codec;
        // The long value exceeds the chunks in which recovery reads.
        replicate(&mut it, format, &format!("a=1 filler={} c=1", "x".repeat(300_000)));
        replicate(&mut it, format, "d=1 e=1");
        it.restart(Survival::Written);
        assert_eq!((it.text(), it.end()), ("0:a=1 2:c=1 3:d=1 4:e=1".into(), 5));

        replicate(&mut it, format, "f=1");
        let base = it.log.log().active_base_offset().0;
        let file = it.disk.open(&Fixture::path(base, names::LOG), OpenMode::Write).unwrap();
        file.set_len(file.len().unwrap() - 1).unwrap();
        it.restart(Survival::Written);
        assert_eq!((it.text(), it.end()), ("0:a=1 2:c=1 3:d=1 4:e=1".into(), 5));
    }
}

#[test]
fn a_corrupt_old_message_hides_only_its_own_records() {
    for (format, codec) in formats_and_codecs() {
        let mut it = Fixture::new();
        it.codec = codec;
        replicate(&mut it, format, "a=1");
        replicate(&mut it, format, "b=1 c=1");
        let file = it.disk.open(&Fixture::path(0, names::LOG), OpenMode::Write).unwrap();
        file.write_at(&[std::io::IoSlice::new(&[9])], 16).unwrap();
        it.restart(Survival::Written);
        assert_eq!(it.end(), 3);
        let error = it.log.read(Offset(0), 1, Offset(3)).unwrap_err();
        assert!(matches!(error, StorageError::Damaged { next: Offset(1), .. }), "{error}");
        assert!(!it.log.read(Offset(1), 1, Offset(3)).unwrap().is_empty());
    }
}

#[test]
fn timestamps_are_found_inside_old_messages() {
    for (format, codec) in formats_and_codecs() {
        let mut it = Fixture::new();
        it.codec = codec;
        replicate(&mut it, format, "a=1 b=1 c=1");
        replicate(&mut it, format, "d=1 e=1");
        for offset in 0..5 {
            let found = it.log.find_offset(OffsetQuery::Timestamp(START.wall_ms + offset)).unwrap();
            assert_eq!(found.map(|it| it.offset.0), (format == Format::V1).then_some(offset));
        }
    }
}

#[test]
fn a_follower_notices_that_it_ends_inside_a_compressed_message() {
    let mut it = Fixture::new();
    it.write("a=1 b=1");
    let set = messages(Format::V1, Compression::Gzip, 1, "b=1 c=1 d=1");
    assert_eq!(it.log.ends_inside(&set), Some(Offset(1)));
}
