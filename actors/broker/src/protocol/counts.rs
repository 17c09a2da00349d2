//! Request metrics: counts and latencies per API, error codes, and the reasons for closed
//! connections. Each core has its own latency counters.

use std::time::Duration;

use ottla_runtime::{ConcurrentMap, Cores, Histogram, HistogramTotals, concurrent_map};
use ottla_wire::codec::ApiKey;

use super::CloseReason;

/// The array size, large enough for every Kafka API key.
const KEYS: usize = 96;

/// The request counters of one broker; created only if metrics are enabled.
#[derive(Debug)]
pub struct RequestCounts {
    /// One set of counters per core, plus one for all other threads.
    cores: Vec<CoreCounters>,
    /// Error counts by API key and error code. Errors are rare, so lock contention is acceptable.
    errors: ConcurrentMap<(i16, i16), u64>,
    /// Closed connections, by reason.
    closed: ConcurrentMap<&'static str, u64>,
}

/// The counters of one core, aligned to avoid false sharing.
#[repr(align(128))]
#[derive(Debug)]
struct CoreCounters([ApiCounters; KEYS]);

#[derive(Debug, Default)]
struct ApiCounters {
    times: Histogram,
}

impl RequestCounts {
    /// Creates zeroed counters for a broker with `cores` cores.
    #[must_use]
    pub(crate) fn new(cores: usize) -> Self {
        let of_core = |_| CoreCounters(std::array::from_fn(|_| ApiCounters::default()));
        Self {
            cores: (0..=cores).map(of_core).collect(),
            errors: concurrent_map(),
            closed: concurrent_map(),
        }
    }

    /// Records a response; `took` is the time since the last byte of the request arrived.
    pub(crate) fn record_response(&self, key: ApiKey, took: Duration) {
        let last = self.cores.len() - 1;
        let core = Cores::here().map_or(last, |core| core.min(last));
        let place = usize::try_from(key as i16).unwrap_or(KEYS);
        if let Some(api) = self.cores.get(core).and_then(|core| core.0.get(place)) {
            api.times.observe(took);
        }
    }

    /// Records an error code in a response; 0 is ignored.
    pub(crate) fn record_error(&self, key: ApiKey, code: i16) {
        if code != 0 {
            *self.errors.entry((key as i16, code)).or_default() += 1;
        }
    }

    /// Records a closed connection.
    pub(crate) fn closed(&self, reason: Option<&CloseReason>) {
        let reason = match reason {
            Some(CloseReason::Moved) => return,
            Some(CloseReason::PeerClosed) => "peer",
            Some(CloseReason::Failed(_)) => "network",
            Some(CloseReason::Frame(_)) => "bad frame",
            Some(CloseReason::Request(_)) => "bad request",
            Some(CloseReason::Login(_)) => "authentication",
            Some(CloseReason::Unanswered(_)) => "unanswered",
            Some(CloseReason::TooSlow) => "too slow",
            Some(CloseReason::Idle) => "idle",
            Some(CloseReason::NoLease) => "no lease",
            Some(CloseReason::Stopping) | None => "stop",
        };
        *self.closed.entry(reason).or_default() += 1;
    }

    /// Returns the latency histogram of each API that has been used.
    pub(crate) fn times(&self) -> Vec<(ApiKey, HistogramTotals)> {
        let of_key = |place: usize| {
            let key = ApiKey::try_from(i16::try_from(place).ok()?).ok()?;
            let mut totals = HistogramTotals::default();
            let apis = self.cores.iter().filter_map(|core| core.0.get(place));
            apis.for_each(|api| api.times.add_to(&mut totals));
            (totals.count() > 0).then_some((key, totals))
        };
        (0..KEYS).filter_map(of_key).collect()
    }

    /// Returns the error counts, sorted by API key and error code.
    pub(crate) fn errors(&self) -> Vec<((i16, i16), u64)> {
        let mut errors: Vec<_> = self.errors.iter().map(|it| (*it.key(), *it.value())).collect();
        errors.sort_unstable();
        errors
    }

    /// Returns the counts of closed connections, sorted by reason.
    pub(crate) fn closings(&self) -> Vec<(&'static str, u64)> {
        let mut closed: Vec<_> = self.closed.iter().map(|it| (*it.key(), *it.value())).collect();
        closed.sort_unstable();
        closed
    }
}
