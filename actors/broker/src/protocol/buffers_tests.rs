//! Tests of the receive buffer pool.

use super::*;

fn kept() -> usize {
    POOL.with(|pool| pool.0.lock().bytes)
}

#[test]
fn a_buffer_comes_back_to_its_core_from_any_thread() {
    let mut buffer = Buffer::with_capacity(100_000);
    buffer.bytes_mut().extend_from_slice(b"something");
    let place = buffer.as_ref().as_ptr() as usize;
    std::thread::scope(|other| other.spawn(move || drop(buffer)).join()).unwrap();
    assert!(kept() >= 100_000);
    let again = Buffer::with_capacity(70_000);
    assert!(again.as_ref().is_empty());
    assert_eq!(again.as_ref().as_ptr() as usize, place);
    assert_eq!(kept(), 0);
}

#[test]
fn unused_buffers_are_freed_at_the_second_sweep() {
    let two = [Buffer::with_capacity(1), Buffer::with_capacity(SMALLEST)];
    drop(two);
    assert_eq!(kept(), 2 * (SMALLEST + SLACK));
    trim();
    drop(Buffer::with_capacity(1));
    trim();
    assert_eq!(kept(), SMALLEST + SLACK, "one buffer was used between the trims");
    trim();
    assert_eq!(kept(), 0);
}

#[test]
fn a_thread_that_is_left_keeps_no_buffer() {
    drop(Buffer::with_capacity(1));
    assert!(kept() > 0);
    free_idle();
    assert_eq!(kept(), 0);
    drop(Buffer::with_capacity(1));
    assert!(kept() > 0, "the pool still works afterwards");
}

#[test]
fn the_buffer_pool_bounds_its_count_and_sizes() {
    drop(Buffer::with_capacity(LARGEST + 1));
    assert_eq!(kept(), 0);
    let many: Vec<_> = (0..40).map(|_| Buffer::with_capacity(1_000_000)).collect();
    drop(many);
    assert!((MAX_POOLED_BYTES - 2_000_000..=MAX_POOLED_BYTES).contains(&kept()));
}
