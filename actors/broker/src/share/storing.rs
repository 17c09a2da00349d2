//! Keeps the stored state in step: one write at a time, and checks that nobody has replaced it.

use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_partition::{Changes, Exits};
use ottla_coordinator::share_state::{StateSummary, StateWrite};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Bug, Tick};
use ottla_wire::codec::reason;

use super::{Env, Event, QUIET_TICK_MS, Queue, RETRY_MS, TICK_MS};

/// How often a share partition in use looks for a reset or a deletion of its state.
const CHECK_INTERVAL_MS: u64 = 5_000;

type Confirmation = ReplyPort<Result<(), ResponseError>>;

#[derive(Default)]
pub(super) struct Store {
    pub(super) state_epoch: i32,
    write: Option<Write>,
    /// The acknowledgements whose changes go into the next write.
    unwritten: Vec<Confirmation>,
    /// How often the state was doubted, and how many of those doubts a check has dispelled.
    doubts: u64,
    dispelled: u64,
    /// The doubts that the check in flight covers.
    checking: Option<u64>,
    check_at_ms: u64,
}

struct Write {
    changes: Changes,
    confirmations: Vec<Confirmation>,
    /// `None` while it is in flight.
    send_at_ms: Option<u64>,
    has_failed: bool,
}

impl Store {
    pub(super) fn new(now: Tick, state_epoch: i32) -> Self {
        Self { state_epoch, check_at_ms: now.monotonic_ms + CHECK_INTERVAL_MS, ..Self::default() }
    }

    pub(super) fn confirm_when_committed(&mut self, reply: Confirmation) {
        if Bug::ShareAckNotStored.is_planted() {
            return reply.send(Ok(()));
        }
        self.unwritten.push(reply);
    }

    pub(super) fn is_clean(&self) -> bool {
        self.write.is_none()
    }

    /// Suspends deliveries until the state is known to be current.
    pub(super) fn doubt(&mut self) {
        (self.doubts, self.check_at_ms) = (self.doubts + 1, 0);
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.dispelled < self.doubts
    }

    /// Whether the outcome of a delivery could be stored.
    pub(super) fn is_usable(&self) -> bool {
        !self.is_in_doubt() && !self.write.as_ref().is_some_and(|it| it.has_failed)
    }

    /// Returns `None` if the state was reset or deleted, or has a newer leader.
    pub(super) fn on_checked(
        &mut self,
        env: &Env,
        now: Tick,
        result: Result<StateSummary, ResponseError>,
    ) -> Option<()> {
        let covered = self.checking.take()?;
        let Ok(stored) = result else {
            self.check_at_ms = now.monotonic_ms + TICK_MS;
            return Some(());
        };
        self.dispelled = covered;
        (stored.state_epoch == self.state_epoch && stored.leader_epoch <= env.source.epoch)
            .then_some(())
    }
}

impl Queue {
    pub(super) fn check_epoch(&mut self, env: &Env, now: Tick, has_fetches: bool) {
        let store = &mut self.store;
        // A reset needs an empty group, and a new session casts doubt. So fetches that merely wait
        // need a check only for a member that has outlived its removal.
        let is_urgent = store.is_in_doubt() || !self.machine.is_at_rest();
        let at_ms = store.check_at_ms + if is_urgent { 0 } else { QUIET_TICK_MS };
        if (is_urgent || has_fetches) && store.checking.is_none() && now.monotonic_ms >= at_ms {
            store.checking = Some(store.doubts);
            store.check_at_ms = now.monotonic_ms + CHECK_INTERVAL_MS;
            let port = env.port();
            env.shares.persister().summary(&env.key, |it| port.send(Some(Event::Checked(it))));
        }
    }

    /// Starts the next write, or returns when a failed one is due again.
    pub(super) fn write(&mut self, env: &Env, now: Tick) -> Option<u64> {
        let store = &mut self.store;
        if store.write.is_none() {
            let Some(changes) = self.machine.take_changes() else {
                store.unwritten.drain(..).for_each(|reply| reply.send(Ok(())));
                return None;
            };
            let confirmations = std::mem::take(&mut store.unwritten);
            store.write =
                Some(Write { changes, confirmations, send_at_ms: Some(0), has_failed: false });
        }
        let write = store.write.as_mut()?;
        if write.send_at_ms.take_if(|at_ms| *at_ms <= now.monotonic_ms).is_some() {
            let delta = StateWrite {
                state_epoch: store.state_epoch,
                leader_epoch: env.source.epoch,
                start_offset: write.changes.start_offset,
                ranges: write.changes.ranges.clone(),
            };
            let port = env.port();
            env.shares.persister().write(&env.key, delta, |it| port.send(Some(Event::Written(it))));
        }
        write.send_at_ms
    }

    /// Returns the records that the write has finished, or `None` if it was fenced.
    pub(super) fn on_written(
        &mut self,
        env: &Env,
        now: Tick,
        result: Result<(), ResponseError>,
    ) -> Option<Exits> {
        let mut write = self.store.write.take()?;
        match result {
            Ok(()) => {
                write.confirmations.into_iter().for_each(|reply| reply.send(Ok(())));
                let exits = write.changes.exits;
                self.machine.on_committed(now, write.changes);
                Some(exits)
            }
            Err(ResponseError::FencedLeaderEpoch | ResponseError::FencedStateEpoch) => None,
            Err(error) => {
                if !write.has_failed {
                    let why = reason(error);
                    env.warn(format_args!("cannot write the share state, delivery paused: {why}"));
                }
                let waiting = write.confirmations.drain(..).chain(self.store.unwritten.drain(..));
                waiting.for_each(|reply| reply.send(Err(error)));
                let send_at_ms = Some(now.monotonic_ms + RETRY_MS);
                self.store.write = Some(Write { send_at_ms, has_failed: true, ..write });
                Some(Exits::default())
            }
        }
    }
}
