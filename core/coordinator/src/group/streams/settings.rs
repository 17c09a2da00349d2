//! The settings of a streams group that are passed on to its members, or checked against them.

use crate::group::Cluster;

const DEFAULT_TASK_OFFSET_INTERVAL_MS: i64 = 60_000;
const DEFAULT_ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

/// What every heartbeat response depends on.
#[derive(Debug, Default)]
pub(super) struct MemberSettings {
    pub(super) task_offset_interval_ms: i32,
    pub(super) acceptable_recovery_lag: i64,
    /// The client tags that each member should have.
    pub(super) required_tags: Vec<String>,
}

impl MemberSettings {
    pub(super) fn read(cluster: &dyn Cluster, group: &str) -> Self {
        let interval = cluster.setting(group, "streams.task.offset.interval.ms");
        let interval = interval.unwrap_or(DEFAULT_TASK_OFFSET_INTERVAL_MS);
        let lag = cluster.setting(group, "streams.acceptable.recovery.lag");
        Self {
            task_offset_interval_ms: interval.try_into().unwrap_or(i32::MAX),
            acceptable_recovery_lag: lag.unwrap_or(DEFAULT_ACCEPTABLE_RECOVERY_LAG),
            required_tags: cluster.list_setting(group, "streams.rack.aware.assignment.tags"),
        }
    }
}
