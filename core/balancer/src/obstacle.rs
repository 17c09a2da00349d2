//! The reasons for which the balancer waits.

use std::fmt;
use std::mem::discriminant;

use ottla_metadata::reports::ReportedObstacle;
use ottla_placement::{Obstacle as PlanObstacle, Reason};
use ottla_wire::base::TopicPartition;

use crate::config::MAX_DISK_PERCENT;

/// The maximum number of listed obstacles of one kind.
const MAX_PER_KIND: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    TooManyDown {
        down: usize,
        all: usize,
    },
    NewlyActive,
    Cancelled {
        left_ms: u64,
    },
    Starting(i32),
    Down {
        broker: i32,
        dead_in_ms: u64,
    },
    NoReport {
        broker: i32,
        error: String,
    },
    OperatorMoves,
    DirMoveEnded(i32),
    OutOfSync(TopicPartition),
    Damaged {
        partition: TopicPartition,
        broker: i32,
    },
    /// A partition keeps its replica on a dead broker.
    Stranded {
        partition: TopicPartition,
        why: &'static str,
    },
    Stalled(TopicPartition),
    Plan(PlanObstacle),
}

impl Obstacle {
    /// Whether data stays at risk, or a move stuck, until an operator acts.
    pub(crate) fn is_alert(&self) -> bool {
        match self {
            Self::TooManyDown { .. } | Self::Stranded { .. } | Self::Stalled(_) => true,
            Self::Plan(
                PlanObstacle::NoBroker { reason, .. } | PlanObstacle::NoRoom { reason, .. },
            ) => *reason == Reason::DeadBroker,
            _ => false,
        }
    }

    fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Plan(this), Self::Plan(other)) => discriminant(this) == discriminant(other),
            _ => discriminant(self) == discriminant(other),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyDown { down, all } => write!(
                f,
                "no move starts while over a third of the brokers are down ({down} of {all}): \
                 start them, add others, or run `ottla cluster decommission`"
            ),
            Self::NewlyActive => f.write_str("waiting for the cluster to settle after an election"),
            Self::Cancelled { left_ms } => write!(
                f,
                "paused for {} s because an operator has cancelled a move; \
                 ottla.balancer.mode=off stops the balancer for good",
                left_ms.div_ceil(1_000)
            ),
            Self::Starting(broker) => {
                write!(f, "waiting for broker {broker} to settle after its start")
            }
            Self::Down { broker, dead_in_ms } => {
                let seconds = dead_in_ms.div_ceil(1_000);
                write!(f, "broker {broker} is down, and counts as dead in {seconds} s")
            }
            Self::NoReport { broker, error } => {
                write!(f, "the disks of broker {broker} are unknown: {error}")
            }
            Self::OperatorMoves => f.write_str("waiting for the requested reassignments to end"),
            Self::DirMoveEnded(broker) => write!(
                f,
                "moves between the log directories of broker {broker} are paused, because one has \
                 failed or was cancelled"
            ),
            Self::OutOfSync(partition) => {
                write!(f, "waiting for all replicas of {partition} to be in sync")
            }
            Self::Damaged { partition, broker } => {
                write!(f, "{partition} waits for the repair of its copy on broker {broker}")
            }
            Self::Stranded { partition, why } => {
                write!(f, "{partition} keeps a replica on a dead broker, because {why}")
            }
            Self::Stalled(partition) => write!(
                f,
                "the new replica of {partition} is not catching up: check its brokers, or raise \
                 ottla.reassignment.rate above its traffic"
            ),
            Self::Plan(obstacle @ PlanObstacle::NoRoom { .. }) if self.is_alert() => {
                write!(f, "{obstacle}: start it, add a broker, or raise {MAX_DISK_PERCENT}")
            }
            Self::Plan(obstacle) if self.is_alert() => {
                write!(f, "{obstacle}: start it, or add a broker")
            }
            Self::Plan(obstacle) => obstacle.fmt(f),
        }
    }
}

/// The first few obstacles of each kind.
#[derive(Debug, Default)]
pub(crate) struct Obstacles(Vec<Obstacle>);

impl Obstacles {
    pub(crate) fn add(&mut self, new: Obstacle) {
        let alike = self.0.iter().filter(|it| it.is_like(&new)).count();
        if alike < MAX_PER_KIND && !self.0.contains(&new) {
            self.0.push(new);
        }
    }

    /// The alerts of a kind that `before` did not have.
    pub(crate) fn new_alerts(&self, before: &Self) -> impl Iterator<Item = &Obstacle> {
        let is_known = |new: &Obstacle| before.0.iter().any(|it| it.is_alert() && it.is_like(new));
        self.0.iter().filter(move |it| it.is_alert() && !is_known(it))
    }

    pub(crate) fn report(&self) -> Vec<ReportedObstacle> {
        let all = self.0.iter();
        all.map(|it| ReportedObstacle { text: it.to_string(), is_alert: it.is_alert() }).collect()
    }
}
