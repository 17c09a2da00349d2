//! What becomes of requests: how many of each kind, how long they took, which errors they were
//! told, and why connections ended. Each core counts for itself.

use std::time::Duration;

use dashmap::DashMap;
use kafka_protocol::messages::ApiKey;
use ottla_runtime::{Cores, TimeTotals, Times};
use ottla_wire::base::Hashes;

use super::CloseReason;

/// Room for every API key of Kafka's.
const KEYS: usize = 96;

/// The counters of one broker, if anybody is to see them.
#[derive(Debug)]
pub struct RequestCounts {
    /// One for each core, and one for threads that are none.
    cores: Vec<OfCore>,
    /// Errors in answers: API key and error code. They are few, and may wait for each other.
    errors: DashMap<(i16, i16), u64, Hashes>,
    /// Connections that ended: why.
    closed: DashMap<&'static str, u64, Hashes>,
}

/// Far enough from its neighbours that no core takes a cache line from another.
#[repr(align(128))]
#[derive(Debug)]
struct OfCore([OfApi; KEYS]);

#[derive(Debug, Default)]
struct OfApi {
    times: Times,
}

impl RequestCounts {
    /// Nothing counted yet, on a broker with so many cores.
    #[must_use]
    pub fn new(cores: usize) -> Self {
        let of_core = |_| OfCore(std::array::from_fn(|_| OfApi::default()));
        Self {
            cores: (0..=cores).map(of_core).collect(),
            errors: DashMap::default(),
            closed: DashMap::default(),
        }
    }

    /// A request was answered, so long after its last byte had come.
    pub(crate) fn answered(&self, key: ApiKey, took: Duration) {
        let last = self.cores.len() - 1;
        let core = Cores::here().map_or(last, |core| core.min(last));
        let place = usize::try_from(key as i16).unwrap_or(KEYS);
        if let Some(api) = self.cores.get(core).and_then(|core| core.0.get(place)) {
            api.times.note(took);
        }
    }

    /// An answer has this error code; 0 is none.
    pub(crate) fn told(&self, key: ApiKey, code: i16) {
        if code != 0 {
            *self.errors.entry((key as i16, code)).or_default() += 1;
        }
    }

    /// A connection has ended.
    pub(crate) fn closed(&self, reason: Option<&CloseReason>) {
        let reason = match reason {
            Some(CloseReason::Moved) => return,
            Some(CloseReason::PeerClosed) => "peer",
            Some(CloseReason::Failed(_)) => "network",
            Some(CloseReason::Frame(_)) => "bad frame",
            Some(CloseReason::Request(_)) => "bad request",
            Some(CloseReason::Unanswered(_)) => "unanswered",
            Some(CloseReason::TooSlow) => "too slow",
            Some(CloseReason::Idle) => "idle",
            Some(CloseReason::Stopping) | None => "stop",
        };
        *self.closed.entry(reason).or_default() += 1;
    }

    /// The APIs that were used, with the times of their requests.
    pub(crate) fn times(&self) -> Vec<(ApiKey, TimeTotals)> {
        let of_key = |place: usize| {
            let key = ApiKey::try_from(i16::try_from(place).ok()?).ok()?;
            let mut totals = TimeTotals::default();
            let apis = self.cores.iter().filter_map(|core| core.0.get(place));
            apis.for_each(|api| api.times.add_to(&mut totals));
            (totals.count() > 0).then_some((key, totals))
        };
        (0..KEYS).filter_map(of_key).collect()
    }

    /// How often each error was told, by API key and error code, in order.
    pub(crate) fn errors(&self) -> Vec<((i16, i16), u64)> {
        let mut errors: Vec<_> = self.errors.iter().map(|it| (*it.key(), *it.value())).collect();
        errors.sort_unstable();
        errors
    }

    /// How many connections have ended for each reason, in order.
    pub(crate) fn closings(&self) -> Vec<(&'static str, u64)> {
        let mut closed: Vec<_> = self.closed.iter().map(|it| (*it.key(), *it.value())).collect();
        closed.sort_unstable();
        closed
    }
}
