//! Tests of clusters that compete for one bucket, in simulated time.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_bucket::{Action, Changes, encode_metadata};
use ottla_metadata::{
    BucketFence, METADATA_LEVEL_FEATURE, MetadataImage, MetadataLevel, MetadataRecord,
    RegisterBrokerRecord, Timeline, WriterChange, decode_records, encode_records,
};
use ottla_runtime::{new_id, now, random};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::tests::{open, simulate};
use crate::{
    Bucket, BucketError, CHALLENGE_POLL, CHALLENGE_TIMEOUT, Identity, MemoryStore, MetadataLog,
    NewPoint, TakeoverStep,
};

#[derive(Clone, Default)]
struct Log(Arc<Mutex<MetadataImage>>);

impl Log {
    fn append(&self, records: &[MetadataRecord]) {
        let decoded = decode_records(&encode_records(records)).unwrap();
        assert_eq!(decoded, records);
        let mut image = self.0.lock();
        *image = image.apply(&decoded).unwrap().0;
    }
}

impl MetadataLog for Log {
    fn image(&self) -> Arc<MetadataImage> {
        Arc::new(self.0.lock().clone())
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(true))
    }

    fn change(&self, timeline: Timeline, change: WriterChange) -> BoxFuture<'_, bool> {
        self.append(&change.records(&self.image(), timeline.id));
        Box::pin(ready(true))
    }
}

/// The level of 0.2.0, which did not keep track of who writes to the bucket.
const UNTRACKED: MetadataLevel = MetadataLevel(7);

fn level(level: MetadataLevel) -> MetadataRecord {
    MetadataRecord::FeatureLevel { name: METADATA_LEVEL_FEATURE.to_owned(), level: level.0 }
}

/// A process of a single broker.
struct Node {
    log: Log,
    bucket: Bucket,
}

impl Node {
    fn start(store: &MemoryStore, records: &[MetadataRecord]) -> Self {
        let node = Self { log: Log::default(), bucket: open(store) };
        node.log.append(records);
        if node.log.image().tracks_bucket_owner() {
            node.bucket.attach(Box::new(node.log.clone()));
        }
        node
    }

    fn upgrade(&self) {
        if !self.log.image().tracks_bucket_owner() {
            self.log.append(&[level(MetadataLevel::LATEST)]);
            self.bucket.attach(Box::new(self.log.clone()));
        }
    }

    async fn owner(store: &MemoryStore, initial: MetadataLevel) -> Self {
        let timeline = Timeline { id: new_id(), ..Timeline::default() };
        let node = Self::start(store, &[level(initial), MetadataRecord::Timeline(timeline)]);
        node.take_point().await.unwrap();
        node.take_point().await.unwrap();
        node
    }

    async fn restored(store: &MemoryStore) -> Self {
        let head = open(store).head().await.unwrap();
        let timeline = Timeline {
            id: new_id(),
            restored_point: head.point.unwrap().sequence,
            supersedes: head.timeline(),
            ..Timeline::default()
        };
        Self::start(store, &[level(MetadataLevel::LATEST), MetadataRecord::Timeline(timeline)])
    }

    /// Starts another process on a copy of the disk. If this one does no more, that is a restart.
    fn copy(&self, store: &MemoryStore) -> Self {
        Self::start(store, &self.log.image().to_records())
    }

    fn identity(&self) -> Identity {
        let timeline = self.log.image().timeline_in_bucket();
        Identity { cluster_id: "c".into(), timeline, is_backup_enabled: true }
    }

    async fn take_point(&self) -> Result<u64, BucketError> {
        let base = self.bucket.claim(&self.identity()).await?;
        let metadata = encode_metadata(&self.log.image());
        let point = NewPoint { time_ms: now().wall_ms, metadata, is_full: false };
        Ok(self.bucket.commit(&base, Changes::default(), Some(point)).await?.sequence)
    }

    /// Runs without new records for as long as a challenge takes.
    async fn idle(&self) {
        let deadline = Instant::now() + CHALLENGE_TIMEOUT;
        while Instant::now() < deadline {
            sleep(CHALLENGE_POLL).await;
            self.bucket.answer_challenge().await.unwrap();
            drop(self.bucket.claim(&self.identity()).await);
        }
    }

    async fn assert_fenced(&self, fence: BucketFence) {
        assert_eq!(self.take_point().await, Err(BucketError::Fenced(fence)));
        assert_eq!(self.log.image().bucket_writer().fence, Some(fence));
    }

    /// Returns the commit that the new timeline continues.
    async fn take_over(&self) -> u64 {
        let order = async || self.bucket.order_takeover(&self.identity()).await.unwrap();
        assert!(matches!(order().await, TakeoverStep::Ordered(_)));
        assert_eq!(order().await, TakeoverStep::Pending);
        let catalog = self.bucket.claim(&self.identity()).await.unwrap();
        assert_eq!(order().await, TakeoverStep::Done);
        catalog.timelines.last().unwrap().restored_point
    }
}

#[test]
fn a_disk_that_is_behind_writes_nothing_even_if_it_is_from_before_the_upgrade() {
    for (initial, fence) in
        [(UNTRACKED, BucketFence::Replaced), (MetadataLevel::LATEST, BucketFence::Behind)]
    {
        simulate(1, async |store| {
            let owner = Node::owner(&store, initial).await;
            let copy = owner.copy(&store);
            for node in [&owner, &copy] {
                node.upgrade();
            }
            owner.copy(&store).take_point().await.unwrap();
            let before = store.objects();
            copy.assert_fenced(fence).await;
            assert_eq!(store.objects(), before);
            copy.take_over().await;
            copy.take_point().await.unwrap();
        });
    }
}

