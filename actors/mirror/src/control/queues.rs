//! Copies what a share group has besides its start offsets: its settings and its finished ranges.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kafka_protocol::error::ResponseError;
use ottla_client::ClientError;
use ottla_client::admin::{ConfigEntry, ConfigSource, ResourceKind};
use ottla_metadata::mirror::{
    Attention, DEAD_LETTER_OWNER, Difference, DifferenceKind, Effect, MirrorChange, MirrorState,
    QueueSettings,
};
use ottla_runtime::monotonic_ms;

use super::local::Local;
use super::poll::Poller;
use crate::groups::{self, CONCURRENT_GROUPS};
use crate::machine::compare::topics_of;
use crate::machine::offsets::{Group, LocalGroup, Snapshot, Targets};
use crate::machine::queues::imports;
use crate::offset_fetch::Fetched;
use crate::promptly;
use crate::source::Source;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// How the names of a share group's settings begin.
const PREFIXES: [&str; 3] = ["share.", "ottla.share.", "errors.deadletterqueue."];
/// The time between two reads of a group's settings grows with the groups, up to a limit.
const SETTINGS_MS_PER_GROUP: u64 = 300;
const MAX_SETTINGS_MS: u64 = 60_000;

/// The last attempt to copy the settings of a share group.
pub(super) struct SettingsSync {
    due_ms: u64,
    pub(super) differences: Vec<Difference>,
}

impl Poller {
    /// Brings the state of a share group up to the source's, and returns what it then has here.
    pub(super) async fn apply_queue(
        &self,
        group: &Group,
        fetched: Fetched,
        targets: &Targets,
        is_latest: bool,
    ) -> LocalGroup {
        let Local { admin, host, .. } = &*self.local;
        let writes = imports(group, &fetched.positions, &fetched.copied, targets, is_latest);
        let before = LocalGroup::with(&fetched.positions);
        if writes.is_empty() {
            return before;
        }
        let written = async {
            for (is_copy, positions) in &writes {
                // Another broker may have taken over, and promoted the topics.
                if !host.has_lease() {
                    return Err(ClientError::NotKnown);
                }
                if !groups::write_as(admin, group, positions, *is_copy).await? {
                    return Ok(None);
                }
            }
            // During an upgrade, a broker may not store the ranges.
            groups::read_share(admin, &group.id, false).await.map(Some)
        };
        let failure = match written.await {
            Ok(Some(positions)) => return LocalGroup::with(&positions),
            Ok(None) => "stop its members in this cluster until its state is copied".to_owned(),
            Err(error) => format!("its state cannot be set: {error}"),
        };
        LocalGroup { failure: Some(failure), ..before }
    }

    /// Copies the settings of the share groups that read a copy, as far as they are due. A
    /// promotion reads those of its own topics at once.
    pub(super) async fn sync_queue_settings(
        &self,
        source: &Source,
        snapshot: &Snapshot,
        is_promotion: bool,
    ) {
        if source.mirror.state != MirrorState::Running {
            return;
        }
        let targets = Targets::of(&self.local.host.image(), &self.name, &snapshot.ends);
        let mut queues: BTreeMap<_, _> =
            snapshot.groups.iter().filter(|it| it.is_share).map(|it| (&it.id, it)).collect();
        queues.retain(|_, group| group.positions.keys().any(|at| targets.is_copy(at)));
        let now_ms = monotonic_ms();
        let due_ms = now_ms + (queues.len() as u64 * SETTINGS_MS_PER_GROUP).min(MAX_SETTINGS_MS);
        if !is_promotion {
            let synced = &mut self.state.borrow_mut().queue_settings;
            synced.retain(|id, _| queues.contains_key(id));
            queues.retain(|id, _| synced.get(*id).is_none_or(|it| it.due_ms <= now_ms));
        }
        let syncs = queues.into_values().map(|group| async move {
            let copied = self.copy_settings(source, &group.id).await;
            // Settings that are only unknown may be equal, so they must not fail a verification.
            let kind =
                if copied.is_ok() { DifferenceKind::Queues } else { DifferenceKind::Settings };
            let problems = copied.unwrap_or_else(|why| {
                let what =
                    format!("its settings are not copied, so it may drop failed jobs: {why}");
                vec![(Effect::Waits, what)]
            });
            let differences = problems.into_iter().map(|(effect, what)| {
                let topics = topics_of(group.positions.keys());
                let found = Difference::of_group(kind, &group.id, topics, what);
                found.effect(effect).attention(Attention::Warning)
            });
            let synced = SettingsSync { due_ms, differences: differences.collect() };
            self.state.borrow_mut().queue_settings.insert(group.id.clone(), synced);
        });
        stream::iter(syncs).buffer_unordered(CONCURRENT_GROUPS).collect::<()>().await;
    }

    /// Returns sentences about what is still missing here, each with its effect on a promotion.
    async fn copy_settings(
        &self,
        source: &Source,
        id: &str,
    ) -> Result<Vec<(Effect, String)>, String> {
        let names = [id.to_owned()];
        let read = promptly(source.admin.describe_configs(ResourceKind::Group, &names, false));
        let entries = match read.await.map_err(|error| error.to_string())?.pop() {
            Some(Ok(entries)) if !entries.is_empty() => entries,
            Some(Err(it)) if it.error == ResponseError::GroupAuthorizationFailed => {
                return Err("the source's user lacks DescribeConfigs on it".to_owned());
            }
            Some(Err(error)) => return Err(error.to_string()),
            _ => return Err("the source does not tell them".to_owned()),
        };
        let is_copied = |it: &ConfigEntry| {
            it.source != ConfigSource::DEFAULT
                && PREFIXES.iter().any(|one| it.name.starts_with(one))
        };
        let copied = entries.into_iter().filter(is_copied);
        let mut settings: BTreeMap<_, _> =
            copied.filter_map(|it| Some((it.name, it.value?))).collect();
        if settings.contains_key(DEAD_LETTER_TOPIC) {
            // Without its owner, a group could disclose records here that it may not there.
            let owner = promptly(groups::read_dead_letter_owner(&source.admin, id)).await;
            let owner = owner.map_err(|error| error.to_string())?;
            settings.extend(owner.map(|it| (DEAD_LETTER_OWNER.to_owned(), it)));
        }
        let host = &self.local.host;
        let queue = QueueSettings { mirror: self.name.clone(), group: id.to_owned(), settings };
        let mut problems = Vec::new();
        if !queue.is_synced(&host.image()) {
            let outcome = host.change(MirrorChange::SyncQueue(Arc::new(queue))).await;
            let rejected = outcome.map_err(|error| error.to_string())?.skipped;
            problems.extend(rejected.into_iter().map(|it| (Effect::Refuses, it.reason)));
        }
        let image = host.image();
        if let Some(topic) = image.group_config(id).get(DEAD_LETTER_TOPIC)
            && !topic.is_empty()
            && image.topic(topic).is_none()
        {
            // The source may lack it too.
            problems
                .push((Effect::Warns, format!("its dead-letter topic {topic} is missing here")));
        }
        Ok(problems)
    }
}
