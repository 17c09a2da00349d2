//! Finds the moves in progress, cancels those of the balancer that cannot complete, and notices
//! those that stall or that somebody else has ended.

use std::collections::BTreeMap;

use ottla_metadata::reports::ReportedMove;
use ottla_metadata::{BalancerChange, MoveReason};
use ottla_wire::base::{BrokerId, TopicId, TopicPartition};

use crate::obstacle::{Obstacle, Obstacles};
use crate::survey::Survey;
use crate::{Action, DirMove, Mode};

/// A move has stalled if it has come no closer to its end for this long.
const STALL_MS: u64 = 5 * 60 * 1_000;

/// A move in progress.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) partition: TopicPartition,
    /// `None` unless the balancer has started it.
    pub(crate) reason: Option<MoveReason>,
    pub(crate) from: Vec<i32>,
    /// The balancer's own moves have exactly one.
    pub(crate) to: Vec<i32>,
    /// The new log directory, if the replica stays on its broker.
    pub(crate) dir: Option<String>,
    pub(crate) copied: Option<u64>,
}

impl Running {
    /// The moves that the metadata and the reports show.
    pub(crate) fn all(survey: &Survey<'_>) -> Vec<Self> {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
        let reassignments = survey.planner.moving.iter().map(|at| {
            let to = ids(&survey.state(at).adding_replicas);
            Self {
                partition: at.clone(),
                reason: survey.image.move_reason(survey.version(at).topic_id, at.partition),
                from: ids(&survey.state(at).removing_replicas),
                copied: to.iter().map(|id| survey.size_on(at, *id)).min().flatten(),
                to,
                dir: None,
            }
        });
        let mut all: Vec<_> = reassignments.collect();
        for (broker, dirs) in survey.reports {
            for dir in dirs.iter().flatten() {
                let moves = dir.futures.iter().map(|future| Self {
                    partition: future.log.partition(),
                    reason: future.reason,
                    from: vec![broker.0],
                    to: vec![broker.0],
                    dir: Some(dir.path.clone()),
                    copied: Some(future.log.bytes),
                });
                all.extend(moves.filter(|it| survey.placement.contains_key(&it.partition)));
            }
        }
        all
    }

    /// The broker from which the records are read; -1 if there is none.
    pub(crate) fn source(&self, survey: &Survey<'_>) -> i32 {
        if self.dir.is_some() { self.to[0] } else { survey.state(&self.partition).leader.0 }
    }

    pub(crate) fn bytes(&self, survey: &Survey<'_>) -> Option<u64> {
        survey.size_on(&self.partition, self.source(survey))
    }

    fn remaining(&self, survey: &Survey<'_>) -> Option<u64> {
        Some(self.bytes(survey)?.saturating_sub(self.copied.unwrap_or(0)))
    }

    pub(crate) fn report(&self, survey: &Survey<'_>) -> ReportedMove {
        let place = |ids: &[i32], dir: Option<&String>| {
            let ids = ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
            match dir {
                Some(path) => format!("{ids}:{path}"),
                None if ids.is_empty() => "-".to_owned(),
                None => ids,
            }
        };
        let old_dir = self.dir.as_ref().and_then(|_| survey.dir_of(&self.partition, self.to[0]));
        ReportedMove {
            topic: self.partition.topic.to_string(),
            partition: self.partition.partition,
            from: place(&self.from, old_dir.map(|dir| &dir.path)),
            to: place(&self.to, self.dir.as_ref()),
            reason: self.reason.map_or("requested", MoveReason::name).to_owned(),
            copied_bytes: self.copied,
            bytes: self.bytes(survey),
        }
    }

