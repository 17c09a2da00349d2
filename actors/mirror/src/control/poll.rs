//! Polls one mirror's source for topics, settings, ACLs and group offsets, and applies them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_client::{ClientError, IsolationLevel};
use ottla_metadata::ApiError;
use ottla_metadata::acl::Acl;
use ottla_metadata::mirror::{Mirror, MirrorChange, MirrorState, SkippedTopic, TopicState};
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::local::{Local, partitions_of};
use crate::groups::{self, CONCURRENT_GROUPS};
use crate::machine::Offsets;
use crate::machine::discovery::Discovery;
use crate::machine::ends::SourceEnds;
use crate::machine::filter::Filter;
use crate::machine::offsets::{CopiedOffsets, Group, Snapshot, Targets};
use crate::source::Source;
use crate::{abbreviate, refusal};

/// The shortest and the longest pause between polls. In between, it is twice as long as a poll.
const MIN_PAUSE_MS: u64 = 2_000;
const MAX_PAUSE_MS: u64 = 15_000;

/// Follows the source of one mirror.
pub(super) struct Poller {
    pub(super) name: String,
    pub(super) local: Rc<Local>,
    pub(super) state: RefCell<State>,
    /// When the last applied snapshot was read. The lock keeps an older one from overtaking it.
    applied_ms: tokio::sync::Mutex<u64>,
    /// Held during the last steps of a promotion.
    pub(super) finishing: tokio::sync::Mutex<()>,
}

/// What the polls have found.
#[derive(Default)]
pub(super) struct State {
    /// The client of the source; none after a failed poll.
    pub(super) source: Option<Source>,
    discovery: Discovery,
    acls: Option<BTreeSet<Acl>>,
    copied: CopiedOffsets,
    /// The snapshot that waits for the copies. A newer one would have to wait longer.
    pending: Option<Rc<Snapshot>>,
    offsets_read_at_ms: Option<u64>,
    pub(super) ends: SourceEnds,
    pub(super) groups: BTreeSet<String>,
    pub(super) skipped: Vec<SkippedTopic>,
    pub(super) error: Option<String>,
}

/// A source that has just been compared with this cluster.
pub(super) struct Discovered {
    pub(super) source: Source,
    pub(super) brokers: Vec<BrokerId>,
    /// The partitions of promoted topics that the source still has.
    promoted: Vec<TopicPartition>,
}

impl Poller {
    pub(super) fn new(local: &Rc<Local>, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            local: Rc::clone(local),
            state: RefCell::default(),
            applied_ms: tokio::sync::Mutex::default(),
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

    pub(super) async fn run(self: Rc<Self>) {
        loop {
            let began_ms = monotonic_ms();
            let finished = Box::pin(self.finish_promotions()).await;
            let polled = Box::pin(self.poll()).await;
            let pause_ms = match polled {
                Ok(()) => (2 * (monotonic_ms() - began_ms)).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS),
                Err(_) => MIN_PAUSE_MS,
            };
            if polled.is_err() {
                // A new client starts from the bootstrap servers, in case the brokers have moved.
                self.state.borrow_mut().source = None;
            }
            // The source of a promoted mirror is expected to go away.
            self.report(finished.err().or(polled.err().filter(|_| !self.is_promoted())));
            sleep(Duration::from_millis(pause_ms)).await;
        }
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
        // This needs no source, so it also runs after the source is lost.
        let applied = self.apply_pending().await;
        let Discovered { source, brokers, promoted } = self.discover().await?;
        let image = self.local.host.image();
        let topics = image.topics_of_mirror(&self.name);
        let copies = partitions_of(&image, topics.filter(|it| it.state == TopicState::Mirroring));
        let mut partitions = [copies, promoted].concat();
        partitions.sort();

        let read_at_ms = monotonic_ms();
        let is_wanted = |at: &TopicPartition| partitions.binary_search(at).is_ok();
        let read = groups::read_source(&source, &brokers, &is_wanted).await?;
        let ends = self.read_ends(&source, &partitions).await;
        let silent = partitions.iter().filter(|at| !ends.contains_key(*at));
        let silent: Vec<_> = silent.map(ToString::to_string).collect();
        if !silent.is_empty() {
            return Err(source.error("read some partitions of", abbreviate(&silent)));
        }
        {
            let state = &mut *self.state.borrow_mut();
            state.ends.retain_topics(|name| image.topic(name).is_some());
            state.groups = read.groups.iter().map(|group| group.id.clone()).collect();
            if read.error.is_none() {
                state.copied.retain_groups(|id| state.groups.contains(id));
            }
            if state.pending.is_none() && source.mirror.state != MirrorState::Paused {
                state.pending = Some(Rc::new(Snapshot { read_at_ms, groups: read.groups, ends }));
            }
        }
        self.apply_pending().await?;
        read.error.map_or(applied, Err)
    }

