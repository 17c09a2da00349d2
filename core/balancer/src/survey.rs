//! Combines the metadata and the brokers' reports into the input of the planner.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{MetadataImage, PartitionImage, PartitionVersion, TopicImage};
use ottla_placement::{
    HIGH_DISK_PERCENT, LOW_DISK_PERCENT, LogDir, Obstacle as PlanObstacle, Placement, Planner,
    is_nearly_full,
};
use ottla_wire::base::{BrokerId, TopicPartition};

use crate::brokers::{Brokers, Condition};
use crate::obstacle::{Obstacle, Obstacles};
use crate::{Config, DirReport, LogReport, Reports};

/// The paths of the log directories that are being relieved, by broker.
pub(crate) type Relieving = BTreeMap<i32, BTreeSet<String>>;

/// The state of the cluster in one round.
pub(crate) struct Survey<'a> {
    pub(crate) now_ms: u64,
    pub(crate) image: &'a MetadataImage,
    pub(crate) reports: &'a Reports,
    pub(crate) config: &'a Config,
    pub(crate) conditions: BTreeMap<i32, Condition>,
    /// The brokers that have replicas.
    pub(crate) assigned: BTreeSet<i32>,
    /// The replicas after the moves in progress.
    pub(crate) placement: Placement,
    pub(crate) planner: Planner,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(
        now_ms: u64,
        image: &'a MetadataImage,
        reports: &'a Reports,
        config: &'a Config,
        brokers: &mut Brokers,
    ) -> Self {
        let mut planner =
            Planner { max_disk_percent: Some(config.max_disk_percent), ..Planner::default() };
        let mut assigned = BTreeSet::new();
        let mut targets = Vec::with_capacity(image.partition_count());
        for topic in image.topics() {
            for (state, index) in topic.partitions.iter().zip(0..) {
                let at = TopicPartition::new(topic.name.clone(), index);
                assigned.extend(state.replicas.iter().map(|id| id.0));
                if state.is_reassigning() {
                    planner.moving.insert(at.clone());
                }
                targets.push((at, state.target_replicas().into_iter().map(|id| id.0).collect()));
            }
        }
        let conditions = brokers.conditions(now_ms, image, &assigned, config);
        for (&id, condition) in &conditions {
            let rack = image.broker(BrokerId(id)).and_then(|it| it.rack.clone());
            let is_unknown = reports.get(&BrokerId(id)).is_some_and(Result::is_err);
            if *condition == Condition::Dead {
                planner.dead.insert(id);
            } else if !condition.is_up() || is_unknown || image.is_cordoned(BrokerId(id)) {
                planner.unavailable.insert(id, rack);
            } else {
                planner.brokers.insert(id, rack);
            }
        }
        let placement = targets.into_iter().collect();
        Self { now_ms, image, reports, config, conditions, assigned, placement, planner }
    }

    /// Gives the planner the log directories, and updates which of them are being relieved.
    pub(crate) fn add_dirs(&mut self, relieving: &mut Relieving) {
        for (broker, reports) in self.reports {
            let Ok(reports) = reports else { continue };
            let paths = relieving.entry(broker.0).or_default();
            let dirs: Vec<_> =
                reports.iter().map(|it| log_dir(it, paths.contains(&it.path))).collect();
            *paths = dirs.iter().filter(|it| it.is_relieving).map(|it| it.path.clone()).collect();
            self.planner.dirs.insert(broker.0, dirs);
        }
    }

    /// Pins the partitions that must not move, and reports those that need to.
    pub(crate) fn pin(&mut self, obstacles: &mut Obstacles) {
        let mut topics: Vec<_> = self.image.topics().collect();
        topics.sort_by_key(|topic| &topic.name);
        for topic in topics {
            let is_excluded = self.config.excludes(&topic.name);
            for (state, index) in topic.partitions.iter().zip(0..) {
                let why = if is_excluded {
                    "ottla.balancer.excluded.topics lists it"
                } else if !self.image.is_online(topic.id, index, state) {
                    "it has no leader to copy from"
                } else if state.is_reassigning() {
                    "a requested reassignment includes that broker"
                } else {
                    continue;
                };
                let partition = TopicPartition::new(topic.name.clone(), index);
                let keeps_dead = self.placement[&partition].iter().any(|id| self.is_dead(*id));
                if keeps_dead && self.image.move_reason(topic.id, index).is_none() {
                    obstacles.add(Obstacle::Stranded { partition: partition.clone(), why });
                }
                self.planner.pinned.insert(partition);
            }
        }
    }

    /// A disk that other programs fill is not worth a mention while the logs have plenty of room.
    pub(crate) fn matters(&self, obstacle: &PlanObstacle) -> bool {
        let PlanObstacle::FullDisk { broker, path, .. } = obstacle else { return true };
        let mut dirs = self.planner.dirs[broker].iter().filter(|dir| dir.path == *path);
        dirs.any(|dir| is_nearly_full(dir.total, dir.free, dir.replicas.values().sum()))
    }

    pub(crate) fn is_dead(&self, broker: i32) -> bool {
        self.planner.dead.contains(&broker)
    }

    fn topic(&self, at: &TopicPartition) -> &'a TopicImage {
        self.image.topic(&at.topic).expect("the partition is taken from the image")
    }

    /// The state of a partition of `placement`.
    pub(crate) fn state(&self, at: &TopicPartition) -> &'a PartitionImage {
        &self.topic(at).partitions[at.partition as usize]
    }

    pub(crate) fn version(&self, at: &TopicPartition) -> PartitionVersion {
        let epoch = self.state(at).partition_epoch;
        PartitionVersion { topic_id: self.topic(at).id, index: at.partition, epoch }
    }

    /// The directory in which `broker` has reported its replica.
    pub(crate) fn dir_of(&self, at: &TopicPartition, broker: i32) -> Option<&LogDir> {
        self.planner.dirs.get(&broker)?.iter().find(|dir| dir.replicas.contains_key(at))
    }

    pub(crate) fn size_on(&self, at: &TopicPartition, broker: i32) -> Option<u64> {
        self.dir_of(at, broker)?.replicas.get(at).copied()
    }

    /// The obstacle if a running broker has a damaged copy of the partition.
    pub(crate) fn damage(&self, at: &TopicPartition) -> Option<Obstacle> {
        let damaged = self.image.damaged_replicas(self.topic(at).id, at.partition);
        let broker = damaged.iter().find(|id| self.image.is_alive(**id))?.0;
        Some(Obstacle::Damaged { partition: at.clone(), broker })
    }
}

