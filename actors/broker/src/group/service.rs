//! Builds group coordinators from the broker's settings.

use std::sync::Arc;

use ottla_config::{Layer, Settings};
use ottla_coordinator::group::{
    Assignor, Effect, Event, GroupCoordinator, GroupSettings, MemberMemory, OFFSETS_TOPIC,
    OffsetMemory, TopicChange,
};
use ottla_coordinator::runtime::RuntimeSettings;
use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::Compression;
use parking_lot::Mutex;

use super::cluster::{LiveCluster, TopicNames};
use super::log_starts::LogStarts;
use crate::coordinator::{CoordinatorHost, Instance, LogSettings, Service};
use crate::share_state::Persister;

/// What the group coordinators of a broker share.
#[derive(Clone)]
pub(super) struct GroupService {
    /// The memory used by the members of all groups.
    pub(super) member_memory: MemberMemory,
    pub(super) offset_memory: OffsetMemory,
    pub(super) log_starts: Arc<LogStarts>,
    /// Absent only in tests without share groups.
    pub(super) persister: Option<Persister>,
    pub(super) topic_names: Arc<Mutex<TopicNames>>,
}

impl Default for GroupService {
    fn default() -> Self {
        Self {
            member_memory: MemberMemory::at_most(ottla_runtime::fit_memory_limit(usize::MAX, 4)),
            offset_memory: OffsetMemory::at_most(crate::budgets::groups()),
            log_starts: Arc::default(),
            persister: None,
            topic_names: Arc::default(),
        }
    }
}

impl Service for GroupService {
    type Machine = GroupCoordinator;
    const TOPIC: &'static str = OFFSETS_TOPIC;
    const NAME: &'static str = "groups";
    // A load would return the classic groups to their last stored generation.
    const SPANS_EPOCHS: bool = true;

    fn log_settings(&self, host: &CoordinatorHost) -> LogSettings {
        let settings = &host.settings;
        let codec = u8::try_from(settings.offsets_topic_compression_codec).unwrap_or(0);
        LogSettings {
            load_buffer_bytes: settings.offsets_load_buffer_size,
            commit_timeout_ms: u32::try_from(settings.offsets_commit_timeout_ms).unwrap_or(0),
            compression: Compression::from_id(codec).unwrap_or(Compression::None),
            append_max_bytes: RuntimeSettings::default().append_max_bytes,
        }
    }

    fn machine(&self, host: &CoordinatorHost, _: i32, _: LeaderEpoch) -> GroupCoordinator {
        let (image, settings) = (Arc::clone(&host.image), Arc::clone(&host.dynamic));
        let topic_names = Arc::clone(&self.topic_names);
        let log_starts = Arc::clone(&self.log_starts);
        GroupCoordinator::new(group_settings(&host.settings))
            .with_cluster(Arc::new(LiveCluster { image, settings, topic_names, log_starts }))
            .with_member_memory(self.member_memory.clone())
            .with_offset_memory(self.offset_memory.clone())
    }

    fn execute(&self, effect: Effect, from: &Instance<Self>) {
        match effect {
            Effect::ChangeShareState(group, changes) => {
                let persister = self.persister.as_ref().expect("a broker has a persister");
                let (asker, receiver) = (from.clone(), from.clone());
                let done = move |result| receiver.notify(Event::ShareStateChanged(group, result));
                persister.change(changes, move || asker.is_current(), done);
            }
        }
    }

    fn image_after_load(&self, host: &CoordinatorHost) -> Option<TopicChange> {
        if !host.knows_all_topics() {
            return None;
        }
        let image = Arc::clone(&host.image);
        Some(TopicChange::Unknown(Arc::new(move |id| image.load().topic_by_id(id).is_some())))
    }
}

/// Returns how long a new group waits for more members. The delay helps when many members start
/// together, as in a cluster; on a single broker it only adds latency, so there it is 0 unless set
/// explicitly.
fn initial_delay_ms(settings: &Settings) -> i32 {
    let quorum = settings.quorum.as_ref();
    let is_alone = quorum.is_none_or(|quorum| quorum.votes() && quorum.voters.len() == 1);
    match settings.layer("group.initial.rebalance.delay.ms") {
        Layer::Default if is_alone => 0,
        _ => settings.group_initial_rebalance_delay_ms,
    }
}

/// The built-in assignors that `group.consumer.assignors` names, by name or by Kafka's class.
fn assignors(settings: &Settings) -> &'static [Assignor] {
    use Assignor::{Range, Uniform};
    let position = |assignor: Assignor| {
        settings.group_consumer_assignors.iter().position(|name| {
            let name = name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.");
            name.trim_end_matches("Assignor").eq_ignore_ascii_case(assignor.name())
        })
    };
    match (position(Uniform), position(Range)) {
        (Some(_), None) => &[Uniform],
        (None, Some(_)) => &[Range],
        (uniform, range) if range < uniform => &[Range, Uniform],
        _ => &[Uniform, Range],
    }
}

fn group_settings(settings: &Settings) -> GroupSettings {
    let size = |value: i32| usize::try_from(value).unwrap_or(0);
    let policy = settings.group_consumer_migration_policy.to_ascii_lowercase();
    GroupSettings {
        assignors: assignors(settings),
        may_upgrade: matches!(&*policy, "bidirectional" | "upgrade"),
        may_downgrade: matches!(&*policy, "bidirectional" | "downgrade"),
        min_session_timeout_ms: settings.group_min_session_timeout_ms,
        max_session_timeout_ms: settings.group_max_session_timeout_ms,
        max_size: size(settings.group_max_size),
        initial_rebalance_delay_ms: initial_delay_ms(settings),
        offset_metadata_max_bytes: size(settings.offset_metadata_max_bytes),
        offsets_retention_ms: i64::from(settings.offsets_retention_minutes) * 60_000,
        keeps_offsets_within_log: settings.layer("offsets.retention.minutes") == Layer::Default,
        retention_check_interval_ms: u64::try_from(settings.offsets_retention_check_interval_ms)
            .unwrap_or(u64::MAX),
    }
}
