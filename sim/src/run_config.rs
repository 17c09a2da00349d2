//! The broker and client settings derived from a seed.

use std::time::Duration;

use crate::Options;
use crate::fault::Fault;
use crate::plan::Event;
use crate::swarm::incident::Incident;
use crate::swarm::outage::Outage;
use crate::swarm::variation::Variation;
use crate::topics::{LOCK_MS, OFFSETS_PARTITIONS, TRANSACTIONAL_IDS};
use crate::workload::Workload;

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
    pub(crate) checkpoint_ms: u64,
    /// Whether every replica fsyncs each write: `flush.messages` is 1.
    pub(crate) syncs: bool,
    /// Whether a record is committed only after the leader's fsync, as it is by default.
    pub(crate) leader_syncs: bool,
    /// The number of replica fetchers per leader.
    pub(crate) fetchers: u8,
    /// Whether a client keeps asking for the latest offsets, which makes a run slower.
    pub(crate) polls_offsets: bool,
    /// Whether the disks are read around each commit, which makes a run slower.
    pub(crate) inspects_commits: bool,
    pub(crate) workloads: Vec<Workload>,
    /// Whether the balancer is on.
    pub(crate) balances: bool,
    /// How long tombstones and markers are retained.
    tombstone_ms: u64,
    /// Whether the cleaner's key map holds only a part of the keys.
    has_small_key_map: bool,
    /// Whether the cleaner leaves recent records alone.
    has_compaction_lag: bool,
    /// Whether an idle transactional id expires within seconds.
    pub(crate) expires_ids: bool,
    /// Whether a fault skews a wall clock.
    pub(crate) has_clock_skew: bool,
    /// Whether a fault changes bytes inside files. The scrubber then passes every few seconds.
    pub(crate) corrupts_files: bool,
    /// Whether the brokers back up and offload to a bucket.
    pub(crate) has_bucket: bool,
    /// When the disks are copied for [`Fault::StaleCopy`], after the clients have started.
    pub(crate) stale_copy_at: Option<Duration>,
    /// How long restore points are kept.
    pub(crate) backup_retention_ms: u64,
    /// Whether a planned fault may destroy the only copy of an acknowledged record.
    pub(crate) may_lose_records: bool,
    /// Whether a planned fault can lose or change bytes on a disk.
    pub(crate) damages_files: bool,
    /// Whether the cluster must recover while the clients still run.
    pub(crate) demands_progress: bool,
    /// Whether slow consumers work through a backlog.
    pub(crate) has_backlog: bool,
    /// Whether the swarm's faults leave all disks, actors and host names working, so that nothing
    /// explains a coordinator's reload or a lasting outage.
    pub(crate) has_mild_faults: bool,
    /// When the metadata level of [`Fault::OldLevel`] is raised.
    pub(crate) upgrade_at: Option<Duration>,
    /// How a broker stops serving after the faults.
    pub(crate) outage: Option<Outage>,
    /// What happens after the faults of a run without an outage.
    pub(crate) incident: Option<Incident>,
    /// Whether a slow disk or a cut can delay any step long after its injection.
    pub(crate) has_lasting_delays: bool,
    /// Whether the run is one of the swarm, which also affords the slower checks.
    pub(crate) is_swarm: bool,
    pub(crate) variation: Variation,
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

fn is_mild(fault: Fault) -> bool {
    let stops_work = matches!(fault, Fault::FullDisk | Fault::Dirs | Fault::Hang | Fault::Panic);
    !(fault.damages_files() || stops_work || fault == Fault::SwappedNames)
}

