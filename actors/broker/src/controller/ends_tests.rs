//! What the controller does when its disk refuses, its consensus ends or an entry contradicts.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::storage::crash::{CrashDisk, ErrnoDisk, Fault, Survival};
use ottla_log::storage::{Disk, DiskCall, DiskLayer, RealDisk, ScratchDisk};
use ottla_metadata::{MetadataRecord, TopicRecord};
use ottla_quorum::{Committed, ConsensusError, ProposeError};
use ottla_runtime::tell;
use ottla_wire::base::TopicId;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::tests::{Guarded, context};
use super::*;

/// What a disk answers for files whose names end so.
type Refusal = (&'static str, rustix::io::Errno);

/// A disk that refuses to create or remove some files for a while.
#[derive(Clone, Debug, Default)]
struct Picky {
    refusing: Arc<Mutex<Option<Refusal>>>,
    refused: Arc<Mutex<usize>>,
}

impl Picky {
    fn check(&self, path: &Path) -> io::Result<()> {
        match *self.refusing.lock() {
            Some((end, errno)) if path.to_string_lossy().ends_with(end) => {
                *self.refused.lock() += 1;
                Err(errno.into())
            }
            _ => Ok(()),
        }
    }

    async fn until_refused(&self) {
        let before = *self.refused.lock();
        until("an injected disk error", || *self.refused.lock() > before).await;
    }
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

impl DiskLayer for Picky {
    fn inner(&self) -> &dyn Disk {
        &ScratchDisk
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        match call {
            DiskCall::Open(path, _) | DiskCall::RemoveFile(path) => self.check(path),
            _ => Ok(()),
        }
    }
}

fn checkpoints(dir: &Path) -> Vec<String> {
    let names = std::fs::read_dir(dir.join("__cluster_metadata-0")).unwrap();
    let names = names.map(|e| e.unwrap().file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".checkpoint")).collect();
    names.sort();
    names
}

/// Makes topics until `done`; each has to be answered.
async fn create_until(guarded: &Guarded, made: &mut usize, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !done() {
        assert!(Instant::now() < deadline, "timed out");
        *made += 1;
        assert_eq!(guarded.started.create(&format!("t{made}"), 1).await, 0);
    }
}

#[actix::test]
async fn a_snapshot_that_cannot_be_written_is_written_later() {
    use rustix::io::Errno;
    let dir = TempDir::new().unwrap();
    let disk = Picky::default();
    let guarded = Guarded::start(Arc::new(disk.clone()), dir.path(), 10);
    guarded.started.register().await;
    let newest = || checkpoints(dir.path()).pop();
    let mut made = 0;
    let errors = [
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::IO,
        Errno::ROFS,
        Errno::ACCESS,
    ];
    for errno in errors {
        let before = newest();
        *disk.refusing.lock() = Some((".tmp", errno));
        let refused = *disk.refused.lock();
        create_until(&guarded, &mut made, || *disk.refused.lock() > refused).await;
        // the controller does not mind
        create_until(&guarded, &mut made, || *disk.refused.lock() > refused + 1).await;
        assert_eq!(newest(), before);
        *disk.refusing.lock() = None;
        until("the snapshot", || newest() != before).await;
    }
    assert_eq!(guarded.generation(), 1, "the controller must not restart");
    let image = guarded.stop().await;
    assert_eq!(image.topic_count(), made);
}

#[actix::test]
async fn an_old_snapshot_that_cannot_be_removed_is_removed_later() {
    let dir = TempDir::new().unwrap();
    let disk = Picky::default();
    let guarded = Guarded::start(Arc::new(disk.clone()), dir.path(), 10);
    guarded.started.register().await;
    let mut made = 0;
    create_until(&guarded, &mut made, || !checkpoints(dir.path()).is_empty()).await;
    *disk.refusing.lock() = Some((".checkpoint", rustix::io::Errno::PERM));
    create_until(&guarded, &mut made, || *disk.refused.lock() > 0).await;
    disk.until_refused().await;
    assert!(checkpoints(dir.path()).len() > 1);
    assert_eq!(guarded.started.create("meanwhile", 1).await, 0);
    *disk.refusing.lock() = None;
    until("the removal", || checkpoints(dir.path()).len() == 1).await;
    assert_eq!(guarded.generation(), 1, "the controller must not restart");
    guarded.stop().await;
}

#[derive(Message)]
#[rtype(result = "()")]
struct EndConsensus;

impl Handler<EndConsensus> for ControllerActor {
    type Result = ();

    fn handle(&mut self, _: EndConsensus, _: &mut Context<Self>) {
        // as if openraft's own task had ended
        actix::spawn(self.consensus.as_ref().unwrap().shutdown());
    }
}

#[actix::test]
async fn the_controller_restarts_when_consensus_stops() {
    let dir = TempDir::new().unwrap();
    let guarded = Guarded::start(Arc::new(RealDisk), dir.path(), 10);
    guarded.started.register().await;
    for round in 0..3 {
        let name = format!("t{round}");
        assert_eq!(guarded.started.create(&name, 1).await, 0);
        tell(&guarded.addr(), EndConsensus);
        until("the controller to restart", || guarded.generation() == round + 2).await;
        until("the restarted controller's image", || {
            guarded.started.image.load().topic(&name).is_some()
        })
        .await;
        assert_eq!(guarded.started.create(&name, 1).await, 36, "{name} already exists");
    }
    let image = guarded.stop().await;
    assert_eq!(image.topic_count(), 3);
}

#[actix::test]
async fn a_metadata_log_that_cannot_be_written_ends_the_broker() {
    for fault in [Fault::Error, Fault::PowerLoss] {
        let path = Path::new("/data");
        let disk = CrashDisk::new();
        disk.create_dir_all(path).unwrap();
        let guarded = Guarded::start(Arc::new(disk.clone()), path, 1_000);
        guarded.started.register().await;
        assert_eq!(guarded.started.create("kept", 1).await, 0);
        disk.fault_at(disk.calls(), fault);
        let within = Duration::from_secs(30);
        let handle = guarded.started.handle.clone();
        let refused = tokio::time::timeout(within, handle.allocate_producer_ids()).await;
        assert!(refused.expect("answered").is_err(), "{fault:?}");
        let why = tokio::time::timeout(within, guarded.supervisor.fatal_error().wait()).await;
        assert!(why.expect("told").contains("controller"), "{fault:?}");
        let refused = tokio::time::timeout(within, handle.allocate_producer_ids()).await;
        assert_eq!(refused.expect("answered"), Err(ControllerError::StorageFailed));
        guarded.crash().await;

        // That error advises a restart.
        let restarted = Guarded::start(Arc::new(disk.restart(Survival::Written)), path, 1_000);
        restarted.started.register().await;
        assert_eq!(restarted.started.create("later", 1).await, 0);
        assert_eq!(restarted.stop().await.topic_count(), 2, "{fault:?}");
    }
}

/// Built anew on an empty log, the controller would have every topic deleted.
#[actix::test]
async fn a_removed_metadata_log_stops_the_broker() {
    let dir = TempDir::new().unwrap();
    let guarded = Guarded::start(Arc::new(RealDisk), dir.path(), 10);
    guarded.started.register().await;
    assert_eq!(guarded.started.create("kept", 1).await, 0);
    let log = dir.path().join("__cluster_metadata-0");
    std::fs::remove_dir_all(&log).unwrap();
    tell(&guarded.addr(), EndConsensus);
    let why =
        tokio::time::timeout(Duration::from_secs(30), guarded.supervisor.fatal_error().wait());
    assert!(why.await.expect("told").contains("controller"));
    assert!(guarded.started.image.load().topic("kept").is_some());
    assert!(!log.exists(), "the removed metadata log must not be recreated");
    guarded.crash().await;
}

#[actix::test]
async fn the_metadata_log_resumes_after_a_full_disk() {
    use rustix::io::Errno;
    let dir = TempDir::new().unwrap();
    let disk = ErrnoDisk::over(Arc::new(ScratchDisk));
    let guarded = Guarded::start(Arc::new(disk.clone()), dir.path(), 1_000);
    guarded.started.register().await;
    for errno in [Errno::NOSPC, Errno::DQUOT, Errno::NOMEM] {
        let first = guarded.started.handle.allocate_producer_ids().await.unwrap().first;
        let (calls, handle) = (disk.calls(), guarded.started.handle.clone());
        disk.fail_writes(calls, u64::MAX, errno.raw_os_error());
        let waiting = actix::spawn(async move { handle.allocate_producer_ids().await });
        // each takes two calls: the torn end is cut off again
        until("a retry", || disk.calls() > calls + 3).await;
        assert!(!waiting.is_finished(), "{errno}: {:?}", waiting.await);
        disk.fail(0, 0, 0);
        let block = waiting.await.unwrap().unwrap();
        assert_eq!(block.first.0, first.0 + 1_000, "written once, after {errno}");
    }
    // nor does a stop wait for room that never comes
    let (calls, handle) = (disk.calls(), guarded.started.handle.clone());
    disk.fail_writes(calls, u64::MAX, Errno::NOSPC.raw_os_error());
    let waiting = actix::spawn(async move { handle.allocate_producer_ids().await });
    until("a write attempt", || disk.calls() > calls).await;
    assert_eq!(guarded.generation(), 1, "the controller must not restart");
    guarded.stop().await;
    assert!(waiting.await.unwrap().is_err());
}

/// A node on its own; who listens must be held.
async fn node(dir: &Path) -> (RaftConsensus, Arc<MetadataImage>, mpsc::Receiver<Committed>) {
    let (sender, receiver) = mpsc::channel(64);
    let raft = context(Arc::new(RealDisk), dir, 1_000, &Arc::default()).raft;
    let started = RaftConsensus::start(raft, sender, now()).await.unwrap();
    (started.consensus, started.image, receiver)
}

#[actix::test]
async fn an_entry_that_contradicts_those_before_it_changes_nothing_at_any_start() {
    let dir = TempDir::new().unwrap();
    let topic = |name: &str, id| {
        let record = TopicRecord { name: name.into(), topic_id: TopicId::from_u128(id) };
        vec![MetadataRecord::Topic(record)]
    };
    let (first, _, _listening) = node(dir.path()).await;
    first.propose(first.newest().offset(), topic("a", 1)).await.unwrap();
    let refused = first.propose(first.newest().offset(), topic("a", 2)).await;
    assert!(matches!(refused, Err(ProposeError::Failed(ConsensusError::Rejected))), "{refused:?}");
    first.propose(first.newest().offset(), topic("b", 3)).await.unwrap();
    assert_eq!(first.newest().topic_count(), 2);
    first.shutdown().await;
    drop(first);

    let (second, image, _listening) = node(dir.path()).await;
    assert_eq!(image.topic("a").unwrap().id, TopicId::from_u128(1));
    assert!(image.topic("b").is_some());
    second.propose(second.newest().offset(), topic("c", 4)).await.unwrap();
    second.shutdown().await;
}
