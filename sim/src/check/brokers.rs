//! Two invariants that compare the metadata with the running brokers: a leader has a log, and a
//! broker that has kept its lease is neither fenced nor replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::MetadataImage;
use ottla_wire::base::{LeaderEpoch, TopicId, TopicPartition};
use tokio::time::Instant;

use super::failover::MARGIN;
use super::observer::{Observer, describe, machine_of};
use super::progress::AFTERMATH;
use crate::environment::Environment;
use crate::net::HostId;

/// How long a leader may take to create its log or to resign. This covers a disk that is full.
const LOG_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the disks are searched for the leaders' logs.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// One term of a partition's leader.
type Term = (TopicId, i32, LeaderEpoch);

/// What earlier samples have shown.
pub(super) struct Brokers {
    /// When each process, by its incarnation id, was first seen, or last seen without a lease.
    lapses: BTreeMap<u128, Instant>,
    /// Since when each leader has lacked its log.
    without_log: BTreeMap<Term, Instant>,
    searched_at: Instant,
    /// What a slow disk or a cut may add to any step.
    delay: Duration,
}

impl Brokers {
    pub(super) fn new(env: &Environment) -> Self {
        Self {
            lapses: BTreeMap::new(),
            without_log: BTreeMap::new(),
            searched_at: Instant::now(),
            delay: if env.config.has_lasting_delays { AFTERMATH } else { Duration::ZERO },
        }
    }

    /// Checks the metadata that has followed `previous`.
    ///
    /// # Errors
    /// An invariant does not hold.
    pub(super) fn check(
        &mut self,
        env: &Environment,
        observer: &Observer,
        previous: &MetadataImage,
    ) -> Result<(), String> {
        self.check_leases(env, observer, previous)?;
        if self.searched_at.elapsed() < LOG_INTERVAL {
            return Ok(());
        }
        self.searched_at = Instant::now();
        self.check_logs(observer)
    }

    fn check_leases(
        &mut self,
        env: &Environment,
        observer: &Observer,
        previous: &MetadataImage,
    ) -> Result<(), String> {
        let now = Instant::now();
        for (id, node) in &observer.running {
            let lapsed_at = self.lapses.entry(node.incarnation_id.as_u128()).or_insert(now);
            // a refusal fences at once, also if it comes from the host of another node
            if !node.may_coordinate() || env.net.names.is_swapped() {
                *lapsed_at = now;
            }
            let has_place = |image: &MetadataImage| {
                let broker = image.broker(node.broker_id);
                broker.is_some_and(|it| !it.fenced && it.incarnation_id == node.incarnation_id)
            };
            // a fence that was decided during a lapse may be committed after it
            let held = now - *lapsed_at;
            if has_place(previous) && !has_place(&observer.image) && held > MARGIN + self.delay {
                return Err(format!("broker {id} is fenced or replaced after {held:?} of lease"));
            }
        }
        Ok(())
    }

    fn check_logs(&mut self, observer: &Observer) -> Result<(), String> {
        let known = std::mem::take(&mut self.without_log);
        // the disk of a duplicate stands in for that of a damaged node
        let serves = |id: &HostId| {
            observer.running.get(id).is_some_and(|it| it.may_coordinate())
                && !observer.damaged.contains(id)
        };
        for topic in observer.image.topics() {
            for (state, index) in topic.partitions.iter().zip(0..) {
                let partition = TopicPartition::new(topic.name.clone(), index);
                let disk = machine_of(state.leader).filter(serves).map(|id| &observer.disks[&id]);
                if disk.is_none_or(|disk| disk.log_dirs(&partition).next().is_some()) {
                    continue;
                }
                let term = (topic.id, index, state.leader_epoch);
                let since = known.get(&term).copied().unwrap_or_else(Instant::now);
                if since.elapsed() > LOG_TIMEOUT + self.delay {
                    return Err(format!("{partition}: the leader has no log: {}", describe(state)));
                }
                self.without_log.insert(term, since);
            }
        }
        Ok(())
    }
}