    /// Why one of the balancer's own moves must be cancelled, if it must.
    fn futility(&self, survey: &Survey<'_>) -> Option<&'static str> {
        let to = self.to[0];
        if self.dir.is_none() && survey.state(&self.partition).isr.contains(&BrokerId(to)) {
            return None;
        }
        if survey.is_dead(to) {
            return Some("the broker is dead");
        }
        if survey.image.is_cordoned(BrokerId(to)) {
            return Some("the broker is cordoned");
        }
        let dir = match &self.dir {
            Some(path) => survey.planner.dirs.get(&to)?.iter().find(|dir| dir.path == *path),
            None => survey.dir_of(&self.partition, to),
        };
        (!dir?.has_room_for(self.remaining(survey)?)).then_some("the disk has filled up")
    }

    fn cancellation(&self, survey: &Survey<'_>) -> Option<Action> {
        if self.dir.is_none() {
            return Some(Action::Change(BalancerChange::Cancel(survey.version(&self.partition))));
        }
        let present = survey.dir_of(&self.partition, self.to[0])?;
        let stay = DirMove::new(&self.partition, &present.path, self.reason?);
        Some(Action::MoveToDir(BrokerId(self.to[0]), stay))
    }
}

/// One of the balancer's moves, as of the last round.
#[derive(Debug)]
struct Watched {
    topic_id: TopicId,
    to: i32,
    dir: Option<String>,
    least_remaining: u64,
    progressed_ms: u64,
}

/// What the balancer remembers of its moves between rounds.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    moves: BTreeMap<TopicPartition, Watched>,
    /// No move starts until then, because an operator has cancelled one.
    pub(crate) paused_until_ms: u64,
    /// The same for the moves within each broker, which may also have failed.
    pub(crate) dirs_paused_until_ms: BTreeMap<i32, u64>,
}

impl Watch {
    /// Remembers a move of the balancer, and returns when it last made progress.
    pub(crate) fn remember(&mut self, survey: &Survey<'_>, running: &Running) -> u64 {
        let watched = self.moves.entry(running.partition.clone()).or_insert_with(|| Watched {
            topic_id: survey.version(&running.partition).topic_id,
            to: running.to[0],
            dir: running.dir.clone(),
            least_remaining: u64::MAX,
            progressed_ms: survey.now_ms,
        });
        if let Some(less) = running.remaining(survey).filter(|it| *it < watched.least_remaining) {
            watched.least_remaining = less;
            watched.progressed_ms = survey.now_ms;
        }
        watched.progressed_ms
    }

    /// Checks the balancer's own moves among `running`.
    pub(crate) fn review(
        &mut self,
        survey: &Survey<'_>,
        running: &[Running],
        obstacles: &mut Obstacles,
        actions: &mut Vec<Action>,
    ) {
        let mut ended = std::mem::take(&mut self.moves);
        for it in running {
            let watched = ended.remove_entry(&it.partition);
            survey.damage(&it.partition).into_iter().for_each(|damage| obstacles.add(damage));
            if it.reason.is_none() {
                continue;
            }
            if let Some(why) = it.futility(survey).filter(|_| survey.config.mode > Mode::Off) {
                let text =
                    format!("cancelling the move of {} to {}: {why}", it.partition, it.to[0]);
                actions.push(Action::Log(text));
                actions.extend(it.cancellation(survey));
                continue;
            }
            self.moves.extend(watched);
            if survey.now_ms >= self.remember(survey, it) + STALL_MS {
                obstacles.add(Obstacle::Stalled(it.partition.clone()));
            }
        }
        self.dirs_paused_until_ms.retain(|_, until_ms| *until_ms > survey.now_ms);
        ended.iter().for_each(|(at, watched)| self.on_ended(survey, at, watched));
    }

    fn on_ended(&mut self, survey: &Survey<'_>, at: &TopicPartition, watched: &Watched) {
        if survey.image.topic_by_id(watched.topic_id).is_none() {
            return;
        }
        let until_ms = survey.now_ms.saturating_add(survey.config.dead_broker_ms);
        match &watched.dir {
            None if !survey.placement[at].contains(&watched.to) => {
                // A broker whose disk fills cancels its copies itself, and healing must go on.
                let bytes = survey.size_on(at, survey.state(at).leader.0).unwrap_or(0);
                let dirs = survey.planner.dirs.get(&watched.to);
                if dirs.into_iter().flatten().all(|dir| dir.has_room_for(bytes)) {
                    self.paused_until_ms = until_ms;
                }
            }
            Some(path) if survey.dir_of(at, watched.to).is_some_and(|dir| dir.path != *path) => {
                self.dirs_paused_until_ms.insert(watched.to, until_ms);
            }
            _ => {}
        }
    }
}
