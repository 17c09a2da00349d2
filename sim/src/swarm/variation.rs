//! The settings that only the swarm varies.

use fastrand::Rng;

use super::chance;
use crate::Options;
use crate::fault::Fault;
use crate::links::DEFAULT_WINDOW;
use crate::workload::Workload;

/// The broker session outside the swarm. Pauses and network partitions last a few seconds, and must
/// outlast it.
pub(super) const SHORT_SESSION_MS: u64 = 2_000;

/// Settings that no check depends on, each with the values that it may get.
const CHOICES: [(&str, &[&str]); 14] = [
    ("auto.leader.rebalance.enable", &["true", "false"]),
    ("controlled.shutdown.enable", &["true", "false"]),
    ("leader.imbalance.check.interval.seconds", &["1", "5"]),
    ("log.cleaner.io.max.bytes.per.second", &["50000", "1000000"]),
    ("log.cleaner.max.compaction.lag.ms", &["2000", "10000"]),
    ("log.flush.interval.ms", &["50", "2000"]),
    ("log.flush.start.offset.checkpoint.interval.ms", &["100", "3000"]),
    ("log.segment.delete.delay.ms", &["0", "60000"]),
    ("max.incremental.fetch.session.cache.slots", &["0", "2"]),
    ("offsets.commit.timeout.ms", &["1500", "20000"]),
    ("replica.fetch.max.bytes", &["8192", "65536"]),
    ("replica.fetch.wait.max.ms", &["100", "1000"]),
    ("replica.high.watermark.checkpoint.interval.ms", &["100", "60000"]),
    ("replica.lag.time.max.ms", &["2000", "5000"]),
];

/// How a run differs from those outside the swarm.
#[derive(Clone, Debug)]
pub(crate) struct Variation {
    /// Broker settings, which replace the run's other ones.
    pub(crate) settings: Vec<(&'static str, String)>,
    /// The value of `broker.session.timeout.ms`.
    pub(crate) session_ms: u64,
    pub(crate) has_authorizer: bool,
    /// Whether a user with changing ACLs and quotas logs in on a listener of its own.
    pub(crate) has_team: bool,
    /// Whether the run ends with eight days in which jobs, dead letters and offsets wait.
    pub(crate) has_idle_week: bool,
    pub(crate) entries_per_snapshot: Option<u64>,
    /// The most bytes in flight in one direction of a connection. A small window leaves requests
    /// and responses half sent when a fault hits.
    pub(crate) window: usize,
}

impl Default for Variation {
    fn default() -> Self {
        Self {
            settings: Vec::new(),
            session_ms: SHORT_SESSION_MS,
            has_authorizer: false,
            has_team: false,
            has_idle_week: false,
            entries_per_snapshot: None,
            window: DEFAULT_WINDOW,
        }
    }
}

impl Variation {
    pub(crate) fn draw(seed: u64, options: &Options) -> Self {
        let mut variation = Self::default();
        if !options.is_swarm {
            return variation;
        }
        let rng = &mut Rng::with_seed(seed ^ 0x7661_7279);
        for (key, values) in CHOICES {
            if chance(rng, 20) {
                let mut value = values[rng.usize(..values.len())];
                // with a long round trip, the smaller fetches barely outpace the clients
                if key == "replica.fetch.max.bytes" && options.faults.contains(&Fault::DistantLink)
                {
                    value = values[values.len() - 1];
                }
                variation.settings.push((key, respell(value, rng.u64(..))));
            }
        }
        // The other workloads retry for longer than this, and expect no duplicates.
        if options.workloads == [Workload::Administration] && chance(rng, 70) {
            let expiration_ms = if seed.is_multiple_of(4) { "1500" } else { "400" };
            variation.settings.extend([
                ("producer.id.expiration.ms", respell(expiration_ms, rng.u64(..))),
                ("producer.id.expiration.check.interval.ms", "200".to_owned()),
            ]);
        }
        variation.has_authorizer = !options.zookeeper && chance(rng, 25);
        if variation.has_authorizer {
            let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
            variation.settings.push(("authorizer.class.name", class.to_owned()));
            // only the team authenticates
            variation.settings.push(("super.users", "User:ANONYMOUS".to_owned()));
        }
        variation.has_team = draws_team(seed, options, variation.has_authorizer);
        // the balancer's workload times the death of a broker by the short session
        if !options.workloads.contains(&Workload::Balancer) && chance(rng, 25) {
            variation.session_ms = [4_000, 9_000][rng.usize(..2)];
        }
        if chance(rng, 40) {
            // a request has a quarter as many entries; with a long round trip, fewer than 16 of
            // them would carry less than the clients write
            let least = if options.faults.contains(&Fault::DistantLink) { 64 } else { 0 };
            variation.entries_per_snapshot = Some(rng.u64(10..100).max(least));
        }
        // with a long round trip, a small window would carry less than the clients write
        if !options.faults.contains(&Fault::DistantLink) && chance(rng, 25) {
            variation.window = rng.usize(1_000..8_000);
        }
        // the logs are so small that a checkpoint takes ten intervals
        if chance(rng, 40) {
            let interval_ms = [1, 100, 400][rng.usize(..3)].to_string();
            variation.settings.push(("ottla.recovery.checkpoint.interval.ms", interval_ms));
        }
        // runs with an even seed or a bucket have another last incident
        variation.has_idle_week =
            options.workloads.contains(&Workload::Queues) && seed % 2 == 1 && !options.backup;
        if variation.has_idle_week {
            variation.settings.extend([
                ("offsets.retention.check.interval.ms", "1000".to_owned()),
                ("log.cleaner.backoff.ms", "700".to_owned()),
            ]);
        }
        variation
    }
}

fn draws_team(seed: u64, options: &Options, has_authorizer: bool) -> bool {
    let runs = |workload| options.workloads.contains(&workload);
    let rng = &mut Rng::with_seed(seed ^ 0x7465_616d);
    // ZooKeeper and the restores from a bucket assume a single listener for clients
    (runs(Workload::Records) || runs(Workload::Groups))
        && !(options.zookeeper || options.backup)
        && chance(rng, if has_authorizer { 70 } else { 8 })
}

/// Spells a boolean or a number in one of the ways that Kafka accepts, which `choice` selects.
pub(crate) fn respell(value: &str, choice: u64) -> String {
    let is_number = value.starts_with(|first: char| first.is_ascii_digit());
    match choice % 4 {
        0 => format!(" {value} "),
        1 if is_number => format!("+{value}"),
        1 => value.to_uppercase(),
        _ => value.to_owned(),
    }
}