impl RunConfig {
    /// Derives the settings. One run in four turns the leader's fsync off. Every replica fsyncs if
    /// the machine faults could otherwise lose every copy of an acknowledged record, unless an
    /// outage is planned for that very purpose. For a single broker, odd seeds are such outages.
    pub(crate) fn draw(seed: u64, plan: &[Event], options: &Options) -> Self {
        let machines = options.machines;
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x7368_6170);
        let pace_ms = [200, 600, 2_000][rng.usize(..3)];
        let retention = (rng.u8(..4) == 0).then(|| rng.u64(20_000..60_000));
        let checkpoint_ms = [100, 60_000][rng.usize(..2)];
        let losses = plan.iter().filter(|event| event.fault.loses_data()).count();
        let is_outage = |event: &Event| matches!(event.fault, Fault::LoseTail | Fault::PowerAll);
        let has_outage = plan.iter().any(is_outage) || machines == 1 && !seed.is_multiple_of(2);
        let has = |fault| plan.iter().any(|event| event.fault == fault);
        let leader_syncs = fastrand::Rng::with_seed(seed ^ 0x6673_796e).u8(..4) != 0;
        let may_lose_copies =
            losses > usize::from(machines > 1) && (!leader_syncs || has(Fault::NewDisks));
        let syncs = (may_lose_copies || two_replicas_fail(plan)) && !has_outage;
        let fetchers = [1, 1, 1, 3][rng.usize(..4)];
        let polls_offsets = machines > 1 && rng.u8(..6) == 0;
        let only_loses_power = plan.iter().all(|event| {
            !event.fault.damages_files() || event.fault == Fault::Power || is_outage(event)
        });
        let has_clock_skew = has(Fault::Clock);
        let tombstone_ms = [2_000, 5_000][rng.usize(..2)];
        let mut variation = Variation::draw(seed, options);
        let outage = Outage::draw(seed, options, plan, &variation);
        let incident = Incident::draw(seed, options, plan).filter(|_| outage.is_none());
        if let Some(incident) = incident {
            incident.adapt(&mut variation);
        }
        Self {
            pace_ms,
            retention,
            checkpoint_ms,
            syncs,
            leader_syncs,
            fetchers,
            polls_offsets,
            inspects_commits: rng.u8(..4) == 0 && machines > 1,
            workloads: options.workloads.clone(),
            balances: machines > 1 && options.workloads.contains(&Workload::Balancer),
            tombstone_ms,
            has_small_key_map: rng.u8(..3) == 0,
            // the lag would last until a clock that is behind reaches the records' timestamps
            has_compaction_lag: rng.u8(..4) == 0 && !has_clock_skew,
            expires_ids: rng.u8(..4) == 0,
            has_clock_skew,
            corrupts_files: [
                Fault::FlipBits,
                Fault::Rot,
                Fault::FlipHeaders,
                Fault::BadSector,
                Fault::DamageIndexes,
            ]
            .into_iter()
            .any(has)
                || incident == Some(Incident::RottenIndex),
            has_bucket: options.backup,
            stale_copy_at: plan.iter().find(|it| it.fault == Fault::StaleCopy).map(|it| it.at),
            backup_retention_ms: [20_000, 3_600_000][rng.usize(..2)],
            may_lose_records: has_outage
                && (machines > 1 || losses > 0)
                && !(leader_syncs && only_loses_power),
            damages_files: plan.iter().any(|it| it.fault.damages_files()),
            demands_progress: options.is_swarm && machines > 1,
            has_backlog: options.is_swarm && options.workloads.contains(&Workload::Groups),
            has_mild_faults: options.is_swarm
                && plan.iter().all(|event| is_mild(event.fault))
                && !outage.is_some_and(Outage::hits_disk)
                && !incident.is_some_and(Incident::hits_disk),
            upgrade_at: (options.is_swarm && has(Fault::OldLevel) && rng.bool())
                .then(|| options.length.mul_f64(rng.f64())),
            outage,
            incident,
            has_lasting_delays: plan
                .iter()
                .any(|it| it.fault.lingers() && it.fault != Fault::DuplicateId)
                || outage.is_some_and(Outage::hits_disk),
            is_swarm: options.is_swarm,
            variation,
        }
    }

    pub(crate) fn runs(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    /// How long a tombstone must stay after it was sent. A skewed clock voids the guarantee.
    pub(crate) fn guaranteed_tombstone_ms(&self) -> u64 {
        if self.has_clock_skew { 0 } else { self.tombstone_ms }
    }

    /// Whether tombstones must be gone soon after the run.
    pub(crate) fn removes_tombstones(&self) -> bool {
        !self.has_clock_skew
    }

    /// Returns the settings with which the cleaner runs many times, also on the internal topics.
    fn cleaner_settings(&self) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("log.roll.ms", "3000".to_owned()),
            ("log.cleaner.backoff.ms", "700".to_owned()),
            ("log.cleaner.min.cleanable.ratio", "0".to_owned()),
            ("log.cleaner.delete.retention.ms", self.tombstone_ms.to_string()),
        ];
        if self.has_small_key_map {
            settings.push(("log.cleaner.dedupe.buffer.size", "192".to_owned()));
        }
        if self.has_compaction_lag {
            settings.push(("log.cleaner.min.compaction.lag.ms", "1500".to_owned()));
        }
        settings
    }

    fn transaction_settings(&self, machines: u8) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("transaction.state.log.num.partitions", TRANSACTIONAL_IDS.to_string()),
            ("transaction.state.log.replication.factor", machines.min(3).to_string()),
        ];
        if self.expires_ids {
            settings.extend([
                ("transactional.id.expiration.ms", "6000".to_owned()),
                ("transaction.remove.expired.transaction.cleanup.interval.ms", "1000".to_owned()),
            ]);
        }
        settings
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
                ("broker.session.timeout.ms", self.variation.session_ms.to_string()),
            ]);
            // Without the setting, replicas change fetchers as they leave and join the ISR.
            if self.fetchers > 1 {
                settings.push(("num.replica.fetchers", self.fetchers.to_string()));
            }
        }
        if self.runs(Workload::Compaction) || self.runs(Workload::Administration) {
            settings.extend(self.cleaner_settings());
        }
        if self.has_bucket {
            settings.extend([
                ("ottla.remote.url", crate::backup::URL.to_owned()),
                ("ottla.backup.enable", "true".to_owned()),
                ("ottla.backup.interval.ms", "2000".to_owned()),
                ("ottla.backup.retention.ms", self.backup_retention_ms.to_string()),
                ("remote.log.manager.task.interval.ms", "1000".to_owned()),
            ]);
        }
        // the bank of a run with a bucket has transactions and a queue
        if self.runs(Workload::Transactions) || self.has_bucket {
            settings.extend(self.transaction_settings(machines));
        }
        if self.runs(Workload::Queues) || self.has_bucket {
            settings.extend([
                ("share.coordinator.state.topic.num.partitions", OFFSETS_PARTITIONS.to_string()),
                ("group.share.record.lock.duration.ms", LOCK_MS.to_string()),
                ("group.share.session.timeout.ms", "10000".to_owned()),
            ]);
        }
        if let Some(bytes) = self.retention {
            settings.push(("log.retention.bytes", bytes.to_string()));
        }
        if self.corrupts_files {
            settings.push(("ottla.scrub.interval.ms", "4000".to_owned()));
            settings.push(("ottla.scrub.bytes.per.second", "100000000".to_owned()));
        }
        if self.syncs {
            settings.push(("log.flush.interval.messages", "1".to_owned()));
        }
        if !self.leader_syncs {
            settings.push((ottla_config::FSYNC_ENABLE, "false".to_owned()));
        }
        let varied = &self.variation.settings;
        settings.retain(|(key, _)| varied.iter().all(|(other, _)| other != key));
        settings.extend_from_slice(varied);
        settings
    }
}
