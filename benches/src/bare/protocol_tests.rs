//! Tests of the responses of the bare (baseline) server, and of the requests that make it close a
//! connection.

use bytes::Bytes;
use ottla_wire::record::Compression;

use super::*;
use crate::batch;
use crate::options::RecordOptions;
use crate::scratch::Scratch;
use crate::wire::{frames, parse_produce_response};

/// Handles requests on a server without followers, and adds the responses to `out`.
fn handle(received: &[u8], topics: &mut Topics, out: &mut Vec<u8>) -> Result<usize, CloseReason> {
    let (cluster, mut outputs) = (Cluster { ports: vec![9], own: 0 }, Outputs::default());
    let taken = handle_requests(received, topics, &cluster, &mut outputs)?;
    out.extend(outputs.responses);
    if let Some(fetch) = outputs.fetch {
        fetch.respond(topics, out)?;
    }
    Ok(taken)
}

/// Creates one topic with two partitions in a scratch directory.
fn topics(test: &str) -> (Topics, Scratch) {
    let scratch = Scratch::new(None, test).unwrap();
    let mut topics = Topics::new(scratch.0.clone());
    assert_eq!(topics.create("t", 2), 0);
    (topics, scratch)
}

fn batch() -> Bytes {
    let compression_type = Compression::None;
    batch::encode(&RecordOptions { record_size: 20, batch_records: 3, compression_type }, 5)
}

/// Returns requests that write `batch` to partitions 0 to 2. Partition 2 does not exist.
fn produce_requests(acks: i16, batch: &Bytes) -> Vec<Vec<u8>> {
    let frames = frames(PRODUCE.1, "t", &[0, 1, 2], 1, acks, batch);
    frames.iter().map(|frame| frame.chunks.concat()).collect()
}

fn request((key, version): KeyAndVersion, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![0; 4];
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(77);
    put_string(&mut frame, "test");
    frame.put_slice(body);
    close_frame(&mut frame, 0);
    frame
}

/// Returns the correlation id and first error code of each response.
fn codes(mut responses: &[u8]) -> Vec<(i32, i16)> {
    let mut found = Vec::new();
    while let Some(size) = frame_size(responses).unwrap() {
        found.push(parse_produce_response(PRODUCE.1, &responses[4..size]).unwrap());
        responses = &responses[size..];
    }
    assert!(responses.is_empty(), "responses are complete");
    found
}

#[test]
fn partial_requests_wait_for_more_bytes() {
    let (mut topics, _scratch) = topics("bare-pieces");
    let requests = produce_requests(1, &batch());
    let all = requests.concat();
    let mut wanted = 0;
    for cut in 0..=all.len() {
        let mut out = Vec::new();
        let taken = handle(&all[..cut], &mut topics, &mut out).unwrap();
        let whole = (0..=3).rev().find(|n| requests[..*n].concat().len() <= cut).unwrap();
        assert_eq!(taken, requests[..whole].concat().len());
        assert_eq!(codes(&out), [(0, 0), (1, 0), (2, UNKNOWN_PARTITION)][..whole]);
        wanted += if whole > 0 { 3 } else { 0 };
        assert_eq!(topics.get("t", 0).unwrap().end, wanted);
    }
}

#[test]
fn appended_bytes_equal_received_bytes() {
    let (mut topics, scratch) = topics("bare-appends");
    let batch = batch();
    let first = produce_requests(1, &batch).swap_remove(0);
    let received = [first.clone(), first.clone(), produce_requests(0, &batch).concat()].concat();
    let mut out = Vec::new();
    assert_eq!(handle(&received, &mut topics, &mut out).unwrap(), received.len());
    assert_eq!(codes(&out), [(0, 0), (0, 0)], "acks=0 gets no response");
    let written = |partition: &str| std::fs::read(scratch.0.join("1").join(partition)).unwrap();
    assert_eq!(written("0"), batch.repeat(3));
    assert_eq!(written("1"), batch.to_vec());
    assert_eq!((topics.get("t", 0).unwrap().end, topics.get("t", 1).unwrap().end), (9, 3));
}

#[test]
fn a_broken_batch_is_refused() {
    let (mut topics, _scratch) = topics("bare-broken");
    let mut broken = batch().to_vec();
    *broken.last_mut().unwrap() ^= 1;
    let longer = [&batch()[..], &[0]].concat();
    for bad in [broken, longer, batch()[..60].to_vec(), Vec::new()] {
        let mut out = Vec::new();
        let request = produce_requests(1, &bad.into()).swap_remove(0);
        handle(&request, &mut topics, &mut out).unwrap();
        assert_eq!(codes(&out), [(0, 2)]);
    }
    assert_eq!(topics.get("t", 0).unwrap().end, 0);
}

#[test]
fn an_unsupported_version_gets_the_supported_versions() {
    let (mut topics, _scratch) = topics("bare-versions");
    for (version, code) in [(0, 0), (3, UNSUPPORTED_VERSION)] {
        let mut out = Vec::new();
        handle(&request((18, version), &[]), &mut topics, &mut out).unwrap();
        let mut fields = Fields::classic(&out);
        assert_eq!(fields.i32().map(|length| length as usize), Ok(out.len() - 4));
        assert_eq!((fields.i32(), fields.i16(), fields.count()), (Ok(77), Ok(code), Ok(9)));
    }
}

#[test]
fn unknown_and_oversized_requests_are_rejected() {
    let (mut topics, _scratch) = topics("bare-refusals");
    let mut refused = |bytes: &[u8]| handle(bytes, &mut topics, &mut Vec::new()).unwrap_err();
    assert!(matches!(refused(&request((1, 4), &[])), CloseReason::Unknown(1, 4)));
    assert!(matches!(refused(&[0xff; 4]), CloseReason::Malformed));
    assert!(matches!(refused(&[0x7f, 0, 0, 0]), CloseReason::TooLarge));
    let mut many = Vec::new();
    put_length(&mut many, 1 << 21);
    many.extend([0, 1, b't'].repeat(1 << 21));
    assert!(matches!(refused(&request(METADATA, &many)), CloseReason::TooLarge));
}

#[test]
fn bad_bytes_never_panic() {
    let (mut topics, _scratch) = topics("bare-bytes");
    let list_offsets = [&[0; 5][..], &[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1], &[0xff; 12]].concat();
    let create = [&[0, 0, 0, 1, 0, 1, b'u', 0, 0, 0, 3, 0, 1][..], &[0; 13]].concat();
    let names = [0, 0, 0, 1, 0, 1, b'v', 0, 0, 0, 0];
    let topic = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1];
    let requests = [
        produce_requests(1, &batch()).concat(),
        request(FETCH, &[&[0; 25][..], &topic, &[0; 28]].concat()),
        request(LIST_OFFSETS, &list_offsets),
        request(CREATE_TOPICS, &create),
        request(METADATA, &names),
        request(DELETE_TOPICS, &names),
    ];
    for request in requests {
        handle(&request, &mut topics, &mut Vec::new()).unwrap();
        for at in 0..request.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut bad = request.clone();
                bad[at] = value;
                if let Ok(taken) = handle(&bad, &mut topics, &mut Vec::new()) {
                    assert!(taken <= bad.len());
                }
            }
        }
    }
}