    /// Brings the topics, their settings and the ACLs up to date, if the mirror runs.
    pub(super) async fn discover(&self) -> Result<Discovered, ApiError> {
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
        let mut found = self.state.borrow_mut().discovery.on_metadata(
            monotonic_ms(),
            &image,
            &self.name,
            &Filter::new(&mirror.options.topics)?,
            &metadata.topics,
        );
        if mirror.state == MirrorState::Running {
            for stop in std::mem::take(&mut found.stops) {
                self.stop_topic(stop).await?;
            }
            self.sync_acls(&source).await?;
            source.add_settings(&mut found).await?;
            found.topics.retain(|topic| !topic.is_synced(&image));
            let outcome = self.local.sync_topics(&mirror, &found.topics, false).await?;
            for topic in outcome.topics.iter().filter(|it| !it.skipped_settings.is_empty()) {
                let settings = topic.skipped_settings.join(", ");
                tracing::warn!(topic = topic.name, settings, "cannot copy some source settings");
            }
            if outcome.topics.iter().any(|it| image.topic(&it.name).is_none()) {
                // An ACL that covered only promoted topics may cover a new copy.
                self.state.borrow_mut().acls = None;
            }
            found.skipped.extend(outcome.skipped);
            self.report_skipped(found.skipped);
        }
        let brokers = metadata.brokers.iter().map(|it| BrokerId(it.node_id.0)).collect();
        Ok(Discovered { source, brokers, promoted: found.promoted })
    }

    async fn stop_topic(&self, stop: MirrorChange) -> Result<(), ApiError> {
        if let MirrorChange::StopTopic { topic_id, reason } = &stop
            && let Some(topic) = self.local.host.image().topic_by_id(*topic_id)
        {
            tracing::warn!(mirror = self.name, topic = %topic.name, reason, "mirroring stopped");
        }
        self.local.host.change(stop).await.map(drop)
    }

    fn report_skipped(&self, mut skipped: Vec<SkippedTopic>) {
        skipped.retain(|it| it.is_error);
        let mut state = self.state.borrow_mut();
        if skipped != state.skipped && !skipped.is_empty() {
            let all: Vec<_> =
                skipped.iter().map(|it| format!("{} ({})", it.name, it.reason)).collect();
            tracing::warn!(mirror = self.name, topics = abbreviate(&all), "cannot copy topics");
        }
        state.skipped = skipped;
    }

    async fn sync_acls(&self, source: &Source) -> Result<(), ApiError> {
        if !source.mirror.options.acls {
            return Ok(());
        }
        let acls = source.acls().await?;
        if self.state.borrow().acls.as_ref() != Some(&acls) {
            let mirror = Arc::clone(&source.mirror);
            self.local.host.change(MirrorChange::SyncAcls { mirror, acls: acls.clone() }).await?;
            tracing::info!(mirror = self.name, count = acls.len(), "copied the source's ACLs");
            // The change has no effect if the mirror was paused meanwhile.
            let is_applied = self.mirror()?.state == MirrorState::Running;
            self.state.borrow_mut().acls = is_applied.then_some(acls);
        }
        Ok(())
    }

