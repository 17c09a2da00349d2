//! Incidents in which one of two replicas stays down while the other deletes records, and then
//! returns to lead.

use std::time::Duration;

use ottla_client::Offset;
use ottla_client::admin::OffsetSpec;
use tokio::time::{Instant, sleep, timeout};

use super::probe::probe;
use super::{BACKOFF, DEADLINE, ensure, retry};
use crate::check::availability::wait_until;
use crate::check::replica;
use crate::machine::Shutdown;
use crate::net::HostId;
use crate::operator::outages::{shut_down, start};
use crate::operator::{Done, Operator};

/// How long the operator waits for a trim, which a replica that is down may hold up.
const TRIM_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the cleaner gets to remove a record. Its removal is no subject of the incident.
const CLEANER_TIMEOUT: Duration = Duration::from_secs(10);

impl Operator<'_> {
    /// Trims a partition, mostly while its follower is down. That one then returns without the
    /// leader. If the trim was acknowledged, the records must not come back.
    pub(super) async fn trim_without_replica(&mut self) -> Done {
        let (env, replicas) = (self.env, self.pick_brokers(2));
        self.create_probe(&replicas, &[]).await?;
        let mut before = Offset::ZERO;
        for _ in 0..self.rng.u8(2..10) {
            before = Offset(self.write("key", b"value").await?);
        }
        let mut machines = self.cluster.hold_all(&replicas).await;
        let [leader, follower] = &mut machines[..] else { return Ok(()) };
        if self.rng.u8(..4) > 0 {
            shut_down(env, follower, Shutdown::Clean).await;
            self.await_probe_isr(1).await?;
        }
        let (admin, partition) = (self.cluster.admin()?, probe());
        let trimmed = timeout(TRIM_TIMEOUT, admin.delete_records(&partition, before)).await;
        env.log(format!("trim {partition} before {before}: {trimmed:?}"));
        let least = if matches!(trimmed, Ok(Ok(_))) { before } else { Offset::ZERO };
        shut_down(env, follower, Shutdown::Clean).await;
        shut_down(env, leader, self.stop_or_kill()).await;
        start(env, follower).await?;
        self.check_log_start(least).await?;
        start(env, leader).await?;
        self.await_probe_isr(2).await?;
        self.check_log_start(least).await
    }

    /// Checks the log start offset, if the partition has a leader soon.
    async fn check_log_start(&self, least: Offset) -> Done {
        match self.cluster.admin()?.offset(&probe(), OffsetSpec::Earliest).await {
            Ok(Some((start, _))) if start < least => {
                Err(format!("the log starts at {start} after deleting up to {least}"))
            }
            _ => Ok(()),
        }
    }

    /// Elects a replica that lacks the latest values of some keys, after the leader has compacted
    /// their earlier ones away. Both replicas must end up with the same value for each key.
    pub(super) async fn elect_uncleanly(&mut self) -> Done {
        let (env, replicas) = (self.env, self.pick_brokers(2));
        let settings = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "300"),
            ("min.cleanable.dirty.ratio", "0"),
            ("min.compaction.lag.ms", "0"),
            ("min.insync.replicas", "1"),
        ];
        self.create_probe(&replicas, &settings).await?;
        let keys: Vec<_> = (0..self.rng.u8(3..8)).map(|number| format!("key{number}")).collect();
        let mut offsets = Vec::new();
        for key in &keys {
            offsets.push(self.write(key, b"old").await?);
        }
        let mut machines = self.cluster.hold_all(&replicas).await;
        let [leader, laggard] = &mut machines[..] else { return Ok(()) };
        shut_down(env, laggard, self.stop_or_kill()).await;
        for key in &keys[..self.rng.usize(1..keys.len())] {
            self.write(key, b"new").await?;
        }
        let (partition, removal) = (probe(), self.await_removal(replicas[0], offsets[0]));
        let how = if self.env.seed.is_multiple_of(2) {
            tokio::select! {
                biased;
                () = leader.disk().fail_in_swap(&partition) => {
                    env.log("the swap is cut off".to_owned());
                }
                result = removal => result?,
            }
            Shutdown::Kill
        } else {
            removal.await?;
            self.stop_or_kill()
        };
        shut_down(env, leader, how).await;
        start(env, laggard).await?;
        self.insist_on_leader(replicas[1]).await?;
        for _ in 0..self.rng.u8(..3) {
            self.write("later", b"value").await?;
        }
        start(env, leader).await?;
        // this may hit its truncation
        if self.rng.u8(..3) == 0 {
            self.wait(0..50).await;
            shut_down(env, leader, Shutdown::Kill).await;
            start(env, leader).await?;
        }
        self.await_probe_isr(2).await?;
        wait_until(self.cluster, DEADLINE, |_| replica::compare_keys(env, &partition)).await
    }

    /// Keeps segments rolling until the cleaner of `node` has removed the batch at `offset`.
    async fn await_removal(&self, node: HostId, offset: i64) -> Done {
        let deadline = Instant::now() + CLEANER_TIMEOUT;
        while self.disk(node).batches(&probe()).contains_key(&offset) && Instant::now() < deadline {
            self.write("filler", b"value").await?;
            sleep(BACKOFF).await;
        }
        Ok(())
    }

    /// Asks for unclean elections until `node` leads.
    async fn insist_on_leader(&self, node: HostId) -> Done {
        self.env.log(format!("elect node {node} uncleanly"));
        retry(async || {
            let result = self.cluster.admin()?.elect_leaders(Some(&[probe()]), true).await;
            let leads = self.probe_leader() == Some(node);
            ensure(leads, || format!("the only running replica is not elected: {result:?}"))
        })
        .await
    }
}
