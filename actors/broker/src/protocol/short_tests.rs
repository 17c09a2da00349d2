//! Tests of which responses are copied into one buffer, and of the resulting bytes.

use std::path::Path;
use std::sync::Arc;

use ottla_log::storage::{Disk, DiskFile, LogSlice, OpenMode, RealDisk};
use ottla_wire::base::Offset;

use super::*;

fn file(dir: &Path, length: usize) -> (Arc<dyn DiskFile>, Vec<u8>) {
    let content: Vec<u8> = (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect();
    let path = dir.join("segment");
    std::fs::write(&path, &content).unwrap();
    (RealDisk.open(&path, OpenMode::Read).unwrap(), content)
}

fn slice(file: &Arc<dyn DiskFile>, position: u64, length: u32) -> Segment {
    let file = Arc::clone(file);
    Segment::File(LogSlice { file, position, length, segment_base_offset: Offset::ZERO })
}

fn bytes(text: &'static str) -> Segment {
    Segment::Bytes(Bytes::from_static(text.as_bytes()))
}

/// Returns the number of segments, the number of file ranges, and all bytes in memory.
fn shape(segments: &[Segment]) -> (usize, usize, Vec<u8>) {
    let files = segments.iter().filter(|segment| matches!(segment, Segment::File(_))).count();
    let memory = segments.iter().filter_map(|segment| match segment {
        Segment::Bytes(bytes) => Some(bytes.to_vec()),
        Segment::File(_) => None,
    });
    (segments.len(), files, memory.flatten().collect())
}

#[test]
fn short_ranges_are_copied_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let (file, content) = file(dir.path(), 10_000);
    let mut segments = vec![
        bytes("head"),
        slice(&file, 7, 1_000),
        bytes(""),
        slice(&file, 9, 0),
        bytes("next"),
        slice(&file, 9_990, 10),
    ];
    copy_short(&mut segments);
    let expected = [b"head", &content[7..1_007], b"next", &content[9_990..]].concat();
    assert_eq!(shape(&segments), (1, 0, expected));
}

#[test]
fn long_ranges_are_not_copied() {
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = file(dir.path(), SHORT_RESPONSE_BYTES);
    let length = u32::try_from(SHORT_RESPONSE_BYTES).unwrap();
    let mut long = vec![bytes("x"), slice(&file, 0, length)];
    copy_short(&mut long);
    assert_eq!(shape(&long), (2, 1, b"x".to_vec()));
    let mut longest = vec![slice(&file, 0, length)];
    copy_short(&mut longest);
    assert_eq!(shape(&longest).1, 0);
    let mut memory = vec![bytes("a"), bytes("b")];
    copy_short(&mut memory);
    assert_eq!(shape(&memory), (1, 0, b"ab".to_vec()));
}

#[test]
fn a_truncated_file_is_left_to_the_writer() {
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = file(dir.path(), 100);
    let mut segments = vec![bytes("head"), slice(&file, 50, 51)];
    copy_short(&mut segments);
    assert_eq!(shape(&segments), (2, 1, b"head".to_vec()));
}

#[test]
fn many_short_ranges_are_copied_up_to_a_bound() {
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = file(dir.path(), SHORT_RESPONSE_BYTES);
    for (count, length, left) in [(64, 1_024, 0), (65, 1_024, 65), (8, 4_096, 0), (4, 8_192, 4)] {
        let mut segments = (0..count).map(|_| slice(&file, 0, length)).collect();
        copy_short(&mut segments);
        assert_eq!(shape(&segments).1, left, "{count} of {length} bytes");
    }
}
