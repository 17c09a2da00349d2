//! Long work that must end although the writes never pause. These incidents write megabytes, so
//! that they cross the broker's real thresholds.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ottla_metadata::MetadataImage;
use tokio::time::{MissedTickBehavior, interval};

use super::DEADLINE;
use super::probe::probe;
use crate::check::availability::wait_until;
use crate::disk::ROOT;
use crate::operator::outages::{shut_down, start};
use crate::operator::requests::produce_request;
use crate::operator::{Done, Operator};

/// The size of a backlog, and of a fetch that asks for all of it.
const BACKLOG_BYTES: usize = 1 << 20;
/// The pause between the records of a steady load.
const PACE: Duration = Duration::from_millis(80);
/// The size of those records on a busy partition, which thus gets 1.6 MB/s.
const BUSY_RECORD_BYTES: usize = 128_000;
/// How long the target of a move takes for an fsync.
const SLOW_SYNC: Duration = Duration::from_secs(1);
/// The number of such fsyncs in which a move must end.
const MAX_SYNCS: u32 = 12;
/// The setting with which a segment is not rolled for its index.
const LARGE_INDEX: (&str, &str) = ("segment.index.bytes", "100000");

impl Operator<'_> {
    /// Runs `work` while records of `size` bytes are written at a steady pace.
    async fn under_load(&self, size: usize, work: impl Future<Output = Done>) -> Done {
        let request = produce_request(&probe(), None, &vec![0; size]).with_acks(1);
        let mut ticks = interval(PACE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let load = async {
            loop {
                ticks.tick().await;
                drop(self.produce(request.clone(), DEADLINE).await);
            }
        };
        tokio::select! {
            biased;
            result = work => result,
            never = load => never,
        }
    }

    /// Writes a backlog while a follower is down, and evicts it from the page cache. A reader must
    /// get as much of it per round trip as from the cache, and the follower must catch up.
    pub(super) async fn read_cold_backlog(&mut self) -> Done {
        let (env, replicas) = (self.env, self.pick_brokers(2));
        self.create_probe(&replicas, &[("min.insync.replicas", "1"), LARGE_INDEX]).await?;
        let mut follower = self.cluster.hold(replicas[1]).await;
        shut_down(env, &mut follower, self.stop_or_kill()).await;
        self.await_probe_isr(1).await?;
        let size = self.rng.usize(10_000..100_000);
        for _ in (0..BACKLOG_BYTES).step_by(size) {
            self.write("key", &vec![0; size]).await?;
        }
        // the broker takes the newest batches for cached
        for _ in 0..100 {
            self.write("key", b"value").await?;
        }
        let (leader, disk) = (replicas[0], self.disk(replicas[0]));
        disk.evict_pages();
        let fetch = || self.fetch(leader, 0, BACKLOG_BYTES);
        let (cold, cached) = (fetch().await?, fetch().await?);
        env.log(format!("a fetch gets {cold} bytes from the disk, and {cached} from the cache"));
        if cold < cached / 2 {
            return Err(format!("a cold fetch gets {cold} bytes, and a cached one {cached}"));
        }
        disk.evict_pages();
        let catch_up = async {
            start(env, &mut follower).await?;
            self.await_probe_isr(2).await
        };
        self.under_load(1_000, catch_up).await
    }

    /// Moves a partition to a log directory that gets over a megabyte of it during each fsync.
    pub(super) async fn move_busy_partition(&mut self) -> Done {
        let (broker, partition) = (self.any_broker(), probe());
        self.create_probe(&[broker], &[LARGE_INDEX]).await?;
        self.write("key", b"value").await?;
        let disk = self.disk(broker);
        let is_in = |dir: &Path| disk.log_dirs(&partition).any(|log| log.starts_with(dir));
        let dirs = ["a", "b"].map(|name| Path::new(ROOT).join(name));
        let Some(target) = dirs.iter().find(|dir| !is_in(dir)) else { return Ok(()) };
        self.env.log(format!("move {partition} to {} on node {broker}", target.display()));
        disk.set_future_sync_time(Some(SLOW_SYNC));
        let targets = BTreeMap::from([(partition.clone(), target.display().to_string())]);
        let limit = MAX_SYNCS * SLOW_SYNC;
        let work = async {
            let result =
                self.cluster.admin()?.alter_replica_log_dirs(broker.into(), &targets).await;
            let has_moved = |_: &MetadataImage| match is_in(target) {
                true => Ok(()),
                false => Err(format!("a move does not end in {limit:?} under load: {result:?}")),
            };
            wait_until(self.cluster, limit, has_moved).await
        };
        self.under_load(BUSY_RECORD_BYTES, work).await?;
        disk.set_future_sync_time(None);
        self.write("key", b"value").await.map(drop)
    }
}
