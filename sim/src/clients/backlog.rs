//! The swarm's part of the `groups` workload: members that are slower than their topic, each with
//! habits of its own. Only owners may get records, none may be skipped, and no commit may pass an
//! unprocessed one.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, try_join_all, try_join3};
use ottla_client::admin::OffsetSpec;
use ottla_client::consumer::{OffsetAndMetadata, Rebalance, RebalanceListener};
use ottla_client::{
    Acks, Admin, Assignor, Consumer, ConsumerConfig, ConsumerRecord, GroupProtocol,
    MembershipConfig, NewRecord, Offset, Partitions, Producer, ProducerConfig, ResetPolicy,
    TopicPartition,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{Clients, one_in, one_of, pause, text};
use crate::net::ClientProcess;
use crate::topics::{BACKLOG, PARTITIONS};

const GROUP: &str = "backlog";
const MAX_POLL_INTERVAL_MS: u64 = 2_000;
/// The shortest session that a broker allows by default.
const SESSION_MS: u64 = 6_000;
/// Longer than the effects of any fault, and shorter than `metadata.max.age.ms`.
const REACH_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Default)]
struct Progress {
    started: u32,
    /// The member that was last assigned each partition.
    owners: BTreeMap<TopicPartition, u32>,
    processed: BTreeSet<(TopicPartition, Offset)>,
    /// The records that were polled, and that no member has processed yet.
    unprocessed: BTreeSet<(TopicPartition, Offset)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Commit {
    Automatic,
    Awaited,
    /// The member stops waiting for the result.
    Dropped,
    Asynchronous,
}

#[derive(Clone)]
struct Member {
    id: u32,
    progress: Arc<Mutex<Progress>>,
}

impl RebalanceListener for Member {
    fn assigned<'a>(
        &'a mut self,
        _: &'a Rebalance,
        added: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        self.progress.lock().owners.extend(added.iter().map(|it| (it.clone(), self.id)));
        Box::pin(ready(()))
    }

    fn revoked<'a>(
        &'a mut self,
        rebalance: &'a Rebalance,
        gone: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move { drop(rebalance.commit_positions(gone).await) })
    }
}

/// Runs `future`, or drops it at one of the first points where it waits.
async fn interrupt<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut waits_left = one_of(&[0, 0, 1, 2, 3, u32::MAX, u32::MAX, u32::MAX]);
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Pending if waits_left == 0 => Poll::Ready(None),
        polled => {
            waits_left = waits_left.saturating_sub(1);
            polled.map(Some)
        }
    })
    .await
}

impl Clients {
    /// Writes the backlog, replaces members at random and audits their commits until the run ends.
    ///
    /// # Errors
    /// A client cannot be started.
    pub(crate) async fn run_backlog(self) -> Result<(), String> {
        let progress = Arc::default();
        let protocol = one_of(&[GroupProtocol::Classic, GroupProtocol::Consumer]);
        let assignor = one_of(&[Assignor::Range, Assignor::CooperativeSticky]);
        let slots = (0..one_of(&[1, 2, 3])).map(async |slot| {
            while !self.done.get() {
                pause(2_000).await;
                self.work_on_backlog(slot, protocol.clone(), assignor, &progress).await?;
            }
            Ok::<_, String>(())
        });
        try_join3(self.write_backlog(), try_join_all(slots), self.audit_commits(&progress)).await?;
        Ok(())
    }

    async fn write_backlog(&self) -> Result<(), String> {
        let mut config = ProducerConfig::new(&self.bootstrap);
        config.client = self.config("backlog");
        let acks = one_of(&[Acks::None, Acks::Leader, Acks::All]);
        config.acks = acks;
        let producer = Producer::start(config).map_err(text)?;
        while !self.done.get() {
            for index in 0..60 {
                let record = NewRecord::new(BACKLOG, "job");
                let record = NewRecord { partition: Some(index % PARTITIONS), ..record };
                // the checks count only what is polled
                drop(interrupt(producer.send(record)).await);
            }
            pause(2_000).await;
        }
        if acks == Acks::None && self.env.config.has_mild_faults {
            self.reach_leaders(&producer).await?;
        }
        Ok(())
    }

    /// Demands that a producer without acknowledgements finds the current leaders, long before its
    /// metadata expires. Only a disconnect tells it that one has moved.
    async fn reach_leaders(&self, producer: &Producer) -> Result<(), String> {
        let admin = Admin::start(self.config("auditor")).map_err(text)?;
        let deadline = Instant::now() + REACH_TIMEOUT;
        for index in 0..PARTITIONS {
            let (partition, mut first_end) = (TopicPartition::new(BACKLOG, index), None);
            loop {
                if let Ok(Some((end, _))) = admin.offset(&partition, OffsetSpec::Latest).await
                    && *first_end.get_or_insert(end) < end
                {
                    break;
                }
                if Instant::now() > deadline {
                    return Err(format!("no record with acks=0 reaches the leader of {partition}"));
                }
                let record = NewRecord { partition: Some(index), ..NewRecord::new(BACKLOG, "job") };
                drop(timeout(REACH_TIMEOUT, producer.send(record)).await);
                pause(500).await;
            }
        }
        admin.close().await;
        Ok(())
    }

