//! Deadlines that the fetches of idle clients share.

/// Ends a wait up to one of its `steps` early, at a time that others share. An idle client would
/// otherwise wake the broker for each response and each request. Its next fetch starts at such a
/// time, and so waits in full.
pub(crate) fn aligned_deadline_ms(now_ms: u64, wait_ms: u64, steps: u64) -> u64 {
    let step_ms = (wait_ms / steps).max(1);
    (now_ms + wait_ms) / step_ms * step_ms
}

#[cfg(test)]
mod tests {
    use super::aligned_deadline_ms;

    #[test]
    fn fetches_share_deadlines_and_never_wait_longer_than_asked() {
        assert!((1_000..1_050).all(|now_ms| aligned_deadline_ms(now_ms, 500, 10) == 1_500));
        assert_eq!([0, 9].map(|wait_ms| aligned_deadline_ms(7, wait_ms, 10)), [7, 16]);
    }
}
