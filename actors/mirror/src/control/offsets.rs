//! Applies the source's group offsets to this cluster, each group by itself.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use ottla_client::ClientError;
use ottla_coordinator::group::COPY_RENEWAL_MS;
use ottla_metadata::mirror::GroupPosition;
use ottla_wire::base::TopicPartition;

use super::local::Local;
use super::poll::Poller;
use crate::groups::{self, CONCURRENT_GROUPS};
use crate::machine::compare::topics_of;
use crate::machine::ends::LocalOffsets;
use crate::machine::offsets::{Group, LocalGroup, Positions, Snapshot, Targets};
use crate::offset_fetch::Fetched;

/// The most groups whose local offsets are read before they are written. A longer time between
/// the two would let a commit in this cluster go unseen.
const GROUPS_PER_STEP: usize = 500;
/// For how long the source must lack a group before its copy is deleted. Offsets also vanish with
/// their topic, whose copy then stops within this time and keeps them.
const DELETION_DELAY_MS: u64 = 10_000;

fn by_topic(positions: &Positions) -> Vec<Positions> {
    let part = |topic: String| {
        let of_topic = positions.iter().filter(|(at, _)| *at.topic == *topic);
        of_topic.map(|(at, it)| (at.clone(), it.clone())).collect()
    };
    topics_of(positions.keys()).into_iter().map(part).collect()
}

impl Poller {
    /// Applies the waiting snapshot, unless a copy still holds it up.
    pub(super) async fn apply_pending(&self) {
        let Some(mut snapshot) = self.state.borrow().pending.as_deref().cloned() else { return };
        let image = self.local.host.image();
        snapshot.forget_deleted(&image);
        let targets = Targets::of(&image, &self.name, &snapshot.ends);
        let copies: Vec<_> =
            snapshot.partitions.iter().filter(|at| targets.is_copy(at)).cloned().collect();
        let local = self.local.offsets(&copies).await;
        if copies.iter().any(|at| self.state.borrow().stalls.holds_up(at, &snapshot.ends, &local)) {
            return;
        }
        self.state.borrow_mut().pending = None;
        self.apply(&snapshot, &local).await;
        self.state.borrow_mut().offsets_read_at_ms = Some(snapshot.read_at_ms);
    }

    /// Writes the offsets of `snapshot`, and records what each group then has here.
    pub(super) async fn apply(&self, snapshot: &Snapshot, local: &LocalOffsets) {
        let mut applied_ms = self.applied_ms.lock().await;
        let is_latest = snapshot.read_at_ms >= *applied_ms;
        *applied_ms = snapshot.read_at_ms.max(*applied_ms);
        let renews = snapshot.read_at_ms >= self.state.borrow().renewal_due_ms;
        if renews {
            let due_ms = snapshot.read_at_ms + COPY_RENEWAL_MS.unsigned_abs();
            self.state.borrow_mut().renewal_due_ms = due_ms;
        }
        for step in snapshot.groups.chunks(GROUPS_PER_STEP) {
            let mut fetched = groups::read_local(&self.local.admin, step).await;
            let targets = &Targets::of(&self.local.host.image(), &self.name, &snapshot.ends);
            let writes = step.iter().map(|group| {
                let fetched = fetched.remove(&group.id).unwrap_or(Err(ClientError::NotKnown));
                let group = group.within(targets, &snapshot.ends, &local.ends);
                async move {
                    let here = match fetched {
                        Ok(fetched) if group.is_share => {
                            self.apply_queue(&group, fetched, targets, is_latest).await
                        }
                        Ok(fetched) => {
                            if renews {
                                self.renew(&group, &fetched, targets).await;
                            }
                            self.apply_group(&group, fetched, targets, is_latest).await
                        }
                        Err(error) => LocalGroup {
                            failure: Some(format!("its offsets here cannot be read: {error}")),
                            ..LocalGroup::default()
                        },
                    };
                    self.state.borrow_mut().local_groups.insert(group.id, here);
                }
            });
            stream::iter(writes).buffer_unordered(CONCURRENT_GROUPS).collect::<()>().await;
        }
    }

    /// Commits the unchanged offsets of a group again. The next renewal repeats one that fails.
    async fn renew(&self, group: &Group, fetched: &Fetched, targets: &Targets) {
        let positions = targets.to_renew(group, &fetched.positions, &fetched.copied);
        if positions.is_empty() || !matches!(self.write(group, &positions).await, Ok(false)) {
            return;
        }
        // Its members here keep only the offsets of the topics that they subscribe to.
        for part in by_topic(&positions) {
            _ = self.write(group, &part).await;
        }
    }

