//! Consumer groups: one coordinator actor for each partition of `__consumer_offsets`.
//!
//! There is one actor per partition, not per group, because the partition is the log: every
//! decision of a coordinator becomes a record there, one log gives one order, and loading it
//! restores all of its groups at once. A single group has no log to recover from, and thousands of
//! groups would be thousands of actors.
//!
//! [`GroupsHandle`] finds the coordinator of a group; `GroupCoordinatorActor` carries out what
//! `ottla_coordinator::group` decides.

mod handle;
mod handlers;
mod load;
mod log;
pub mod messages;
mod offsets_partition;
mod outputs;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use actix::{Actor, Addr, AsyncContext, Context};
use arc_swap::ArcSwap;
pub(crate) use handle::{CoordinatorHost, merge_listings};
pub use handle::{GroupsHandle, ListResult};
use load::Loading;
pub(crate) use log::{LogBatch, OffsetsLog};
use messages::ResponsePort;
use ottla_config::{Layer, Settings};
use ottla_coordinator::group::{GroupCoordinator, GroupSettings, MemberMemory, Waiter};
use ottla_metadata::MetadataImage;
use ottla_runtime::{DeadlineDriver, ExitNotice};
use ottla_wire::base::HashMap;
use ottla_wire::record::Compression;

/// The coordinator of one partition of `__consumer_offsets`.
///
/// Runs on the core of that partition, owned by [`GroupsHandle`] through the supervisor. The
/// mailbox holds 16,384 messages; further calls are rejected. Blocks only for reads of at most
/// 4 MiB while loading. After a panic it restarts and reloads its log; waiting clients are told to
/// rediscover their coordinator.
pub(crate) struct GroupCoordinatorActor {
    partition: i32,
    machine: GroupCoordinator,
    log: Arc<dyn OffsetsLog>,
    /// The cluster metadata; `None` while topics may be missing from it because they are yet to be
    /// imported (`ottla.unknown.logs=take-in`).
    image: Option<Arc<ArcSwap<MetadataImage>>>,
    compression: Compression,
    commit_timeout_ms: u32,
    /// The reply ports of pending calls, by the waiter id that the state machine uses.
    waiters: HashMap<Waiter, ResponsePort>,
    last_waiter: u64,
    deadlines: DeadlineDriver,
    loading: Loading,
    own_addr: Option<Arc<Addr<Self>>>,
    exit_notice: ExitNotice,
}

impl GroupCoordinatorActor {
    /// Creates a coordinator over `log`. The memory that its group members use is counted in
    /// `held`. The coordinator loads the log as soon as the actor starts.
    pub(crate) fn new(
        partition: i32,
        log: Arc<dyn OffsetsLog>,
        settings: &Settings,
        image: &Arc<ArcSwap<MetadataImage>>,
        held: MemberMemory,
        exit_notice: ExitNotice,
    ) -> Self {
        let codec = u8::try_from(settings.offsets_topic_compression_codec).unwrap_or(0);
        Self {
            partition,
            machine: GroupCoordinator::new(group_settings(settings)).with_member_memory(held),
            log,
            image: (settings.ottla_unknown_logs != "take-in").then(|| Arc::clone(image)),
            compression: Compression::from_id(codec).unwrap_or(Compression::None),
            commit_timeout_ms: u32::try_from(settings.offsets_commit_timeout_ms).unwrap_or(0),
            waiters: HashMap::default(),
            last_waiter: 0,
            deadlines: DeadlineDriver::with_grace(),
            loading: Loading::default(),
            own_addr: None,
            exit_notice,
        }
    }

    /// Returns this actor's address, for replies that come back as messages.
    fn own_addr(&mut self, ctx: &Context<Self>) -> Arc<Addr<Self>> {
        Arc::clone(self.own_addr.get_or_insert_with(|| Arc::new(ctx.address())))
    }
}

impl Actor for GroupCoordinatorActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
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

fn group_settings(settings: &Settings) -> GroupSettings {
    let size = |value: i32| usize::try_from(value).unwrap_or(0);
    GroupSettings {
        min_session_timeout_ms: settings.group_min_session_timeout_ms,
        max_session_timeout_ms: settings.group_max_session_timeout_ms,
        max_size: size(settings.group_max_size),
        initial_rebalance_delay_ms: initial_delay_ms(settings),
        offset_metadata_max_bytes: size(settings.offset_metadata_max_bytes),
        offsets_retention_ms: i64::from(settings.offsets_retention_minutes) * 60_000,
        retention_check_interval_ms: u64::try_from(settings.offsets_retention_check_interval_ms)
            .unwrap_or(u64::MAX),
        ..GroupSettings::default()
    }
}
