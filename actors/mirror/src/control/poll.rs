//! Polls one mirror's source for topics, settings, ACLs and group offsets, and applies them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::MetadataResponse;
use ottla_metadata::mirror::{
    AclComparison, Attention, Difference, DifferenceKind, Effect, Mirror, MirrorChange,
    MirrorState, MirrorUpdate, SkippedTopic, TopicState,
};
use ottla_metadata::{ApiError, SCHEMAS};
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::Health;
use super::local::Local;
use super::queues::SettingsSync;
use crate::abbreviate;
use crate::list_offsets::LATEST;
use crate::machine::acls::Scope;
use crate::machine::discovery::{Comparison, Discovery};
use crate::machine::ends::SourceEnds;
use crate::machine::filter::Filter;
use crate::machine::offsets::{CopiedOffsets, Group, LocalGroup, Snapshot};
use crate::machine::stalls::Stalls;
use crate::machine::writes::Writes;
use crate::source::Source;

/// The shortest and the longest pause between polls. In between, it is a quarter of a poll.
const MIN_PAUSE_MS: u64 = 2_000;
const MAX_PAUSE_MS: u64 = 15_000;
/// While the source is idle, the pause grows with its partitions and groups, up to a limit.
const IDLE_PAUSE_MS_PER_OBJECT: u64 = 10;
const MAX_IDLE_PAUSE_MS: u64 = 4_000;
/// Settings are most of a poll's bytes, so the time between their reads grows with the topics.
const SETTINGS_MS_PER_TOPIC: u64 = 200;
const MAX_SETTINGS_MS: u64 = 60_000;
/// How long the source may take to describe its own mirrors.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Follows the source of one mirror.
pub(super) struct Poller {
    pub(super) name: String,
    pub(super) local: Rc<Local>,
    pub(super) state: RefCell<State>,
    /// When the last applied snapshot was read. The lock keeps an older one from overtaking it.
    pub(super) applied_ms: tokio::sync::Mutex<u64>,
    /// Held during a poll, which a request can start too.
    polling: tokio::sync::Mutex<()>,
    started_ms: u64,
    /// Held during the last steps of a promotion.
    pub(super) finishing: tokio::sync::Mutex<()>,
}

/// What the polls have found.
#[derive(Default)]
pub(super) struct State {
    /// The client of the source; none after a failed poll.
    pub(super) source: Option<Source>,
    discovery: Discovery,
    /// When the settings of all topics are next read.
    settings_due_ms: u64,
    /// The differences in topics, settings and ACLs.
    pub(super) discovered: Vec<Difference>,
    /// The promoted topics that the source has adopted.
    returned: BTreeSet<String>,
    /// By share group.
    pub(super) queue_settings: BTreeMap<String, SettingsSync>,
    pub(super) copied: CopiedOffsets,
    pub(super) latest: Option<Rc<Snapshot>>,
    /// The snapshot that waits for the copies. A newer one would have to wait longer.
    pub(super) pending: Option<Rc<Snapshot>>,
    pub(super) offsets_read_at_ms: Option<u64>,
    /// When the unchanged offsets are next committed again.
    pub(super) renewal_due_ms: u64,
    pub(super) ends: SourceEnds,
    pub(super) writes: Writes,
    pub(super) stalls: Stalls,
    /// The groups that have offsets in the mirror's topics, as last seen in the source.
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) local_groups: BTreeMap<String, LocalGroup>,
    /// Whether `groups` includes those that earlier controllers have copied.
    pub(super) has_recalled: bool,
    /// Since when the source has lacked some of `groups`.
    pub(super) absent_since_ms: BTreeMap<String, u64>,
    /// Whether `_schemas` is being promoted while the source may have further schemas.
    pub(super) must_skip_schema_ids: bool,
    /// The names of the differences that need attention.
    problems: BTreeSet<String>,
    pub(super) skipped: Vec<SkippedTopic>,
    pub(super) error: Option<String>,
}

/// A source that has just been compared with this cluster.
pub(super) struct Discovered {
    pub(super) source: Source,
    pub(super) brokers: Vec<BrokerId>,
    pub(super) leaders: BTreeMap<TopicPartition, BrokerId>,
    /// The partitions of promoted topics that the source still has.
    promoted: Vec<TopicPartition>,
}