    /// Runs one member until it closes or crashes.
    async fn work_on_backlog(
        &self,
        slot: u8,
        protocol: GroupProtocol,
        assignor: Assignor,
        progress: &Arc<Mutex<Progress>>,
    ) -> Result<(), String> {
        progress.lock().started += 1;
        let member = Member { id: progress.lock().started, progress: Arc::clone(progress) };
        let commit =
            one_of(&[Commit::Automatic, Commit::Awaited, Commit::Dropped, Commit::Asynchronous]);
        let is_static = protocol == GroupProtocol::Classic && one_in(4);
        let process = Arc::new(ClientProcess::new(self.net.clone()));
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.config(&format!("worker-{}", member.id));
        config.client.transport = process.clone();
        config.fetching.reset = ResetPolicy::Earliest;
        config.max_poll_records = 5;
        config.auto_commit = (commit == Commit::Automatic).then_some(Duration::from_millis(300));
        config.group = Some(MembershipConfig {
            instance_id: is_static.then(|| format!("slot-{slot}")),
            assignors: vec![assignor],
            session_timeout_ms: SESSION_MS,
            heartbeat_interval_ms: 500,
            max_poll_interval_ms: MAX_POLL_INTERVAL_MS,
            ..MembershipConfig::new(GROUP)
        });
        let consumer = Consumer::start_with_protocol(config, protocol).map_err(text)?;
        match one_in(3) {
            true => consumer.subscribe_pattern_with(|topic| topic == BACKLOG, member.clone()),
            false => consumer.subscribe_with(&[BACKLOG], member.clone()),
        }
        .map_err(text)?;
        while !self.done.get() && !one_in(40) {
            let patience = Duration::from_millis(one_of(&[1, 500, 500, 500]));
            let polled = timeout(patience, interrupt(consumer.poll(Duration::MAX))).await;
            let Ok(Some(Ok(records))) = polled else {
                pause(100).await;
                continue;
            };
            if consumer.group_metadata().is_none() {
                self.env.add_violation("a member got records after it left its group".to_owned());
            }
            self.process_backlog(&member, &records).await;
            if one_in(50) {
                sleep(Duration::from_millis(one_of(&[3_000, 9_000]))).await;
                if let Some(last) = records.last().filter(|_| !is_static) {
                    self.commit_after_eviction(&consumer, last).await;
                }
            }
            match commit {
                Commit::Automatic => {}
                Commit::Awaited => drop(consumer.commit().await),
                Commit::Dropped => drop(interrupt(consumer.commit()).await),
                Commit::Asynchronous => consumer.commit_async(None, drop),
            }
        }
        if !one_in(8) {
            consumer.close().await;
        }
        process.crash();
        Ok(())
    }

    /// A member leaves by its own timer, so no fault excuses this commit. It may also have dropped
    /// its subscription, if a broker did not list the topic.
    async fn commit_after_eviction(&self, consumer: &Consumer, last: &ConsumerRecord) {
        let offsets = [(last.topic_partition(), OffsetAndMetadata::at(last.offset))];
        if !consumer.assignment().is_empty()
            && consumer.commit_offsets(offsets.into()).await.is_ok()
        {
            self.env.add_violation("a member has committed after it left its group".to_owned());
        }
    }

    async fn process_backlog(&self, member: &Member, records: &[ConsumerRecord]) {
        let names = records.iter().map(|it| (it.topic_partition(), it.offset));
        for name in names.clone() {
            let mut progress = member.progress.lock();
            // a member that a fault keeps from its coordinator cannot know that it was replaced
            if progress.owners.get(&name.0) != Some(&member.id)
                && self.env.is_calm_since(Instant::now())
            {
                self.env.add_violation("a member got records of another's partition".to_owned());
            }
            if !progress.processed.contains(&name) {
                progress.unprocessed.insert(name);
            }
        }
        for name in names {
            pause(100).await;
            let mut progress = member.progress.lock();
            let previous = (name.0.clone(), name.1.plus(-1));
            if name.1 > Offset(0)
                && !progress.processed.contains(&previous)
                && !self.env.config.damages_files
            {
                self.env.add_violation(format!("{}: offset {} is skipped", previous.0, previous.1));
            }
            progress.unprocessed.remove(&name);
            progress.processed.insert(name);
        }
    }

    async fn audit_commits(&self, progress: &Mutex<Progress>) -> Result<(), String> {
        let admin = Admin::start(self.config("auditor")).map_err(text)?;
        while !self.done.get() {
            pause(1_000).await;
            let Ok(committed) = admin.group_offsets(GROUP).await else { continue };
            let is_passed = |(partition, offset): &&(TopicPartition, Offset)| {
                committed.get(partition).is_some_and(|next| next > offset)
            };
            // a record that a disk has lost is skipped
            if let Some((partition, offset)) = progress.lock().unprocessed.iter().find(is_passed)
                && self.env.observer.borrow().disk_losses.is_empty()
            {
                return Err(format!("{partition}: a commit has passed the unprocessed {offset}"));
            }
        }
        admin.close().await;
        Ok(())
    }
}