#[test]
fn an_upgraded_copy_is_fenced_if_the_original_has_started_again_without_the_upgrade() {
    simulate(1, async |store| {
        let register = |node: &Node, broker_epoch| {
            let incarnation_id = new_id();
            let record =
                RegisterBrokerRecord { broker_epoch, incarnation_id, ..Default::default() };
            node.log.append(&[MetadataRecord::RegisterBroker(record)]);
        };
        let original = Node::owner(&store, UNTRACKED).await;
        let copy = original.copy(&store);
        register(&original, 5);
        original.take_point().await.unwrap();
        let upgraded = original.copy(&store);
        for (node, broker_epoch) in [(&copy, 5), (&upgraded, 6)] {
            register(node, broker_epoch);
            node.upgrade();
        }
        copy.assert_fenced(BucketFence::Behind).await;
        upgraded.take_point().await.unwrap();
    });
}

#[test]
fn a_cluster_that_lost_its_bucket_before_the_upgrade_still_accepts_records() {
    simulate(1, async |store| {
        let owner = Node::owner(&store, UNTRACKED).await;
        Node::restored(&store).await.take_point().await.unwrap();
        let upgraded = owner.copy(&store);
        upgraded.upgrade();
        upgraded.assert_fenced(BucketFence::ReplacedBeforeUpgrade).await;
        assert_eq!(upgraded.log.image().bucket_writer().refusal(), None);
        upgraded.take_over().await;
        upgraded.take_point().await.unwrap();
    });
}

#[test]
fn an_idle_owner_keeps_the_bucket_and_the_loser_stays_fenced_without_it() {
    for fence in [BucketFence::Behind, BucketFence::OwnerAlive] {
        simulate(1, async |store| {
            let owner = Node::owner(&store, MetadataLevel::LATEST).await;
            let rival = match fence {
                BucketFence::Behind => owner.copy(&store),
                _ => Node::restored(&store).await,
            };
            tokio::join!(biased; rival.assert_fenced(fence), owner.idle());
            owner.take_point().await.unwrap();
            owner.bucket.release().await.unwrap();
            rival.copy(&store).assert_fenced(fence).await;
        });
    }
}

#[test]
fn an_answer_holds_a_restore_up_only_while_the_owner_lives() {
    simulate(1, async |store| {
        let owner = Node::owner(&store, MetadataLevel::LATEST).await;
        let restored = Node::restored(&store).await;
        let answer = async {
            sleep(CHALLENGE_POLL).await;
            assert_eq!(owner.bucket.answer_challenge().await, Ok(true));
        };
        let (result, ()) = tokio::join!(biased; restored.take_point(), answer);
        assert_eq!(result, Err(BucketError::Contested));
        restored.copy(&store).take_point().await.unwrap();
        owner.copy(&store).assert_fenced(BucketFence::Replaced).await;
    });
}

#[test]
fn a_takeover_fences_an_idle_owner_and_can_be_undone() {
    simulate(1, async |store| {
        let owner = Node::owner(&store, MetadataLevel::LATEST).await;
        let shared = owner.take_point().await.unwrap();
        let copy = owner.copy(&store);
        let newest = owner.take_point().await.unwrap();
        copy.assert_fenced(BucketFence::Behind).await;
        for (winner, loser, origin) in [(&copy, &owner, shared), (&owner, &copy, newest)] {
            assert_eq!(winner.take_over().await, origin);
            winner.take_point().await.unwrap();
            loser.idle().await;
            assert_eq!(loser.log.image().bucket_writer().fence, Some(BucketFence::Replaced));
        }
    });
}

#[test]
fn a_commit_that_arrives_after_a_crash_is_recognised() {
    simulate(1, async |store| {
        let crashed = Node::owner(&store, MetadataLevel::LATEST).await;
        let base = crashed.bucket.catalog().unwrap();
        let attempt = || base.next_commit(random(), Action::Save(Changes::default()));
        let late = crashed.bucket.announce(&base, attempt()).await.unwrap();
        crashed.bucket.announce(&base, attempt()).await.unwrap();
        let restarted = crashed.copy(&store);
        let arrival = async {
            sleep(CHALLENGE_POLL).await;
            let key = ottla_bucket::keys::commit(late.sequence);
            crashed.bucket.requests.create(&key, vec![late.encode()]).await.unwrap();
        };
        let (first, ()) = tokio::join!(biased; restarted.take_point(), arrival);
        assert_eq!(first, Err(BucketError::Contested));
        restarted.take_point().await.unwrap();
    });
}

#[test]
fn a_cluster_returns_at_once_to_a_bucket_that_it_has_released() {
    simulate(1, async |store| {
        let owner = Node::owner(&store, MetadataLevel::LATEST).await;
        owner.bucket.release().await.unwrap();
        let moved = owner.copy(&MemoryStore::default());
        moved.take_point().await.unwrap();
        let returned = moved.copy(&store);
        timeout(Duration::from_secs(1), returned.take_point()).await.unwrap().unwrap();
    });
}
