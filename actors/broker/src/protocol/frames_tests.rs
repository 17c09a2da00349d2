//! Tests of framing on streams that arrive in chunks.

use std::future::poll_fn;

use futures_util::FutureExt;
use proptest::prelude::*;

use super::*;

/// A stream that delivers one chunk per read.
struct Chunks(Vec<Vec<u8>>);

impl AsyncRead for Chunks {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(chunk) = self.0.first_mut() {
            let taken = chunk.len().min(buf.remaining());
            buf.put_slice(&chunk[..taken]);
            chunk.drain(..taken);
            if chunk.is_empty() {
                self.0.remove(0);
            }
        }
        Poll::Ready(Ok(()))
    }
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut bytes = i32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

/// Reads all frames. With `handed_on`, a new `Frames` takes over the remaining bytes after each
/// frame, as when a connection moves to another core.
fn read_all(chunks: Vec<Vec<u8>>, limit: usize, handed_on: bool) -> Result<Vec<Bytes>, FrameError> {
    let mut stream = Chunks(chunks.into_iter().filter(|p| !p.is_empty()).collect());
    let mut frames = Frames::new(limit);
    let mut all = Vec::new();
    loop {
        let read = poll_fn(|cx| frames.poll_read(usize::MAX, &mut stream, cx))
            .now_or_never()
            .unwrap()
            .unwrap();
        while let Some(frame) = frames.next()? {
            all.push(frame);
            if handed_on {
                frames = Frames::resume(limit, frames.take_rest());
            }
        }
        frames.compact();
        if read == 0 {
            return Ok(all);
        }
    }
}

#[test]
fn an_invalid_length_is_rejected_before_allocation() {
    for (length, error) in [
        (-1, FrameError::NegativeLength(-1)),
        (i32::MIN, FrameError::NegativeLength(i32::MIN)),
        (i32::MAX, FrameError::TooLong { length: i32::MAX, limit: 100 }),
        (101, FrameError::TooLong { length: 101, limit: 100 }),
    ] {
        assert_eq!(read_all(vec![length.to_be_bytes().to_vec()], 100, false), Err(error));
    }
}

#[test]
fn a_declared_length_allocates_nothing() {
    let mut stream = Chunks(vec![99_000_000_i32.to_be_bytes().to_vec()]);
    let mut frames = Frames::new(100_000_000);
    poll_fn(|cx| frames.poll_read(usize::MAX, &mut stream, cx)).now_or_never().unwrap().unwrap();
    assert_eq!(frames.next(), Ok(None));
    frames.compact();
    assert!(frames.held_bytes() <= 1_024, "{} bytes held", frames.held_bytes());
}

#[test]
fn the_reservation_grows_with_the_received_part_of_a_frame() {
    let body: Vec<u8> = (0..=255).cycle().take(20_000).collect();
    let whole = [framed(&body), framed(b"next")].concat();
    for first in [1, 3, 4, 5, 9_000, 20_003] {
        for given_up in [false, true] {
            let mut stream = Chunks(vec![whole[..first].to_vec(), whole[first..].to_vec()]);
            let mut frames = Frames::new(100_000);
            let mut cut = Vec::new();
            for turn in 0.. {
                let max = frames.missing().unwrap_or(first);
                if turn != 2 || !given_up {
                    frames.reserve();
                }
                let read = poll_fn(|cx| frames.poll_read(max, &mut stream, cx));
                if read.now_or_never().unwrap().unwrap() == 0 {
                    break;
                }
                cut.extend(std::iter::from_fn(|| frames.next().unwrap()));
                frames.compact();
            }
            assert_eq!(cut, [&body[..], b"next"], "{first} {given_up}");
        }
    }
}

#[test]
fn a_long_frame_is_received_where_it_stays() {
    let mut stream = Chunks((0..3).map(|i| framed(&vec![i; 1_000_000])).collect());
    let mut frames = Frames::new(10_000_000);
    let mut places = Vec::new();
    while places.len() < 3 {
        poll_fn(|cx| frames.poll_read(usize::MAX, &mut stream, cx))
            .now_or_never()
            .unwrap()
            .unwrap();
        if let Some(frame) = frames.next().unwrap() {
            assert!(frame.iter().all(|byte| usize::from(*byte) == places.len()));
            places.push(frame.as_ptr());
        }
        frames.compact();
        assert!(frames.held_bytes() < 1_100_000);
    }
    // The first frame sets the expected size, so the others reuse one pooled buffer.
    assert_eq!(places[1], places[2]);
}

#[test]
fn a_buffer_grows_with_the_received_bytes() {
    let mut start = 99_000_000_i32.to_be_bytes().to_vec();
    start.resize(300_000, 7);
    let mut stream = Chunks(vec![framed(&vec![1; 1_500_000]), start]);
    let mut frames = Frames::new(100_000_000);
    while frames.next().unwrap().is_none() {
        poll_fn(|cx| frames.poll_read(usize::MAX, &mut stream, cx))
            .now_or_never()
            .unwrap()
            .unwrap();
    }
    frames.compact();
    assert_eq!(frames.held_bytes(), 0);
    for _ in 0..9 {
        poll_fn(|cx| frames.poll_read(usize::MAX, &mut stream, cx))
            .now_or_never()
            .unwrap()
            .unwrap();
        assert_eq!(frames.next(), Ok(None));
        frames.compact();
    }
    assert!((300_000..310_000).contains(&frames.held_bytes()), "{}", frames.held_bytes());
    assert!(frames.filling.capacity() <= 300_000 * GROWTH);
}

#[test]
fn an_idle_connection_holds_nothing() {
    let mut stream = Chunks(vec![framed(&[7; 300])]);
    let mut frames = Frames::new(1_000);
    poll_fn(|cx| frames.poll_read(usize::MAX, &mut stream, cx)).now_or_never().unwrap().unwrap();
    assert_eq!(frames.next().unwrap().unwrap().len(), 300);
    frames.compact();
    assert_eq!(frames.held_bytes(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn frames_decode_however_the_input_is_split(
        sizes in prop::collection::vec(prop_oneof![0usize..200, 10_000usize..200_000], 1..8),
        cuts in prop::collection::vec(1usize..70_000, 1..60),
        handed_on: bool,
    ) {
        let bodies: Vec<Vec<u8>> = sizes
            .iter()
            .enumerate()
            .map(|(i, size)| vec![u8::try_from(i).unwrap(); *size])
            .collect();
        let mut stream: Vec<u8> = bodies.iter().flat_map(|b| framed(b)).collect();
        let mut chunks = Vec::new();
        for cut in cuts {
            let rest = stream.split_off(cut.min(stream.len()));
            chunks.push(std::mem::replace(&mut stream, rest));
        }
        chunks.push(stream);
        let frames = read_all(chunks, 1_000_000, handed_on).unwrap();
        prop_assert_eq!(frames.len(), bodies.len());
        for (frame, body) in frames.iter().zip(&bodies) {
            prop_assert_eq!(&frame[..], &body[..]);
        }
    }
}

#[test]
fn other_protocols_are_named() {
    let said = |first: [u8; 4]| {
        FrameError::TooLong { length: i32::from_be_bytes(first), limit: 100 }.to_string()
    };
    assert_eq!(said(*b"GET "), "received an HTTP request on a Kafka protocol port");
    assert!(said([0x16, 3, 1, 2]).starts_with("received a TLS handshake on a listener without"));
    assert!(said([0x16, 4, 1, 2]).contains("socket.request.max.bytes (100)"));
}
