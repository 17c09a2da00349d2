//! A test rig: a broker's partitions and storage without sockets.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler, Message};
use bytes::Bytes;
use ottla_log::partition::{Isolation, Leadership, LogBounds, PartitionRules, ReadRequest};
use ottla_log::storage::{
    AppendOrigin, Disk, LogConfig, LogDir, Owner, PartitionLogRules, RealDisk,
};
use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_runtime::{Cores, ReplyFuture, ReplyPort, RestartPolicy, Supervisor, new_id, now, tell};
use ottla_wire::base::{
    BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicPartition,
};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, ValidationRules};

use super::messages::{Append, Read};
use super::{PartitionActor, PartitionSpec, Partitions};
use crate::storage::replies::{AppendReply, ReadReply};
use crate::storage::{Storage, StorageOptions};

pub(crate) const BROKER: BrokerId = BrokerId(1);

/// A supervisor, storage and partitions.
pub(crate) struct Rig {
    pub(crate) supervisor: Supervisor,
    pub(crate) storage: Arc<Storage>,
    pub(crate) partitions: Arc<Partitions>,
}

impl Rig {
    pub(crate) fn on(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self::with(disk, path, StorageOptions::default())
    }

    pub(crate) fn with(disk: Arc<dyn Disk>, path: &Path, options: StorageOptions) -> Self {
        Self::over(disk, &[path], options)
    }

    /// Creates a rig with several log directories.
    pub(crate) fn over(disk: Arc<dyn Disk>, paths: &[&Path], options: StorageOptions) -> Self {
        Self::of(paths.iter().map(|path| open_dir(&disk, path)).collect(), options)
    }

    /// Creates a rig with log directories that are already open.
    pub(crate) fn of(dirs: Vec<LogDir>, options: StorageOptions) -> Self {
        let cores = Arc::new(Cores::start(2, false).expect("cores"));
        let policy = RestartPolicy { initial_backoff_ms: 1, ..RestartPolicy::default() };
        let supervisor = Supervisor::new(cores, policy);
        let storage = Storage::start(&supervisor, dirs, options);
        let partitions = Partitions::new(BROKER, supervisor.clone());
        Self { supervisor, storage, partitions }
    }

    pub(crate) fn real(path: &Path) -> Self {
        Self::on(Arc::new(RealDisk), path)
    }

    pub(crate) async fn open(&self, spec: PartitionSpec) -> LogBounds {
        let dir = self.storage.dirs().iter().find(|dir| dir.is_online()).expect("a directory");
        self.partitions.start(spec, dir).await.expect("the log opens")
    }

    pub(crate) fn append(
        &self,
        to: &TopicPartition,
        acks: i16,
        records: Bytes,
    ) -> ReplyFuture<AppendReply> {
        let (reply, response) = ReplyPort::oneshot();
        let origin = AppendOrigin::Client;
        let records = records.into();
        self.partitions.send(
            to,
            Append {
                records,
                acks,
                timeout_ms: 1000,
                origin,
                conditions: Default::default(),
                reply,
            },
        );
        response
    }

    pub(crate) async fn read(&self, from: &TopicPartition, offset: i64) -> ReadReply {
        let (reply, response) = ReplyPort::oneshot();
        let request = ReadRequest::at(Offset(offset), Isolation::ReadUncommitted);
        self.partitions
            .send(from, Read { request, max_bytes: 1 << 20, allows_follower: false, reply });
        response.await
    }

    /// Returns the base offsets of all batches, read as a consumer would.
    pub(crate) async fn offsets(&self, from: &TopicPartition) -> Vec<i64> {
        self.offsets_from(from, 0).await
    }

    pub(crate) async fn offsets_from(&self, from: &TopicPartition, mut next: i64) -> Vec<i64> {
        let mut offsets = Vec::new();
        loop {
            let outcome = self.read(from, next).await.expect("readable");
            let Some(slice) = outcome.records else { return offsets };
            let bytes = slice.read_to_vec().expect("the file is there");
            for batch in BatchIter::new(&bytes) {
                let header = batch.expect("whole batches").header;
                offsets.push(header.base_offset.0);
                next = header.next_offset().0;
            }
        }
    }

