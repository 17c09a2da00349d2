//! The broker and client settings derived from a seed.

use std::time::Duration;

use crate::net::{HostId, host};
use crate::plan::{Event, Fault};

/// The ports of the client listener and the controller listener.
pub(crate) const CLIENTS: u16 = 9092;
const CONTROLLERS: u16 = 9093;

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
    syncs: bool,
    /// The number of replica fetchers per leader.
    fetchers: u8,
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
    /// Derives the settings. Enables fsync if the planned faults could otherwise lose every replica
    /// of an acknowledged record.
    pub(crate) fn draw(seed: u64, plan: &[Event], machines: u8) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x7368_6170);
        let pace_ms = [200, 600, 2_000][rng.usize(..3)];
        let retention = (rng.u8(..4) == 0).then(|| rng.u64(20_000..60_000));
        let checkpoint_ms = [100, 60_000][rng.usize(..2)];
        let losses = plan.iter().filter(|event| event.fault.loses_data()).count();
        let syncs = losses > usize::from(machines > 1) || two_replicas_fail(plan);
        Self { pace_ms, retention, checkpoint_ms, syncs, fetchers: [1, 1, 1, 3][rng.usize(..4)] }
    }

    /// Returns the broker settings: small segments, so that there are many, and intervals short
    /// enough to trigger within a minute.
    pub(crate) fn settings(&self, host_id: HostId, machines: u8) -> Vec<(&'static str, String)> {
        let address = host(host_id);
        let mut settings = vec![
            ("log.index.size.max.bytes", "160".to_owned()),
            ("log.index.interval.bytes", "500".to_owned()),
            ("log.retention.check.interval.ms", "1000".to_owned()),
            ("log.segment.delete.delay.ms", "2000".to_owned()),
            ("log.flush.offset.checkpoint.interval.ms", self.checkpoint_ms.to_string()),
            ("offsets.topic.num.partitions", "2".to_owned()),
            ("group.initial.rebalance.delay.ms", "100".to_owned()),
            ("connections.max.idle.ms", "30000".to_owned()),
            ("auto.create.topics.enable", "false".to_owned()),
            ("num.recovery.threads.per.data.dir", "1".to_owned()),
        ];
        if machines == 1 {
            settings.push(("listeners", format!("PLAINTEXT://{address}:{CLIENTS}")));
        } else {
            // with an even number of machines, the last one is not a voter
            let voters = machines - u8::from(machines.is_multiple_of(2));
            let votes = host_id <= voters;
            let voters = (1..=voters).map(|id| format!("{id}@{}:{CONTROLLERS}", host(id)));
            let mut listeners = format!("PLAINTEXT://{address}:{CLIENTS}");
            if votes {
                listeners.push_str(&format!(",C://{address}:{CONTROLLERS}"));
            }
            let roles = if votes { "broker,controller" } else { "broker" };
            settings.extend([
                ("node.id", host_id.to_string()),
                ("process.roles", roles.to_owned()),
                ("controller.quorum.voters", voters.collect::<Vec<_>>().join(",")),
                ("controller.listener.names", "C".to_owned()),
                ("listeners", listeners),
                ("default.replication.factor", machines.min(3).to_string()),
                ("offsets.topic.replication.factor", machines.min(3).to_string()),
                ("min.insync.replicas", "2".to_owned()),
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
