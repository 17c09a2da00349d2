//! The usage of client quotas on this broker. As in Kafka, each broker grants the full quota.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_metadata::quota::{Bucket, ClientQuota, Member, QuotaKind, Rate};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::HashMap;
use parking_lot::Mutex;

/// The most buckets. Clients choose their ids, so they could otherwise create any number.
const MAX_BUCKETS: usize = 100_000;
/// How often the buckets that nobody uses are dropped.
const SWEEP_INTERVAL_MS: u64 = 10_000;
/// The most windows of debt that closed connections leave to the others. With the burst, these are
/// the 11 windows after which Kafka forgets a request.
const MAX_DEBT_WINDOWS: f64 = 10.0;
/// The same limit for the mutation quota, whose clients mostly live for a single command.
const MAX_MUTATION_DEBT_SECONDS: f64 = 300.0;

type SharedBucket = Arc<Mutex<Bucket>>;

/// The buckets of all clients.
#[derive(Debug, Default)]
pub struct QuotaBuckets {
    buckets: Mutex<Buckets>,
    /// For each kind of quota, the milliseconds for which it has paused connections.
    paused_ms: [AtomicU64; QuotaKind::ALL.len()],
}

#[derive(Debug, Default)]
struct Buckets {
    /// By the hash of the quota's kind, user and client id, which may be long.
    by_hash: HashMap<u64, SharedBucket>,
    /// For each kind, the bucket that the clients beyond `MAX_BUCKETS` share.
    overflow: [SharedBucket; QuotaKind::ALL.len()],
    next_sweep_ms: u64,
}

impl QuotaBuckets {
    /// The quotas that apply to a connection; `None` if there are none. It keeps its part in each
    /// bucket that its `previous` quotas have too.
    pub(crate) fn of_client(
        &self,
        settings: &Settings,
        image: &MetadataImage,
        user: &str,
        client_id: &str,
        previous: Option<&ClientQuotas>,
    ) -> Option<ClientQuotas> {
        let limits = QuotaKind::ALL.map(|kind| {
            let quota = image.quota_of(kind, user, client_id)?;
            let bucket = self.bucket(kind, quota);
            let share = match previous.and_then(|it| it.0[kind as usize].as_ref()) {
                Some(kept) if Arc::ptr_eq(&kept.share.bucket, &bucket) => Arc::clone(&kept.share),
                _ => Arc::new(Share { bucket, member: Mutex::default() }),
            };
            Some(Limit { rate: rate(settings, kind, quota.value), share })
        });
        limits.iter().any(Option::is_some).then_some(ClientQuotas(limits))
    }

    /// Records that a quota pauses a connection.
    pub(crate) fn record_pause(&self, kind: QuotaKind, time_ms: u64) {
        self.paused_ms[kind as usize].fetch_add(time_ms, Ordering::Relaxed);
    }

    /// The seconds for which this kind of quota has paused connections since the start.
    pub(crate) fn paused_seconds(&self, kind: QuotaKind) -> f64 {
        self.paused_ms[kind as usize].load(Ordering::Relaxed) as f64 / 1e3
    }

    fn bucket(&self, kind: QuotaKind, quota: ClientQuota<'_>) -> SharedBucket {
        let (now_ms, mut buckets) = (monotonic_ms(), self.buckets.lock());
        if now_ms >= buckets.next_sweep_ms {
            buckets.next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
            // A debt outlives its connections, or reconnecting would cancel it.
            buckets.by_hash.retain(|_, it| Arc::strong_count(it) > 1 || !it.lock().is_full(now_ms));
        }
        let hash = buckets.by_hash.hasher().hash_one((kind, quota.user, quota.client_id));
        if buckets.by_hash.len() >= MAX_BUCKETS && !buckets.by_hash.contains_key(&hash) {
            return Arc::clone(&buckets.overflow[kind as usize]);
        }
        Arc::clone(buckets.by_hash.entry(hash).or_default())
    }
}

/// Converts a quota to bytes, seconds of a thread, or partitions per second.
fn rate(settings: &Settings, kind: QuotaKind, value: f64) -> Rate {
    let window = f64::from(settings.quota_window_size_seconds);
    let max_debt_seconds = window * MAX_DEBT_WINDOWS;
    let rate = Rate { per_second: value, burst_seconds: window, max_debt_seconds };
    match kind {
        QuotaKind::Produce | QuotaKind::Fetch => rate,
        QuotaKind::Request => Rate { per_second: value / 100.0, ..rate },
        QuotaKind::Mutation => {
            let window = f64::from(settings.controller_quota_window_size_seconds);
            let burst_seconds = window * f64::from(settings.controller_quota_window_num);
            Rate { burst_seconds, max_debt_seconds: MAX_MUTATION_DEBT_SECONDS, ..rate }
        }
    }
}

#[derive(Debug)]
struct Limit {
    rate: Rate,
    share: Arc<Share>,
}

/// A connection's part in one bucket.
#[derive(Debug)]
struct Share {
    bucket: SharedBucket,
    member: Mutex<Member>,
}

impl Share {
    fn with<T>(&self, action: impl FnOnce(&mut Bucket, &mut Member) -> T) -> T {
        action(&mut self.bucket.lock(), &mut self.member.lock())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.with(Bucket::on_leave);
    }
}

/// The quotas of one connection, by kind.
#[derive(Debug)]
pub(crate) struct ClientQuotas([Option<Limit>; QuotaKind::ALL.len()]);

impl ClientQuotas {
    pub(crate) fn has(&self, kind: QuotaKind) -> bool {
        self.0[kind as usize].is_some()
    }

    /// Records the use of `amount`, and returns how many milliseconds the connection must pause.
    pub(crate) fn charge(&self, kind: QuotaKind, amount: f64) -> u32 {
        let Some(Limit { rate, share }) = &self.0[kind as usize] else { return 0 };
        let now_ms = monotonic_ms();
        share.with(|bucket, member| {
            let pause_ms = bucket.on_use(now_ms, *rate, member, amount);
            // Only a fetch can always be refused if it comes before its turn.
            if kind == QuotaKind::Fetch { bucket.retry_ms(pause_ms) } else { pause_ms }
        })
    }

    /// Whether it is the connection's turn. If not, [`Self::charge`] says when to ask again.
    pub(crate) fn admit(&self, kind: QuotaKind) -> bool {
        let Some(Limit { rate, share }) = &self.0[kind as usize] else { return true };
        let now_ms = monotonic_ms();
        share.with(|bucket, member| bucket.on_ask(now_ms, *rate, member))
    }

    /// The amount that the connection should use at once, if it has this quota.
    pub(crate) fn portion(&self, kind: QuotaKind) -> Option<f64> {
        let Limit { rate, share } = self.0[kind as usize].as_ref()?;
        Some(share.with(|bucket, member| bucket.on_portion(*rate, member)))
    }

    /// Leaves the connection's shares to the others, because its peer has gone.
    pub(crate) fn leave(&self) {
        self.0.iter().flatten().for_each(|it| it.share.with(Bucket::on_leave));
    }
}