    pub(super) async fn read_ends(
        &self,
        source: &Source,
        partitions: &[TopicPartition],
    ) -> Offsets {
        let ends = source.ends(partitions).await;
        let is_paused = source.mirror.state == MirrorState::Paused;
        self.state.borrow_mut().ends.on_offsets(monotonic_ms(), &ends, is_paused);
        ends
    }

    /// Applies the waiting snapshot, if the copies have reached it.
    async fn apply_pending(&self) -> Result<(), ApiError> {
        let Some(snapshot) = self.state.borrow().pending.clone() else { return Ok(()) };
        let targets = Targets::of(&self.local.host.image(), &self.name, &snapshot.ends);
        let copies: Vec<_> =
            snapshot.ends.keys().filter(|at| targets.is_copy(at)).cloned().collect();
        let stable = self.local.ends(&copies, IsolationLevel::ReadCommitted).await;
        if targets.have_reached(&snapshot.ends, &stable) {
            self.state.borrow_mut().pending = None;
            self.apply(&snapshot).await?;
            self.state.borrow_mut().offsets_read_at_ms = Some(snapshot.read_at_ms);
        }
        Ok(())
    }

    /// Writes the offsets of `snapshot`. Returns the groups that keep other offsets here.
    pub(super) async fn apply(&self, snapshot: &Snapshot) -> Result<Vec<String>, ApiError> {
        let mut applied_ms = self.applied_ms.lock().await;
        let is_latest = snapshot.read_at_ms >= *applied_ms;
        *applied_ms = snapshot.read_at_ms.max(*applied_ms);
        let targets = &Targets::of(&self.local.host.image(), &self.name, &snapshot.ends);
        let writes = snapshot.groups.iter().map(|group| async move {
            (&group.id, self.apply_group(group, targets, is_latest).await)
        });
        let mut writes = stream::iter(writes).buffered(CONCURRENT_GROUPS);
        let mut differing = Vec::new();
        let mut failed = Vec::new();
        while let Some((id, result)) = writes.next().await {
            match result {
                Ok(true) => {}
                Ok(false) => differing.push(id.clone()),
                Err(error) => failed.push(format!("{id} ({error})")),
            }
        }
        match failed.is_empty() {
            true => Ok(differing),
            false => Err(refusal(format!("cannot set group offsets: {}", abbreviate(&failed)))),
        }
    }

    /// Returns whether the group now has the source's offsets. Only the latest may move it back.
    async fn apply_group(
        &self,
        group: &Group,
        targets: &Targets,
        is_latest: bool,
    ) -> Result<bool, ClientError> {
        let Local { admin, host, .. } = &*self.local;
        let local = groups::read(admin, group).await?;
        // An earlier controller may have copied them, or a commit whose response was lost.
        if !self.state.borrow().copied.explains(group, &local) {
            let mut copied = groups::read_copied(admin, group).await?;
            // A share group's marks are read before its offsets, which a new member may move.
            copied.retain(|at, it| local.get(at).is_some_and(|before| before.offset == it.offset));
            self.state.borrow_mut().copied.on_written(group, copied);
        }
        let here = |at: &TopicPartition| local.get(at).map(|it| it.offset);
        let mut writes = self.state.borrow_mut().copied.on_local(group, &local, targets);
        writes.retain(|at, position| is_latest || here(at) < Some(position.offset));
        let mut kept = group.positions.iter().filter(|(at, _)| !writes.contains_key(*at));
        let is_equal = kept.all(|(at, position)| here(at) == Some(position.offset));
        if writes.is_empty() {
            return Ok(is_equal);
        }
        // Another broker may have taken over, and promoted the topics.
        if !host.has_lease() {
            return Err(ClientError::NotKnown);
        }
        let is_written = groups::write(admin, group, &writes).await?;
        if is_written {
            self.state.borrow_mut().copied.on_written(group, writes);
        }
        Ok(is_written && is_equal)
    }
}
