//! Chooses the planned moves that start now.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::reports::ReportedMove;
use ottla_metadata::{BalancerChange, MoveReason};
use ottla_placement::{Move, Plan, Reason};
use ottla_wire::base::{BrokerId, TopicPartition};

use crate::brokers::Condition;
use crate::obstacle::{Obstacle, Obstacles};
use crate::running::{Running, Watch};
use crate::survey::Survey;
use crate::{Action, DirMove};

/// A broker takes part in this many moves at a time.
const MOVES_PER_BROKER: usize = 2;
/// It takes part in more while they are small, because each round costs a plan.
const SMALL_MOVES_PER_BROKER: usize = 16;
/// The size of such small moves together.
const SMALL_BYTES: u64 = 4 << 20;
/// The maximum number of preferred leaders that one round changes.
const MAX_REORDERS: usize = 1_000;

/// The moves in which one broker takes part.
#[derive(Clone, Copy, Default)]
struct Slots {
    moves: usize,
    /// How many of them replace a dead broker's replica. These do not queue behind the others.
    replacements: usize,
    bytes: u64,
}

impl Slots {
    fn admits(self, reason: MoveReason, bytes: u64) -> bool {
        let ahead = if reason == MoveReason::DeadBroker { self.replacements } else { self.moves };
        ahead < MOVES_PER_BROKER
            || self.moves < SMALL_MOVES_PER_BROKER && self.bytes + bytes <= SMALL_BYTES
    }
}

pub(crate) struct Schedule<'a> {
    survey: &'a Survey<'a>,
    watch: &'a mut Watch,
    /// Why moves that are not urgent wait, if they do.
    unrest: Option<Obstacle>,
    slots: BTreeMap<i32, Slots>,
    moving: BTreeSet<TopicPartition>,
}

impl<'a> Schedule<'a> {
    pub(crate) fn new(survey: &'a Survey<'a>, watch: &'a mut Watch, running: &[Running]) -> Self {
        let is_requested = |it: &Running| it.reason.is_none() && it.dir.is_none();
        let unrest = survey.conditions.keys().find_map(|id| unsettled(survey, *id));
        let unrest = unrest.or(running.iter().any(is_requested).then_some(Obstacle::OperatorMoves));
        let mut schedule =
            Self { survey, watch, unrest, slots: BTreeMap::new(), moving: BTreeSet::new() };
        running.iter().for_each(|it| schedule.occupy(it));
        schedule
    }

    fn occupy(&mut self, running: &Running) {
        self.moving.insert(running.partition.clone());
        let brokers = running.to.iter().copied().chain([running.source(self.survey)]);
        let brokers: BTreeSet<_> = brokers.collect();
        // A move that waits for a broker or a repair copies nothing, and must not hold up others.
        if brokers.iter().any(|id| !self.survey.image.is_alive(BrokerId(*id)))
            || self.survey.damage(&running.partition).is_some()
        {
            return;
        }
        for broker in brokers {
            let slots = self.slots.entry(broker).or_default();
            slots.moves += 1;
            slots.replacements += usize::from(running.reason == Some(MoveReason::DeadBroker));
            slots.bytes += running.bytes(self.survey).unwrap_or(SMALL_BYTES);
        }
    }

    /// Starts the moves of `plan` that may start, and returns them.
    pub(crate) fn start(
        mut self,
        plan: &Plan,
        obstacles: &mut Obstacles,
        actions: &mut Vec<Action>,
    ) -> Vec<Running> {
        let mut arrivals: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for planned in plan.moves.iter().filter(|it| !it.is_within_broker()) {
            arrivals.entry(&planned.partition).or_default().push(planned);
        }
        let mut moves: Vec<_> = plan.moves.iter().collect();
        moves.sort_by_cached_key(|it| (reason_of(it), self.survey.state(&it.partition).isr.len()));
        let mut started = Vec::new();
        for planned in moves {
            let reason = reason_of(planned);
            let arrival = match planned.is_within_broker() {
                true => planned,
                false => self.best_arrival(planned, &arrivals[&planned.partition]),
            };
            let running = Running {
                partition: planned.partition.clone(),
                reason: Some(reason),
                from: Vec::from_iter(planned.from),
                to: vec![arrival.to],
                dir: planned.dir.clone().filter(|_| planned.is_within_broker()),
                copied: Some(0),
            };
            if let Some(obstacle) = self.obstacle(&running, reason) {
                obstacles.add(obstacle);
            } else if self.has_slot(&running, reason) {
                self.launch(&running, arrival, reason, actions);
                started.push(running);
            }
        }
        if plan.moves.is_empty() && self.moving.is_empty() && self.unrest.is_none() {
            // Preferred leaders are spread last, when the replicas are where they stay.
            let reorders = plan.targets.iter().take(MAX_REORDERS);
            actions.extend(reorders.map(|(at, ids)| self.reassign(at, ids, MoveReason::Imbalance)));
        }
        started
    }