impl Poller {
    pub(super) fn new(local: &Rc<Local>, name: &str) -> Self {
        // The promotion that an earlier controller has left unfinished may be a failover.
        let image = local.host.image();
        let must_skip_schema_ids = image
            .topics_of_mirror(name)
            .any(|it| *it.name == *SCHEMAS && it.state == TopicState::Promoting);
        Self {
            name: name.to_owned(),
            local: Rc::clone(local),
            state: RefCell::new(State { must_skip_schema_ids, ..State::default() }),
            applied_ms: tokio::sync::Mutex::default(),
            polling: tokio::sync::Mutex::default(),
            started_ms: monotonic_ms(),
            finishing: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn mirror(&self) -> Result<Arc<Mirror>, ApiError> {
        self.local.host.image().require_mirror(&self.name).cloned()
    }

    fn is_promoted(&self) -> bool {
        !self.mirror().is_ok_and(|mirror| mirror.state != MirrorState::Promoted)
    }

    pub(super) fn offsets_age_ms(&self, now_ms: u64) -> Option<u64> {
        let read_at_ms = self.state.borrow().offsets_read_at_ms.filter(|_| !self.is_promoted())?;
        Some(now_ms.saturating_sub(read_at_ms))
    }

    pub(super) fn health(&self, now_ms: u64) -> Health {
        let state = self.state.borrow();
        let read_at_ms = state.offsets_read_at_ms.unwrap_or(self.started_ms);
        let problems = state.problems.len() + usize::from(state.error.is_some());
        Health {
            name: self.name.clone(),
            offsets_age_ms: (!self.is_promoted()).then(|| now_ms.saturating_sub(read_at_ms)),
            problems: i64::try_from(problems).unwrap_or(i64::MAX),
        }
    }

    pub(super) async fn run(self: Rc<Self>) {
        loop {
            let began_ms = monotonic_ms();
            let before = self.state.borrow().latest.clone().unwrap_or_default();
            self.refresh().await;
            let after = self.state.borrow().latest.clone().unwrap_or_default();
            let mut pause_ms = (monotonic_ms() - began_ms) / 4;
            if self.state.borrow().source.is_none() {
                pause_ms = MIN_PAUSE_MS;
            } else if before.ends == after.ends && before.groups == after.groups {
                let objects = (after.ends.len() + after.groups.len()) as u64;
                pause_ms =
                    pause_ms.max((objects * IDLE_PAUSE_MS_PER_OBJECT).min(MAX_IDLE_PAUSE_MS));
            }
            sleep(Duration::from_millis(pause_ms.clamp(MIN_PAUSE_MS, MAX_PAUSE_MS))).await;
        }
    }

    /// Polls the source for a request, which goes on with the last results if that is slow.
    pub(super) async fn refresh_briefly(&self) {
        const LIMIT: Duration = Duration::from_secs(8);
        ottla_runtime::timeout(LIMIT, self.refresh()).await;
    }

    async fn refresh(&self) {
        let _alone = self.polling.lock().await;
        let finished = Box::pin(self.finish_promotions()).await;
        let polled = Box::pin(self.poll()).await;
        if polled.is_err() {
            let mut state = self.state.borrow_mut();
            // A new client starts from the bootstrap servers, in case the brokers have moved.
            state.source = None;
            state.settings_due_ms = 0;
            state.stalls = Stalls::default();
            if self.is_promoted() {
                state.problems.clear();
            }
        }
        // The source of a promoted mirror is expected to go away.
        self.report(finished.err().or(polled.err().filter(|_| !self.is_promoted())));
    }

    fn report(&self, error: Option<ApiError>) {
        let error = error.map(|error| error.to_string());
        let mut state = self.state.borrow_mut();
        match &error {
            _ if error == state.error => {}
            Some(error) => tracing::warn!(mirror = self.name, error, "a mirror's poll failed"),
            None => tracing::info!(mirror = self.name, "a mirror's polls no longer fail"),
        }
        state.error = error;
    }

    async fn poll(&self) -> Result<(), ApiError> {
        // These need no source, so they also run after the source is lost.
        self.recall_groups().await;
        self.apply_pending().await;
        let found = self.discover(&|_| false).await?;
        let copies = self.copies();
        let mut partitions = [&copies[..], &found.promoted].concat();
        partitions.sort();
        let snapshot = Rc::new(self.read_source(&found, partitions).await?);
        if snapshot.ends.is_empty() && copies.iter().any(|at| found.leaders.contains_key(at)) {
            return Err(found.source.error("read the partitions of", "no leader responds"));
        }
        Box::pin(self.sync_queue_settings(&found.source, &snapshot, false)).await;
        self.remember(&snapshot, &found.source.mirror)?;

        let local = self.local.offsets(&copies).await;
        self.state.borrow_mut().stalls.on_poll(monotonic_ms(), &copies, &snapshot.ends, &local);
        let stuck =
            Vec::from_iter(copies.into_iter().filter(|at| self.state.borrow().stalls.is_stuck(at)));
        let reports = self.local.progress(&self.name, &stuck).await;
        let failing = reports.iter().filter(|it| it.error.is_some());
        let failing = failing.map(|it| TopicPartition::new(it.topic.as_str(), it.partition));
        self.state.borrow_mut().stalls.failing.extend(failing);
        self.apply_pending().await;
        if found.source.mirror.state == MirrorState::Running
            && self.state.borrow().pending.is_none()
        {
            self.delete_groups(&snapshot).await;
        }
        self.report_problems(self.describe(reports, Some(&snapshot), &local)?.all_differences());
        Ok(())
    }

    fn remember(&self, snapshot: &Rc<Snapshot>, mirror: &Mirror) -> Result<(), ApiError> {
        let image = self.local.host.image();
        let filter = Filter::new(&mirror.options.groups)?;
        let state = &mut *self.state.borrow_mut();
        state.ends.retain_topics(|name| image.topic(name).is_some());
        state.writes.retain_topics(|name| image.topic(name).is_some());
        state.groups.extend(snapshot.groups.iter().map(|it| (it.id.clone(), it.clone())));
        state.groups.retain(|id, group| {
            filter.selects(id) && group.positions.keys().any(|at| image.topic(&at.topic).is_some())
        });
        state.copied.retain_groups(|id| state.groups.contains_key(id));
        state.local_groups.retain(|id, _| state.groups.contains_key(id));
        state.latest = Some(Rc::clone(snapshot));
        match &mut state.pending {
            Some(pending) => {
                let pending = Rc::make_mut(pending);
                pending.groups.retain(|group| filter.selects(&group.id));
                // An end that was unknown can be read at any later time.
                for (at, end) in &snapshot.ends {
                    pending.ends.entry(at.clone()).or_insert(*end);
                }
            }
            None if mirror.state == MirrorState::Paused => {}
            None => state.pending = Some(Rc::clone(snapshot)),
        }
        Ok(())
    }

    fn report_problems(&self, mut problems: Vec<Difference>) {
        problems.retain(|it| it.attention >= Attention::Warning);
        let mut state = self.state.borrow_mut();
        let new = problems.iter().filter(|it| !state.problems.contains(&it.name()));
        let new = abbreviate(&Vec::from_iter(new.map(ToString::to_string)));
        if !new.is_empty() {
            tracing::warn!(mirror = self.name, problems = new, "a mirror differs from its source");
        }
        state.problems = problems.iter().map(Difference::name).collect();
    }

    /// Brings the topics, their settings and the ACLs up to date, if the mirror runs. The settings
    /// of `is_urgent` topics are read even if they are not due.
    pub(super) async fn discover(
        &self,
        is_urgent: &dyn Fn(&str) -> bool,
    ) -> Result<Discovered, ApiError> {
        let mirror = self.mirror()?;
        let known = self.state.borrow().source.clone().filter(|it| it.mirror == mirror);
        let source = match known {
            Some(source) => source,
            None => self.local.connect(&mirror).await?,
        };
        self.state.borrow_mut().source = Some(source.clone());
        let mut metadata = source.metadata(None).await?;

        // Only a request by name tells a deleted topic from one that is now hidden.
        let image = self.local.host.image();
        let topics = image.topics_of_mirror(&self.name);
        let copies = topics.filter(|it| it.state == TopicState::Mirroring);
        let mut unlisted: BTreeSet<_> = copies.map(|it| it.name.clone()).collect();
        for name in metadata.topics.iter().filter_map(|it| it.name.as_ref()) {
            unlisted.remove(name.as_str());
        }
        if !unlisted.is_empty() {
            metadata.topics.extend(source.metadata(Some(Vec::from_iter(unlisted))).await?.topics);
        }
        let filter = Filter::new(&mirror.options.topics)?;
        let compare = || {
            let image = self.local.host.image();
            let discovery = &mut self.state.borrow_mut().discovery;
            discovery.on_metadata(monotonic_ms(), &image, &self.name, &filter, &metadata.topics)
        };
        let leaders = leaders_in(&metadata);
        let mut found = compare();
        if mirror.state == MirrorState::Running {
            let deleted = Vec::from_iter(found.deleted.iter().flat_map(|it| it.partitions.clone()));
            let ends = source.offsets(&leaders, &deleted, LATEST).await;
            let rolled_back = found.deleted.iter().filter(|it| it.is_rolled_back(&ends));
            let resumed_topics = Vec::from_iter(rolled_back.map(|it| it.entry.name.to_string()));
            if !resumed_topics.is_empty() {
                let update = Box::new(MirrorUpdate { resumed_topics, ..MirrorUpdate::default() });
                self.local
                    .host
                    .change(MirrorChange::Update { name: self.name.clone(), update })
                    .await?;
                found = compare();
            }
            self.follow(&source, &mut found, is_urgent).await?;
        } else if mirror.state == MirrorState::Paused {
            self.report_new_topics(&found);
        }
        Box::pin(self.forget_returned(&source, &mut found)).await;
        let brokers = metadata.brokers.iter().map(|it| BrokerId(it.node_id.0)).collect();
        Ok(Discovered { source, brokers, leaders, promoted: found.promoted })
    }

    /// Stops watching the promoted topics that the source now copies from here. Their new records
    /// would look like those of a forgotten producer.
    async fn forget_returned(&self, source: &Source, found: &mut Comparison) {
        if !found.overtaken.is_subset(&self.state.borrow().returned) {
            let copies =
                ottla_runtime::timeout(DESCRIBE_TIMEOUT, self.local.copies_in(source)).await;
            self.state.borrow_mut().returned.extend(copies.unwrap_or_default());
        }
        let state = &mut *self.state.borrow_mut();
        state.returned.retain(|name| found.overtaken.contains(name));
        state.ends.retain_topics(|name| !state.returned.contains(name));
        found.promoted.retain(|at| !state.returned.contains(&*at.topic));
    }

    /// Reports the promoted topics that have gone back to the source, where their applications now
    /// write without a copy here.
    async fn unfollowed(&self, source: &Source, found: &Comparison) -> Vec<Difference> {
        let gone_back = found.in_both.iter().filter(|(name, is_recreated)| {
            **is_recreated || self.state.borrow().returned.contains(*name)
        });
        let mut names = Vec::from_iter(gone_back.map(|(name, _)| name));
        if !names.is_empty() {
            let copies =
                ottla_runtime::timeout(DESCRIBE_TIMEOUT, self.local.copies_in(source)).await;
            names.retain(|name| copies.as_ref().is_some_and(|it| !it.contains(*name)));
        }
        let what =
            "is promoted here, and writable in the source again: the mirror does not copy it";
        let advice = format!(
            "if the source has all its records, delete it here to copy it afresh; or leave it out \
             with `ottla mirror update {} --exclude-topic`",
            self.name
        );
        let difference = |name: &String| {
            let missing = Difference::of_topic(DifferenceKind::MissingTopics, name, what);
            missing.attention(Attention::Warning).advice(advice.clone())
        };
        names.into_iter().map(difference).collect()
    }

    /// Records the topics that a paused mirror has `found`, but does not create.
    fn report_new_topics(&self, found: &Comparison) {
        const WHAT: &str = "is not copied while the mirror is paused";
        let image = self.local.host.image();
        let mut state = self.state.borrow_mut();
        state.discovered.retain(|it| it.what != WHAT);
        for topic in found.topics.iter().filter(|it| image.topic(&it.name).is_none()) {
            let missing = Difference::of_topic(DifferenceKind::MissingTopics, &topic.name, WHAT);
            state.discovered.push(missing.attention(Attention::Warning));
        }
    }

    /// Applies what a discovery has `found`, and records what still differs.
    async fn follow(
        &self,
        source: &Source,
        found: &mut Comparison,
        is_urgent: &dyn Fn(&str) -> bool,
    ) -> Result<(), ApiError> {
        for stop in std::mem::take(&mut found.stops) {
            self.stop_topic(stop).await?;
        }
        let image = self.local.host.image();
        let deleted = found.deleted.iter().filter(|it| image.topic(&it.entry.name).is_none());
        let mut differences = Vec::from_iter(deleted.map(|it| it.difference()));
        differences.extend(Box::pin(self.unfollowed(source, found)).await);
        match self.sync_acls(source, found).await {
            Ok(notes) => differences.extend(notes),
            Err(error) => {
                let unknown =
                    Difference::of_mirror(DifferenceKind::Acls, &self.name, error.to_string());
                differences.push(unknown.effect(Effect::Waits).attention(Attention::Error));
                // No record may be readable without its ACLs.
                let new = found.topics.extract_if(.., |it| image.topic(&it.name).is_none());
                for topic in Vec::from_iter(new) {
                    found.skip(&topic.name, "it waits for the source's ACLs", true);
                }
            }
        }
        self.keep_topics_to_read(found, is_urgent);
        source.add_settings(found).await?;
        found.topics.retain(|topic| !topic.is_synced(&image));
        let outcome = self.local.sync_topics(&source.mirror, &found.topics, false).await?;
        for topic in outcome.topics.iter().filter(|it| !it.skipped_settings.is_empty()) {
            let settings = topic.skipped_settings.join(", ");
            tracing::warn!(topic = topic.name, settings, "cannot copy some source settings");
        }
        let copies = image
            .topics_of_mirror(&self.name)
            .filter(|it| it.state.is_copy() && it.adoption.is_none());
        // An adopted topic has only just got its settings.
        let synced = self.local.host.image();
        for topic in copies.filter(|it| !synced.topic_config(&it.name).contains_key("retention.ms"))
        {
            let what = "has no retention.ms from the source, so this cluster's default applies \
                        after its promotion";
            let unknown = Difference::of_topic(DifferenceKind::Settings, &topic.name, what);
            let unknown = unknown.effect(Effect::Refuses).attention(Attention::Warning);
            differences.push(unknown.advice("set it for this topic"));
        }
        let skipped = found.skipped.drain(..).chain(outcome.skipped);
        let mut state = self.state.borrow_mut();
        state.skipped = skipped.filter(|it| it.is_error).collect();
        state.discovered = differences;
        Ok(())
    }

    /// Leaves out the topics that need no change unless their settings have, if those are not due.
    fn keep_topics_to_read(&self, found: &mut Comparison, is_urgent: &dyn Fn(&str) -> bool) {
        let mut state = self.state.borrow_mut();
        if monotonic_ms() >= state.settings_due_ms {
            let interval_ms = found.topics.len() as u64 * SETTINGS_MS_PER_TOPIC;
            state.settings_due_ms = monotonic_ms() + interval_ms.min(MAX_SETTINGS_MS);
            return;
        }
        let image = self.local.host.image();
        let failed: BTreeSet<&str> = state.skipped.iter().map(|it| it.name.as_str()).collect();
        found.topics.retain(|topic| {
            is_urgent(&topic.name)
                || failed.contains(&*topic.name)
                || !topic.has_synced_partitions(&image)
        });
    }

    async fn stop_topic(&self, stop: MirrorChange) -> Result<(), ApiError> {
        if let MirrorChange::StopTopic { topic_id, reason } = &stop
            && let Some(topic) = self.local.host.image().topic_by_id(*topic_id)
        {
            tracing::warn!(mirror = self.name, topic = %topic.name, reason, "mirroring stopped");
        }
        self.local.host.change(stop).await.map(drop)
    }

    /// Copies the source's ACLs, also for the new topics that were `found`. Reports those that
    /// cover local topics, and those that only this cluster has.
    async fn sync_acls(
        &self,
        source: &Source,
        found: &Comparison,
    ) -> Result<Vec<Difference>, ApiError> {
        if !source.mirror.options.acls {
            return Ok(Vec::new());
        }
        let acls = source.acls().await?;
        let _alone = self.local.copying_acls.lock().await;
        let image = self.local.host.image();
        let new = found.topics.iter().map(|it| &*it.name).filter(|it| image.topic(it).is_none());
        let selection = Scope::of(&image, &source.mirror, new).select(acls)?;
        let mut notes = selection.differences(&self.name);
        let acls = selection.acls;
        let comparison = AclComparison::of(&image, &source.mirror, &acls);
        if !comparison.is_synced() {
            let count = acls.len();
            if count > 0 {
                self.local.host.check_first_acl()?;
            }
            let mirror = Arc::clone(&source.mirror);
            self.local.host.change(MirrorChange::SyncAcls { mirror, acls }).await?;
            tracing::info!(mirror = self.name, count, "copied the source's ACLs");
        }
        let only_here = Vec::from_iter(comparison.only_here.iter().map(ToString::to_string));
        notes.extend((!only_here.is_empty()).then(|| {
            let what = format!("only this cluster has these ACLs: {}", abbreviate(&only_here));
            Difference::of_mirror(DifferenceKind::Acls, &self.name, what)
                .attention(Attention::Note)
                .advice("if the source has revoked them, remove them with `ottla acls --remove`")
        }));
        Ok(notes)
    }
}

fn leaders_in(metadata: &MetadataResponse) -> BTreeMap<TopicPartition, BrokerId> {
    let mut leaders = BTreeMap::new();
    for topic in &metadata.topics {
        let Some(name) = &topic.name else { continue };
        for it in topic.partitions.iter().filter(|it| it.leader_id.0 >= 0) {
            leaders.insert(
                TopicPartition::new(name.as_str(), it.partition_index),
                BrokerId(it.leader_id.0),
            );
        }
    }
    leaders
}
