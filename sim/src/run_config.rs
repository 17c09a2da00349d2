//! The broker and client settings derived from a seed.

use std::time::Duration;

use crate::fault::Fault;
use crate::plan::Event;

/// The number of partitions of `__consumer_offsets`.
pub(crate) const OFFSETS_PARTITIONS: i32 = 2;
/// The `min.insync.replicas` with which a cluster is formed.
pub(crate) const MIN_ISR: usize = 2;

/// The settings of a run, derived from its seed.
#[derive(Clone, Debug)]
pub(crate) struct RunConfig {
    /// The maximum pause between a producer's sends, in milliseconds.
    pub(crate) pace_ms: u64,
    /// The minimum bytes retained per partition, if size-based retention is enabled.
    pub(crate) retention: Option<u64>,
    /// The interval between recovery point checkpoints.
    checkpoint_ms: u64,
    /// Whether records are fsynced before they are acknowledged.
    pub(crate) syncs: bool,
    /// The number of replica fetchers per leader.
    fetchers: u8,
    /// Whether a client keeps asking for the latest offsets, which makes a run slower.
    pub(crate) polls_offsets: bool,
}

/// Whether the schedule has one machine lose power within `NEAR` of a disk failure on another,
/// which may still be catching up. An acknowledged record is guaranteed only two replicas, so both
/// could be hit, and then only fsync can save the record.
fn two_replicas_fail(plan: &[Event]) -> bool {
    const NEAR: Duration = Duration::from_secs(10);
    let all = |fault| plan.iter().filter(move |event| event.fault == fault);
    all(Fault::Power).any(|power| {
        all(Fault::BrokenDisk)
            .any(|disk| disk.machine != power.machine && disk.at.abs_diff(power.at) < NEAR)
    })
}

impl RunConfig {
    /// Derives the settings. Enables fsync if the machine faults could otherwise lose every
    /// replica of an acknowledged record, unless an outage is planned for that very purpose.
    pub(crate) fn draw(seed: u64, plan: &[Event], machines: u8) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x7368_6170);
        let pace_ms = [200, 600, 2_000][rng.usize(..3)];
        let retention = (rng.u8(..4) == 0).then(|| rng.u64(20_000..60_000));
        let checkpoint_ms = [100, 60_000][rng.usize(..2)];
        let losses = plan.iter().filter(|event| event.fault.loses_data()).count();
        let is_outage = |event: &Event| matches!(event.fault, Fault::LoseTail | Fault::PowerAll);
        let syncs = (losses > usize::from(machines > 1) || two_replicas_fail(plan))
            && !plan.iter().any(is_outage);
        let fetchers = [1, 1, 1, 3][rng.usize(..4)];
        let polls_offsets = machines > 1 && rng.u8(..6) == 0;
        Self { pace_ms, retention, checkpoint_ms, syncs, fetchers, polls_offsets }
    }

    /// Returns the broker settings: small segments, so that there are many, and intervals short
    /// enough to trigger within a minute.
    pub(crate) fn settings(&self, machines: u8) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("log.index.size.max.bytes", "160".to_owned()),
            ("log.index.interval.bytes", "500".to_owned()),
            ("log.retention.check.interval.ms", "1000".to_owned()),
            ("log.segment.delete.delay.ms", "2000".to_owned()),
            ("log.flush.offset.checkpoint.interval.ms", self.checkpoint_ms.to_string()),
            ("offsets.topic.num.partitions", OFFSETS_PARTITIONS.to_string()),
            ("group.initial.rebalance.delay.ms", "100".to_owned()),
            ("connections.max.idle.ms", "30000".to_owned()),
            ("auto.create.topics.enable", "false".to_owned()),
            ("num.recovery.threads.per.data.dir", "1".to_owned()),
        ];
        if machines > 1 {
            settings.extend([
                ("default.replication.factor", machines.min(3).to_string()),
                ("offsets.topic.replication.factor", machines.min(3).to_string()),
                ("min.insync.replicas", MIN_ISR.to_string()),
                ("num.replica.fetchers", self.fetchers.to_string()),
            ]);
        }
        if let Some(bytes) = self.retention {
            settings.push(("log.retention.bytes", bytes.to_string()));
        }
        if self.syncs {
            settings.push(("log.flush.interval.messages", "1".to_owned()));
        }
        settings
    }
}
