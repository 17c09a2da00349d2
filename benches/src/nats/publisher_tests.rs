//! Byte-level tests of a publisher's send buffer.

use super::*;

/// Moves `length` bytes from the send buffer to `left` as socket writes would, taking at most what
/// `next` returns in each step.
fn drain(out: &mut SendBuffer, mut length: usize, left: &mut Vec<u8>) {
    while length > 0 {
        let next = out.next();
        let step = next.len().min(length);
        assert!(step > 0, "the buffer has bytes to send");
        left.extend_from_slice(&next[..step]);
        out.advance(step);
        length -= step;
    }
}

#[test]
fn a_partial_message_write_resumes() {
    let frame = b"PUB s r 3\r\nabc\r\n";
    for step in 1..=frame.len() * 2 {
        let mut out = SendBuffer::new(frame);
        out.unsent = frame.len() * 3;
        let mut left = Vec::new();
        while !out.next().is_empty() {
            let length = step.min(out.unsent);
            drain(&mut out, length, &mut left);
        }
        assert_eq!(left, frame.repeat(3), "step size {step}");
    }
}

#[test]
fn a_pong_is_sent_between_messages() {
    let frame = b"PUB s r 3\r\nabc\r\n";
    for cut in 0..frame.len() {
        let mut out = SendBuffer::new(frame);
        out.unsent = frame.len() * 2;
        let mut left = Vec::new();
        drain(&mut out, cut, &mut left);
        out.pongs.extend_from_slice(b"PONG\r\n");
        while !out.next().is_empty() {
            drain(&mut out, 1, &mut left);
        }
        let before = if cut == 0 { 0 } else { frame.len() };
        assert_eq!(&left[..before], &frame[..before]);
        assert_eq!(&left[before..before + 6], b"PONG\r\n", "split at {cut}");
        assert_eq!(left.len(), frame.len() * 2 + 6);
    }
}

#[test]
fn a_message_larger_than_a_block_is_sent_completely() {
    let frame = vec![7; BLOCK * 2 + 1];
    let mut out = SendBuffer::new(&frame);
    out.unsent = frame.len() * 2;
    assert_eq!(out.next().len(), frame.len());
    let mut left = Vec::new();
    drain(&mut out, frame.len() * 2, &mut left);
    assert!(out.next().is_empty());
}
