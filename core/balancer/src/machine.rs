//! The state machine: when a round is due, and the steps of a round.

use std::collections::BTreeMap;

use ottla_metadata::reports::BalancerReport;
use ottla_metadata::{BalancerChange, COMMAND_RATE, ConfigResource, MetadataImage, MoveReason};
use ottla_placement::{Goal, Plan, Reason, Violation};
use ottla_wire::base::BrokerId;

use crate::brokers::Brokers;
use crate::config::BUSY_INTERVAL_MS;
use crate::obstacle::{Obstacle, Obstacles};
use crate::running::{Running, Watch};
use crate::schedule::{Schedule, unsettled};
use crate::survey::{Relieving, Survey};
use crate::{Action, Config, Mode, Reports, Round, Step};

/// How long a command may take from setting its rate to starting its moves.
const COMMAND_GRACE_MS: u64 = 10_000;

/// The balancer of one broker. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub struct Balancer {
    config: Config,
    brokers: Brokers,
    /// `None` while another broker runs the rounds.
    term: Option<Term>,
}

/// The state of an active balancer.
#[derive(Debug, Default)]
struct Term {
    began_ms: u64,
    next_round_ms: u64,
    /// The number of its reassignments at the last round. A round is due when that changes.
    own_moves: usize,
    /// Whether the last round has started any, which may end before they are counted.
    has_started_moves: bool,
    /// Whether any replica was moving at the last round.
    is_busy: bool,
    watch: Watch,
    relieving: Relieving,
    obstacles: Obstacles,
    /// Since when a command's rate has been set without any move that it could be meant for.
    unused_rate_since_ms: Option<u64>,
}

impl Balancer {
    /// Takes note of the current metadata. `is_active` says whether this broker runs the rounds.
    pub fn observe(&mut self, now_ms: u64, image: &MetadataImage, is_active: bool) -> Step {
        let has_changed = self.update(now_ms, image);
        if !is_active {
            self.term = None;
            return Step::Wait { ms: self.config.interval_ms };
        }
        let term = self.term.get_or_insert_with(|| Term::new(now_ms));
        let has_news =
            has_changed || term.has_started_moves || term.own_moves != image.balancer_move_count();
        if !has_news && now_ms < term.next_round_ms {
            return Step::Wait { ms: term.next_round_ms - now_ms };
        }
        let needs_reports = term.is_busy || now_ms >= term.settled_ms(&self.config);
        let brokers = image.brokers().filter(|it| needs_reports && it.is_active());
        Step::Round { brokers: brokers.map(|it| it.id).collect() }
    }

    /// Returns whether the settings or the brokers have changed.
    fn update(&mut self, now_ms: u64, image: &MetadataImage) -> bool {
        let previous = std::mem::replace(&mut self.config, Config::of(image));
        if let Some(term) = self.term.as_mut().filter(|_| previous != self.config) {
            // A new setting is the operator's word to go on after a cancellation.
            term.watch = Watch::default();
        }
        self.brokers.observe(now_ms, image) || previous != self.config
    }

    /// Runs the round that [`Self::observe`] has asked for. `image` must be newer than `reports`.
    pub fn round(&mut self, now_ms: u64, image: &MetadataImage, reports: &Reports) -> Round {
        self.update(now_ms, image);
        let config = &self.config;
        let term = self.term.get_or_insert_with(|| Term::new(now_ms));
        let round = term.round(Survey::new(now_ms, image, reports, config, &mut self.brokers));
        let longest_ms = if term.is_busy { BUSY_INTERVAL_MS } else { u64::MAX };
        let deadlines = self.brokers.deadlines(config).chain([term.settled_ms(config)]);
        let regular_ms = now_ms + config.interval_ms.min(longest_ms);
        term.next_round_ms = deadlines.filter(|it| *it > now_ms).fold(regular_ms, u64::min);
        round
    }
}

impl Term {
    fn new(now_ms: u64) -> Self {
        Self { began_ms: now_ms, ..Self::default() }
    }

    /// Until then, brokers that could not register for lack of a quorum may be about to.
    fn settled_ms(&self, config: &Config) -> u64 {
        self.began_ms.saturating_add(config.settle_ms)
    }