    /// Only the latest snapshot may move a group back.
    async fn apply_group(
        &self,
        group: &Group,
        fetched: Fetched,
        targets: &Targets,
        is_latest: bool,
    ) -> LocalGroup {
        let Fetched { positions: local, copied } = fetched;
        // An earlier controller may have copied them, or a commit whose response was lost.
        self.state.borrow_mut().copied.on_written(group, copied);
        let mut here = LocalGroup::with(&local);
        let mut writes = self.state.borrow_mut().copied.on_local(group, &local, targets);
        writes.retain(|at, position| is_latest || here.offsets.get(at) < Some(&position.offset));
        let mut parts = vec![writes];
        while let Some(part) = parts.pop().filter(|it| !it.is_empty()) {
            match self.write(group, &part).await {
                Ok(true) => {
                    here.offsets.extend(LocalGroup::with(&part).offsets);
                    self.state.borrow_mut().copied.on_written(group, part);
                }
                // Its members here may subscribe to only some of the topics.
                Ok(false) if topics_of(part.keys()).len() > 1 => parts.extend(by_topic(&part)),
                Ok(false) => {
                    let why = "stop its members in this cluster until its offsets are copied";
                    here.failure = Some(why.to_owned());
                }
                Err(error) => here.failure = Some(format!("its offsets cannot be set: {error}")),
            }
        }
        here
    }

    async fn write(&self, group: &Group, positions: &Positions) -> Result<bool, ClientError> {
        let Local { admin, host, .. } = &*self.local;
        // Another broker may have taken over, and promoted the topics.
        if !host.has_lease() {
            return Err(ClientError::NotKnown);
        }
        groups::write(admin, group, positions).await
    }

    /// Finds the groups that earlier controllers have copied, which the source may not list.
    pub(super) async fn recall_groups(&self) {
        if self.state.borrow().has_recalled {
            return;
        }
        let (listed, error) = groups::list(&self.local.admin, &self.local.brokers()).await;
        let listed = Vec::from_iter(listed.into_values());
        let mut fetched = groups::read_local(&self.local.admin, &listed).await;
        let mut state = self.state.borrow_mut();
        state.has_recalled = error.is_none() && fetched.values().all(Result::is_ok);
        let image = self.local.host.image();
        let topics: BTreeSet<_> = image.topics_of_mirror(&self.name).map(|it| &it.name).collect();
        for Group { id, is_share, .. } in listed {
            let Some(Ok(Fetched { positions, mut copied })) = fetched.remove(&id) else { continue };
            state.local_groups.entry(id.clone()).or_insert_with(|| LocalGroup::with(&positions));
            copied.retain(|at, _| topics.contains(&at.topic));
            if !copied.is_empty() {
                let group =
                    Group { id: id.clone(), is_share, positions: copied, ..Group::default() };
                state.groups.entry(id).or_insert(group);
            }
        }
    }

    /// Deletes the groups that the source has deleted, if they have only this mirror's offsets.
    pub(super) async fn delete_groups(&self, snapshot: &Snapshot) {
        let Local { admin, host, .. } = &*self.local;
        let mut due = Vec::new();
        {
            let state = &mut *self.state.borrow_mut();
            state.absent_since_ms.retain(|id, _| snapshot.absent.contains(id));
            for id in &snapshot.absent {
                let since_ms =
                    state.absent_since_ms.entry(id.clone()).or_insert(snapshot.read_at_ms);
                if snapshot.read_at_ms >= *since_ms + DELETION_DELAY_MS
                    && due.len() < CONCURRENT_GROUPS
                {
                    due.extend(state.groups.remove(id));
                }
            }
        }
        let fetched = groups::read_local(admin, &due).await;
        let targets = Targets::of(&host.image(), &self.name, &snapshot.ends);
        let is_copy = |at| targets.is_copy(at) && snapshot.ends.contains_key(at);
        for (id, fetched) in &fetched {
            if let Ok(Fetched { positions, copied }) = fetched
                && !copied.is_empty()
                && positions.keys().all(|at| copied.contains_key(at) && is_copy(at))
                && host.has_lease()
                && admin.delete_group(id).await.is_ok()
            {
                tracing::info!(
                    mirror = self.name,
                    group = id,
                    "deleted a group, as the source has"
                );
            }
        }
    }

    /// Where the groups continue in `partitions`, according to the last poll.
    pub(super) fn positions(&self, partitions: &[TopicPartition]) -> Vec<GroupPosition> {
        let state = self.state.borrow();
        let mut positions = Vec::new();
        for (id, group) in &state.groups {
            let here = state.local_groups.get(id);
            let mut known = BTreeSet::from_iter(group.positions.keys());
            known.extend(here.into_iter().flat_map(|it| it.offsets.keys()));
            let read = known.into_iter().filter(|at| partitions.binary_search(at).is_ok());
            positions.extend(read.map(|at| GroupPosition {
                group: id.clone(),
                topic: at.topic.to_string(),
                partition: at.partition,
                offset: here.and_then(|it| it.offsets.get(at)).copied(),
            }));
        }
        positions
    }
}
