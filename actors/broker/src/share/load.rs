//! Loads the state of a share partition, and brings it in line with the log before any delivery.

use std::sync::{Arc, OnceLock};

use kafka_protocol::error::ResponseError;
use ottla_config::ShareOffsetReset;
use ottla_coordinator::share_state::{ShareKey, ShareState, StateChange, StateWrite};
use ottla_log::partition::{Isolation, PartitionError};
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::{Env, NOT_LEADER, Source};
use crate::partition::messages::{EpochEnd, ListOffset};
use crate::share_state::Persister;

/// The timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

type Outcome<T> = Result<T, ResponseError>;

pub(super) struct Loader {
    persister: Persister,
    key: ShareKey,
    source: Source,
    reset: ShareOffsetReset,
    latest: Arc<OnceLock<Offset>>,
}

/// Whether `state` knows of a record at or after `end`.
fn passes(state: &ShareState, end: Offset) -> bool {
    state.ranges.last().map_or(state.start_offset, |it| it.last.plus(1)) > end
}

impl Loader {
    pub(super) fn new(env: &Env) -> Self {
        let (persister, reset) = (env.shares.persister().clone(), env.config.offset_reset);
        let latest = Arc::clone(&env.latest);
        Self { latest, persister, key: env.key.clone(), source: env.source.clone(), reset }
    }

    pub(super) async fn load(self) -> Outcome<ShareState> {
        // Records that arrive while the state is still being created belong to the group.
        let latest = self.find(LATEST).await.ok().flatten();
        let latest = latest.map(|end| end.min(*self.latest.get_or_init(|| end)));
        let (reply, summary) = ReplyPort::oneshot();
        self.persister.summary(&self.key, |it| reply.send(it));
        let before = summary.await?;
        let epoch_end = self.end_of(before.leader_epoch).await?;
        // A read in the new epoch erases the evidence of a truncation, so it must come second.
        if let Some(end) = epoch_end.filter(|end| before.start_offset > *end || before.finished > 0)
        {
            let state = self.read_as(before.leader_epoch).await?;
            if state.state_epoch == before.state_epoch && passes(&state, end) {
                return self.truncate(state, end).await;
            }
        }
        let mut state = self.read().await?;
        if state.start_offset == Offset::NONE {
            state.start_offset = match self.initial_offset().await? {
                Some(offset) => offset,
                None => latest.ok_or(NOT_LEADER)?,
            };
            return self.write(state).await;
        }
        let log_end = self.source.view().ok_or(NOT_LEADER)?.bounds.log_end;
        let is_same =
            (before.state_epoch, before.start_offset) == (state.state_epoch, state.start_offset);
        let end = epoch_end.filter(|_| is_same).unwrap_or(log_end);
        match passes(&state, end) {
            true => self.truncate(state, end).await,
            false => Ok(state),
        }
    }

    async fn initial_offset(&self) -> Outcome<Option<Offset>> {
        match self.reset {
            ShareOffsetReset::Latest => Ok(None),
            ShareOffsetReset::Earliest => self.find(EARLIEST).await,
            ShareOffsetReset::ByDuration(ms) => {
                self.find(now().wall_ms.saturating_sub(ms).max(0)).await
            }
        }
    }

    /// Forgets the state from `end` on. The log has lost those records, and the new ones at their
    /// offsets must not count as finished.
    async fn truncate(&self, mut state: ShareState, end: Offset) -> Outcome<ShareState> {
        tracing::warn!(
            group = &*self.key.group,
            partition = %self.source.partition,
            "the share state is ahead of the log: delivering from offset {end} on again"
        );
        state.start_offset = state.start_offset.min(end);
        state.ranges.retain(|it| it.first < end);
        state.ranges.iter_mut().for_each(|it| it.last = it.last.min(end.plus(-1)));
        let (source, (reply, done)) = (self.source.clone(), ReplyPort::oneshot());
        let image = Arc::clone(&self.persister.host().image);
        self.persister.change(
            vec![(self.key.clone(), StateChange::Reset(state.start_offset))],
            move || source.partitions.leads(&image.load(), &source.partition, source.epoch),
            |it| reply.send(it),
        );
        done.await?;
        state.state_epoch = self.read().await?.state_epoch;
        self.write(state).await
    }

    async fn read(&self) -> Outcome<ShareState> {
        self.read_as(self.source.epoch).await
    }

    async fn read_as(&self, epoch: LeaderEpoch) -> Outcome<ShareState> {
        let (reply, state) = ReplyPort::oneshot();
        self.persister.read(&self.key, epoch, |it| reply.send(it));
        state.await
    }

    /// Stores `state` and reads it back, because an earlier attempt may have been stored too.
    async fn write(&self, state: ShareState) -> Outcome<ShareState> {
        let ShareState { state_epoch, start_offset, ranges } = state;
        let write =
            StateWrite { state_epoch, leader_epoch: self.source.epoch, start_offset, ranges };
        let (reply, done) = ReplyPort::oneshot();
        self.persister.write(&self.key, write, |it| reply.send(it));
        done.await?;
        let stored = Some(self.read().await?).filter(|it| it.state_epoch == state_epoch);
        stored.ok_or(ResponseError::FencedStateEpoch)
    }

    async fn find(&self, timestamp: i64) -> Outcome<Option<Offset>> {
        let (reply, found) = ReplyPort::oneshot();
        let (isolation, current_leader_epoch) = (Isolation::ReadUncommitted, self.source.epoch);
        let query =
            ListOffset { timestamp, isolation, current_leader_epoch, inspects: false, reply };
        self.source.send(query);
        Ok(found.await.map_err(PartitionError::code)?.map(|it| it.offset))
    }

    /// Where the records end that the leader of an earlier `epoch` can have known.
    async fn end_of(&self, epoch: LeaderEpoch) -> Outcome<Option<Offset>> {
        if !(0..self.source.epoch.0).contains(&epoch.0) {
            return Ok(None);
        }
        let (reply, found) = ReplyPort::oneshot();
        let query = EpochEnd { epoch, current_leader_epoch: self.source.epoch, reply };
        self.source.send(query);
        Ok(found.await.map_err(PartitionError::code)?.map(|(_, end)| end).filter(|it| it.0 >= 0))
    }
}
