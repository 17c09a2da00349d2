//! A group's timeouts, and the intervals that adapt to the load unless they are set.
//!
//! A member learns of a rebalance only from a heartbeat response, so the interval at rest bounds
//! every handover. But librdkafka uses the interval as the request's timeout, drops the connection
//! when that expires, and may not recover from the other requests that fail with it. So only
//! libraries that are known to wait for a late response get less than Kafka's interval.

use super::Context;
use crate::group::{ClientLibrary, Cluster, GroupType};

const DEFAULT_SESSION_MS: u64 = 45_000;

/// The heartbeat interval at rest on a lightly loaded broker.
const RESTING_MS: u64 = 500;

/// The longest adaptive heartbeat interval, which is Kafka's default.
const LONGEST_MS: u64 = 5_000;

/// The interval per member of the broker's groups, which makes 200 heartbeats a second in all. Each
/// wakes one or two threads, which is most of what an idle member costs.
const MS_PER_MEMBER: u64 = 5;

/// Heartbeats are scheduled for multiples of this time, so that they share the broker's wake-ups.
const ALIGNMENT_MS: u64 = 50;

/// How many times as often a member sends heartbeats while its assignment is changing.
const SETTLING_FACTOR: u64 = 5;

/// The size up to which a group is reassigned at every change.
const SMALL_GROUP: usize = 32;

/// The settings of a group, in milliseconds; `None` where they are not set.
#[derive(Debug)]
pub(super) struct Timing {
    pub(super) session_ms: u64,
    heartbeat_ms: Option<u64>,
    min_heartbeat_ms: Option<u64>,
    max_heartbeat_ms: Option<u64>,
    assignment_ms: Option<u64>,
}

impl Default for Timing {
    fn default() -> Self {
        Self::from_settings(&|_| None)
    }
}

impl Timing {
    pub(super) fn read(cluster: &dyn Cluster, group: &str, group_type: GroupType) -> Self {
        Self::from_settings(&|name| {
            cluster.setting(group, &format!("{}.{name}", group_type.name()))?.try_into().ok()
        })
    }

    fn from_settings(get: &dyn Fn(&str) -> Option<u64>) -> Self {
        Self {
            session_ms: get("session.timeout.ms").unwrap_or(DEFAULT_SESSION_MS),
            heartbeat_ms: get("heartbeat.interval.ms"),
            min_heartbeat_ms: get("min.heartbeat.interval.ms"),
            max_heartbeat_ms: get("max.heartbeat.interval.ms"),
            assignment_ms: get("assignment.interval.ms"),
        }
    }

    pub(super) fn heartbeat_interval_ms(
        &self,
        cx: &Context<'_>,
        library: ClientLibrary,
        is_settling: bool,
    ) -> i32 {
        let interval = self.heartbeat_ms.unwrap_or_else(|| {
            let resting = (MS_PER_MEMBER * cx.memory.members()).clamp(RESTING_MS, LONGEST_MS);
            let wanted = match library {
                ClientLibrary::Other => LONGEST_MS,
                _ if is_settling => resting / SETTLING_FACTOR,
                _ => resting,
            };
            let interval = wanted.min(self.session_ms / 3);
            let mut interval = interval.min(self.max_heartbeat_ms.unwrap_or(u64::MAX));
            // Java logs every change of the interval (KAFKA-20761).
            let may_vary = matches!(library, ClientLibrary::FranzGo | ClientLibrary::Ottla);
            if may_vary && interval > RESTING_MS {
                interval -= (cx.now.monotonic_ms + interval) % ALIGNMENT_MS;
            }
            interval.max(self.min_heartbeat_ms.unwrap_or(1))
        });
        interval.try_into().unwrap_or(i32::MAX)
    }

    /// The pause between two target assignments. Each costs a record per member, so a large group
    /// collects changes for up to a second.
    pub(super) fn assignment_interval_ms(&self, members: usize) -> u64 {
        self.assignment_ms.unwrap_or((members.saturating_sub(SMALL_GROUP) as u64 * 5).min(1_000))
    }
}