    fn round(&mut self, mut survey: Survey<'_>) -> Round {
        let mut actions = Vec::new();
        let mut obstacles = Obstacles::default();
        survey.add_dirs(&mut self.relieving);
        let mut violations = BTreeMap::from(Violation::NAMES.map(|name| (name, 0)));
        for violation in survey.planner.check(&survey.placement) {
            *violations.entry(violation.name()).or_default() += 1;
        }
        let mut running = Running::all(&survey);
        self.watch.review(&survey, &running, &mut obstacles, &mut actions);
        actions.extend(self.clear_unused_rate(&survey, &running));

        let plan = plan(&mut survey, violations.values().any(|it| *it > 0), &mut obstacles);
        let started = match self.halt(&survey) {
            Some(halt) if halt.is_alert() || !plan.moves.is_empty() => {
                obstacles.add(halt);
                Vec::new()
            }
            Some(_) => Vec::new(),
            None => Schedule::new(&survey, &mut self.watch, &running).start(
                &plan,
                &mut obstacles,
                &mut actions,
            ),
        };
        // Preferred leaders change after all moves, and are pending until a plan finds them spread.
        let queued = match plan.moves.len() {
            0 => plan.targets.len(),
            planned => planned - started.len(),
        };
        let is_reassignment =
            |it: &Action| matches!(it, Action::Change(BalancerChange::Start { .. }));
        self.has_started_moves = !started.is_empty() || actions.iter().any(is_reassignment);
        running.extend(started);
        self.end_relief(&plan, &running);
        self.own_moves = survey.image.balancer_move_count();
        self.is_busy = !running.is_empty();

        actions
            .extend(obstacles.new_alerts(&self.obstacles).map(|it| Action::Alert(it.to_string())));
        let listed = running.iter().take(BalancerReport::MAX_LISTED);
        let report = BalancerReport {
            mode: survey.config.mode.name().to_owned(),
            moving: running.len(),
            moves: listed.map(|it| it.report(&survey)).collect(),
            queued,
            obstacles: obstacles.report(),
        };
        self.obstacles = obstacles;
        Round { actions, report, violations }
    }

    /// Why no move at all may start, if none may.
    fn halt(&self, survey: &Survey<'_>) -> Option<Obstacle> {
        // A lost broker stops counting once its replicas have been replaced.
        let down = survey.assigned.iter().filter(|id| !survey.conditions[*id].is_up()).count();
        let all = down + survey.conditions.values().filter(|it| it.is_up()).count();
        if down * 3 > all && survey.config.mode > Mode::Off {
            Some(Obstacle::TooManyDown { down, all })
        } else if survey.now_ms < self.settled_ms(survey.config) {
            Some(Obstacle::NewlyActive)
        } else {
            let left_ms = self.watch.paused_until_ms.saturating_sub(survey.now_ms);
            (left_ms > 0).then_some(Obstacle::Cancelled { left_ms })
        }
    }

    /// Gives up on disks that cannot be relieved further. Otherwise each replica that evens out the
    /// brokers would be sent back at once.
    fn end_relief(&mut self, plan: &Plan, running: &[Running]) {
        self.relieving.retain(|id, paths| {
            let is_running =
                |it: &Running| it.reason == Some(MoveReason::FullDisk) && it.from.contains(id);
            let mut planned = plan.moves.iter().filter(|it| it.reason == Reason::FullDisk);
            !paths.is_empty()
                && (running.iter().any(is_running) || planned.any(|it| it.from == Some(*id)))
        });
    }

    /// Removes the rate of a command that was interrupted, in any mode, once its moves have ended.
    fn clear_unused_rate(&mut self, survey: &Survey<'_>, running: &[Running]) -> Option<Action> {
        let settings = survey.image.config(&ConfigResource::all_brokers());
        let is_unused = settings.is_some_and(|it| it.contains_key(COMMAND_RATE))
            && running.iter().all(|it| it.reason.is_some());
        let since_ms = self.unused_rate_since_ms.unwrap_or(survey.now_ms);
        let is_due = survey.now_ms >= since_ms + COMMAND_GRACE_MS;
        self.unused_rate_since_ms = (is_unused && !is_due).then_some(since_ms);
        (is_unused && is_due).then_some(Action::Change(BalancerChange::ClearCommandRate))
    }
}

/// Plans the moves that the mode allows. Brokers are evened out only when nothing is left to heal.
fn plan(survey: &mut Survey<'_>, has_violations: bool, obstacles: &mut Obstacles) -> Plan {
    let mode = survey.config.mode;
    if mode == Mode::Off {
        return Plan::default();
    }
    // A start is an obstacle only if it holds up a move.
    let absences = survey.conditions.keys().filter_map(|id| unsettled(survey, *id));
    absences.filter(|it| !matches!(it, Obstacle::Starting(_))).for_each(|it| obstacles.add(it));
    survey.pin(obstacles);
    let Survey { image, planner, placement, .. } = survey;
    let mut plan = Plan::default();
    if has_violations || planner.dirs.values().flatten().any(|dir| dir.is_relieving) {
        plan = planner.plan(placement, Goal::Heal);
    }
    if mode == Mode::Balance && plan.moves.is_empty() {
        planner.unavailable.retain(|id, _| !image.is_cordoned(BrokerId(*id)));
        plan = planner.plan(placement, Goal::Balance);
    }
    plan.obstacles
        .drain(..)
        .filter(|it| survey.matters(it))
        .for_each(|it| obstacles.add(Obstacle::Plan(it)));
    plan
}