    /// Makes the actors whose names begin with `prefix` panic, and waits until they run again.
    pub(crate) async fn restart(&self, prefix: &str) {
        let mut actors = self.supervisor.activities();
        actors.retain(|actor| actor.name.starts_with(prefix));
        assert!(!actors.is_empty(), "no actor is called {prefix}");
        for actor in actors {
            until(async || actor.is_running()).await;
            let restarts = actor.restarts();
            fault::inject(&actor.name, FaultKind::Panic(Moment::Before));
            actor.probe();
            until(async || actor.restarts() > restarts && actor.is_running()).await;
        }
    }

    /// Shuts down; returns true if the shutdown was clean.
    pub(crate) async fn close(self) -> bool {
        self.supervisor.close();
        let closed = self.storage.close(1).await;
        let cores = Arc::clone(self.supervisor.cores());
        cores.stop().await;
        closed
    }

    /// Stops everything as a crash would: nothing is closed.
    pub(crate) async fn crash(self) {
        self.supervisor.close();
        let cores = Arc::clone(self.supervisor.cores());
        cores.stop().await;
    }
}

pub(crate) fn open_dir(disk: &Arc<dyn Disk>, path: &Path) -> LogDir {
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    LogDir::open(Arc::clone(disk), path, &owner, new_id(), now()).expect("log dir")
}

pub(crate) fn spec(topic: &str, partition: i32) -> PartitionSpec {
    PartitionSpec {
        is_stale_from_kafka: false,
        is_adding: false,
        elr: Vec::new(),
        schemas: None,
        max_waiting_bytes: None,
        partition: TopicPartition::new(topic, partition),
        topic_id: TopicId::from_u128(77),
        leadership: Leadership {
            leader: BROKER,
            epoch: LeaderEpoch(0),
            replicas: vec![BROKER],
            isr: vec![BROKER],
        },
        rules: PartitionRules::default(),
        log: Arc::new(LogConfig::default()),
        records: PartitionLogRules {
            validation: Arc::new(ValidationRules::default()),
            producer_expiration_ms: 86_400_000,
        },
    }
}

/// A batch of `records` records.
pub(crate) fn batch(records: usize) -> Bytes {
    idempotent(records, -1, -1, -1)
}

/// A batch from an idempotent producer.
pub(crate) fn idempotent(records: usize, id: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), sequence);
    for _ in 0..records {
        builder.push(now().wall_ms, Some(b"key"), Some(b"value"), &[]);
    }
    builder.build(Offset(0), LeaderEpoch::NONE, Compression::None)
}

/// Waits until `holds` returns true, for at most ten seconds.
pub(crate) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    for _ in 0..2000 {
        if holds().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting for the condition");
}

/// Returns how many acks=all replies and how many long polls are waiting in a partition.
pub(crate) async fn parked(partitions: &Partitions, partition: &TopicPartition) -> (usize, usize) {
    let (reply, response) = ReplyPort::oneshot();
    let route = partitions.route(partition).expect("it runs");
    tell(&route.addr, CountParked(reply));
    response.await.expect("it lives")
}

/// Sent by a test to the partition actor: count the acks=all replies and the long polls that are
/// waiting.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CountParked(ReplyPort<Option<(usize, usize)>>);

impl Handler<CountParked> for PartitionActor {
    type Result = ();

    fn handle(&mut self, CountParked(reply): CountParked, _: &mut Context<Self>) {
        let (acks, polls) = self.machine.parked();
        reply.send(Some((acks, polls + self.cell.tail.waiting_fetches())));
    }
}

/// Sent by a test to the partition actor: panic now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PanicNow;

impl Handler<PanicNow> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: PanicNow, _: &mut Context<Self>) {
        panic!("injected panic");
    }
}