    /// A plan may replace several replicas of a partition, which move one by one. Returns the new
    /// replica that keeps the racks apart when only that of `planned` leaves.
    fn best_arrival<'m>(&self, planned: &'m Move, arrivals: &[&'m Move]) -> &'m Move {
        let rack = |id: i32| self.survey.image.broker(BrokerId(id)).map(|it| &it.rack);
        let replicas = &self.survey.placement[&planned.partition];
        let staying = || replicas.iter().filter(|id| Some(**id) != planned.from);
        let sharing = |it: &&Move| staying().filter(|id| rack(**id) == rack(it.to)).count();
        [planned].into_iter().chain(arrivals.iter().copied()).min_by_key(sharing).unwrap_or(planned)
    }

    fn obstacle(&self, wanted: &Running, reason: MoveReason) -> Option<Obstacle> {
        let at = &wanted.partition;
        let to = wanted.to[0];
        if wanted.dir.is_some() && self.watch.dirs_paused_until_ms.contains_key(&to) {
            return Some(Obstacle::DirMoveEnded(to));
        }
        // A broker that restarts again and again must not hold up urgent moves between others.
        match reason {
            MoveReason::DeadBroker | MoveReason::FullDisk => unsettled(self.survey, to),
            _ => self.unrest.clone().or_else(|| self.survey.damage(at)).or_else(|| {
                let state = self.survey.state(at);
                let is_behind =
                    |id: &BrokerId| !state.isr.contains(id) && !wanted.from.contains(&id.0);
                state.replicas.iter().any(is_behind).then(|| Obstacle::OutOfSync(at.clone()))
            }),
        }
    }

    fn has_slot(&self, wanted: &Running, reason: MoveReason) -> bool {
        // A size that was not reported is unknown, not zero.
        let Some(bytes) = wanted.bytes(self.survey) else { return false };
        let admits = |id: i32| {
            self.survey.planner.dirs.contains_key(&id)
                && self.slots.get(&id).is_none_or(|slots| slots.admits(reason, bytes))
        };
        !self.moving.contains(&wanted.partition)
            && admits(wanted.to[0])
            && admits(wanted.source(self.survey))
    }

    fn launch(
        &mut self,
        running: &Running,
        arrival: &Move,
        reason: MoveReason,
        actions: &mut Vec<Action>,
    ) {
        let at = &running.partition;
        self.occupy(running);
        let ReportedMove { from, to, .. } = running.report(self.survey);
        actions.push(Action::Log(format!("moving {at} from {from} to {to}: {}", reason.name())));
        if let Some(path) = &arrival.dir {
            actions.push(Action::MoveToDir(BrokerId(arrival.to), DirMove::new(at, path, reason)));
        }
        if running.dir.is_some() {
            // If it fails before the next round, it must not be started over and over.
            self.watch.remember(self.survey, running);
            return;
        }
        let replace = |id: &i32| if running.from.contains(id) { arrival.to } else { *id };
        let target: Vec<_> = self.survey.placement[at].iter().map(replace).collect();
        actions.push(self.reassign(at, &target, reason));
    }

    fn reassign(&self, at: &TopicPartition, target: &[i32], reason: MoveReason) -> Action {
        let target = target.iter().copied().map(BrokerId).collect();
        Action::Change(BalancerChange::Start { partition: self.survey.version(at), target, reason })
    }
}

/// The obstacle if a broker has just started, may come back, or has not reported.
pub(crate) fn unsettled(survey: &Survey<'_>, broker: i32) -> Option<Obstacle> {
    match *survey.conditions.get(&broker)? {
        Condition::Starting => Some(Obstacle::Starting(broker)),
        Condition::Down { dead_in_ms } => {
            survey.assigned.contains(&broker).then_some(Obstacle::Down { broker, dead_in_ms })
        }
        Condition::Dead => None,
        Condition::Settled => {
            let error = survey.reports.get(&BrokerId(broker))?.as_ref().err()?.clone();
            Some(Obstacle::NoReport { broker, error })
        }
    }
}

fn reason_of(planned: &Move) -> MoveReason {
    match planned.reason {
        Reason::DeadBroker | Reason::MissingReplica => MoveReason::DeadBroker,
        Reason::Drain => MoveReason::CordonedBroker,
        Reason::SharedRack => MoveReason::SharedRack,
        Reason::FullDisk => MoveReason::FullDisk,
        Reason::Spread => MoveReason::Imbalance,
    }
}