impl DirReport {
    /// About how many bytes copies may write here before the broker pauses them.
    #[must_use]
    pub fn room_for_copies(&self) -> u64 {
        LogDir { free: self.free_bytes, ..log_dir(self, false) }.room_for_copies()
    }

    /// Whether the directory has a replica of `partition`.
    #[must_use]
    pub fn hosts(&self, partition: &TopicPartition) -> bool {
        self.logs.iter().any(|log| log.partition() == *partition)
    }
}

fn log_dir(report: &DirReport, was_relieving: bool) -> LogDir {
    let size = |log: &LogReport| (log.partition(), log.bytes);
    let mut dir = LogDir {
        path: report.path.clone(),
        total: report.total_bytes,
        free: report.free_bytes,
        min_free: Some(report.min_free_bytes),
        is_cordoned: report.is_cordoned,
        is_relieving: false,
        replicas: report.logs.iter().map(size).collect(),
        future_replicas: report.futures.iter().map(|it| size(&it.log)).collect(),
    };
    let threshold = if was_relieving { LOW_DISK_PERCENT } else { HIGH_DISK_PERCENT };
    // The files of a replica outlast its move. Unless they count as free, too many replicas would
    // follow it. A disk that is full until they are deleted receives none meanwhile.
    dir.is_cordoned |= dir.used_percent() > threshold && report.deleted_bytes > dir.total / 100;
    dir.free += report.deleted_bytes;
    dir.is_relieving = dir.used_percent() > threshold;
    dir
}
