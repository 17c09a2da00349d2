//! A mirror's life in the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, TopicId};
use uuid::Uuid;

use super::*;
use crate::acl::{Acl, Operation, PatternType, Permission, ResourceKind};
use crate::reports::ReportedPoint;
use crate::testing::{FixedRng, cluster, context, ids};
use crate::{
    ApiError, ConfigRecord, MetadataImage, MetadataLevel, MetadataRecord, ResourceType,
    decode_records, encode_records,
};

const ORDERS: TopicId = Uuid::from_u128(77);

struct Cluster {
    image: MetadataImage,
    rng: FixedRng,
}

fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn mirror() -> Arc<Mirror> {
    Arc::new(Mirror {
        name: "old".to_owned(),
        id: Uuid::from_u64_pair(5, 6),
        options: MirrorOptions { throttle: Some(9), ..MirrorOptions::default() },
        client_settings: ClientSettings(settings(&[("sasl.password", "hunter2")])),
        ..Mirror::default()
    })
}

fn orders() -> SourceTopic {
    SourceTopic {
        name: "orders".into(),
        id: ORDERS,
        epochs: vec![LeaderEpoch(4)],
        replication_factor: 3,
        settings: settings(&[("retention.ms", "5"), ("vendor.tier", "hot")]),
    }
}

impl Cluster {
    fn with_mirror() -> Self {
        let mut cluster = Self { image: cluster(2), rng: FixedRng::default() };
        cluster.apply(&[MetadataLevel::LATEST.record()]);
        cluster.change(MirrorChange::Create(mirror())).unwrap();
        cluster
    }

    /// Applies `records`, and checks that the log and a snapshot keep them.
    fn apply(&mut self, records: &[MetadataRecord]) {
        assert_eq!(decode_records(&encode_records(records)).unwrap(), records);
        self.image = self.image.apply(records).unwrap().0;
        let snapshot = decode_records(&encode_records(&self.image.to_records())).unwrap();
        assert_eq!(MetadataImage::default().apply(&snapshot).unwrap().0, self.image);
    }

    fn change(&mut self, change: MirrorChange) -> Result<MirrorOutcome, ApiError> {
        let decision = change_mirror(&mut context(&self.image, &mut self.rng), &change, 1_000);
        self.apply(&decision.records);
        decision.response
    }

    fn sync(&mut self, topic: &SourceTopic) -> MirrorOutcome {
        let topics = vec![topic.clone()];
        self.change(MirrorChange::SyncTopics { mirror: mirror(), topics, dry_run: false }).unwrap()
    }

    fn update(&mut self, update: MirrorUpdate) -> Result<MirrorOutcome, ApiError> {
        self.change(MirrorChange::Update { name: "old".to_owned(), update: Box::new(update) })
    }

    fn promote(&mut self) {
        let name = "old".to_owned();
        self.change(MirrorChange::BeginPromotion { name, topics: [ORDERS].into(), is_whole: true })
            .unwrap();
        self.change(MirrorChange::EndPromotion(vec![ORDERS])).unwrap();
    }

    fn epoch(&self) -> LeaderEpoch {
        self.image.partition("orders", 0).unwrap().leader_epoch
    }
}

#[test]
fn only_its_own_steps_move_an_adoption_on() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    let copy = MirroredTopic::clone(cluster.image.mirrored_topic(ORDERS).unwrap());
    let promoted = MirroredTopic { state: TopicState::Promoted, ..copy.clone() };
    let range = crate::TieredRange { start: Offset(0), end: Offset(9) };
    let tiered = MetadataRecord::TieredRange { topic_id: ORDERS, partition: 0, range };
    cluster.apply(&[promoted.into(), tiered]);
    let forks = vec![Fork { common_end: Offset(5), settled_end: Offset(3), ..Fork::default() }];
    let adoption = Some(Adoption { forks, source_partitions: 1, ..Adoption::default() });
    let topic = Arc::new(MirroredTopic { adoption, ..copy });
    let begin = MirrorChange::Adopt { topic, step: AdoptionStep::Begin };
    cluster.change(begin).unwrap();
    let next = |cluster: &Cluster, step| {
        let topic = Arc::clone(cluster.image.mirrored_topic(ORDERS).unwrap());
        MirrorChange::Adopt { topic, step }
    };

    let earlier_epoch = cluster.epoch();
    let truncate = next(&cluster, AdoptionStep::Truncate);
    cluster.change(truncate.clone()).unwrap();
    assert_eq!(cluster.image.tiered_range(ORDERS, 0).unwrap().end, Offset(3));
    cluster.update(MirrorUpdate { paused: Some(false), ..MirrorUpdate::default() }).unwrap();
    cluster.change(next(&cluster, AdoptionStep::Finish(vec![earlier_epoch]))).unwrap();
    assert!(cluster.image.fetching_mirror(ORDERS).is_none());
    cluster.change(next(&cluster, AdoptionStep::Finish(vec![cluster.epoch()]))).unwrap();
    cluster.change(truncate).unwrap();
    assert!(cluster.image.fetching_mirror(ORDERS).is_some());
}

#[test]
fn a_copy_follows_the_partitions_and_epochs_of_its_source() {
    let mut cluster = Cluster::with_mirror();
    let planned = cluster.sync(&orders()).topics.remove(0);
    assert!(planned.keeps_id && orders().is_synced(&cluster.image));
    assert_eq!(planned.replication_factor, 2);
    assert_eq!(planned.skipped_settings, ["vendor.tier"]);

    let grown = SourceTopic { epochs: vec![cluster.epoch(), LeaderEpoch(0)], ..orders() };
    assert!(!grown.is_synced(&cluster.image));
    cluster.sync(&grown);
    assert!(cluster.epoch() > grown.epochs[0]);
    assert_eq!(cluster.image.partition_count(), 2);
}

#[test]
fn a_local_setting_lasts_until_the_source_changes_that_setting() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    cluster.apply(&[MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Topic.code(),
        resource_name: "orders".to_owned(),
        name: "retention.ms".to_owned(),
        value: Some("-1".to_owned()),
    })]);
    for (source, expected) in [("5", "-1"), ("6", "6")] {
        cluster.sync(&SourceTopic { settings: settings(&[("retention.ms", source)]), ..orders() });
        assert_eq!(cluster.image.topic_config("orders")["retention.ms"], expected);
    }
}

#[test]
fn a_topic_is_not_copied_without_its_retention() {
    let mut cluster = Cluster::with_mirror();
    let topic = SourceTopic { settings: settings(&[("retention.ms", "long")]), ..orders() };
    assert!(cluster.sync(&topic).skipped[0].is_error);
    assert_eq!(cluster.image.topic_count(), 0);
}

#[test]
fn the_id_of_a_deleted_topic_is_not_used_again() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    cluster.apply(&[MetadataRecord::RemoveTopic { topic_id: ORDERS }]);
    assert!(!cluster.sync(&orders()).topics[0].keeps_id);
    let entries: Vec<_> = cluster.image.topics_of_mirror("old").collect();
    assert!(matches!(entries[..], [it] if it.id != ORDERS && it.source_id == ORDERS));
}

#[test]
fn resuming_restarts_a_stopped_topic() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    let reason = "truncated".to_owned();
    cluster.change(MirrorChange::StopTopic { topic_id: ORDERS, reason }).unwrap();
    assert!(cluster.image.fetching_mirror(ORDERS).is_none());
    cluster.update(MirrorUpdate { paused: Some(false), ..MirrorUpdate::default() }).unwrap();
    assert!(cluster.image.fetching_mirror(ORDERS).is_some());
}

#[test]
fn a_promotion_fences_the_fetcher_and_keeps_its_first_cut_over() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    let begin = |topics: &[TopicId]| MirrorChange::BeginPromotion {
        name: "old".to_owned(),
        topics: topics.iter().copied().collect(),
        is_whole: true,
    };
    assert!(cluster.change(begin(&[])).is_err(), "a topic would be left behind");
    let before = cluster.epoch();
    cluster.change(begin(&[ORDERS])).unwrap();
    assert!(cluster.epoch() > before && cluster.image.fetching_mirror(ORDERS).is_none());
    assert!(cluster.change(MirrorChange::Remove("old".to_owned())).is_err());

    let aborted = vec![AbortedTransaction { partition: 0, producer_id: 3, first_offset: 8 }];
    let first = CutOver { end_offsets: vec![9], aborted };
    for cut_over in [first.clone(), CutOver::default()] {
        cluster.change(MirrorChange::RecordCutOvers([(ORDERS, cut_over)].into())).unwrap();
    }
    assert_eq!(cluster.image.mirrored_topic(ORDERS).unwrap().cut_over, Some(first));
    cluster.change(MirrorChange::EndPromotion(vec![ORDERS])).unwrap();
    assert!(cluster.image.mirrored_topic(ORDERS).is_none());

    cluster.sync(&SourceTopic { name: "late".into(), ..orders() });
    cluster.change(MirrorChange::Remove("old".to_owned())).unwrap();
    assert_eq!(cluster.image.topic_count(), 1);
}

fn acl(user: &str) -> Acl {
    Acl {
        kind: ResourceKind::Topic,
        name: "orders".to_owned(),
        pattern: PatternType::Literal,
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

#[test]
fn a_later_mirror_revokes_the_acls_of_a_rehearsal_but_not_of_a_moved_topic() {
    for is_rehearsal in [true, false] {
        let mut cluster = Cluster::with_mirror();
        cluster.sync(&orders());
        let acls = [acl("early"), acl("late")].into();
        cluster.change(MirrorChange::SyncAcls { mirror: mirror(), acls }).unwrap();
        cluster.promote();
        cluster.change(MirrorChange::Remove("old".to_owned())).unwrap();
        if is_rehearsal {
            cluster.apply(&[MetadataRecord::RemoveTopic { topic_id: ORDERS }]);
        }
        let second = Arc::new(Mirror { id: Uuid::from_u64_pair(7, 8), ..Mirror::clone(&mirror()) });
        cluster.change(MirrorChange::Create(Arc::clone(&second))).unwrap();
        for source in [[acl("late")].into(), BTreeSet::new()] {
            let sync = MirrorChange::SyncAcls { mirror: Arc::clone(&second), acls: source.clone() };
            cluster.change(sync).unwrap();
            let count = cluster.image.acls().count();
            assert_eq!(count, if is_rehearsal { source.len() } else { 2 });
            let comparison = AclComparison::of(&cluster.image, &second, &source);
            assert!(comparison.is_synced());
            assert_eq!(comparison.only_here.len(), count - source.len());
        }
    }
}

#[test]
fn lost_tombstones_are_accepted_only_by_name() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    let reason = "the source may have removed tombstones".to_owned();
    cluster.change(MirrorChange::StopTopic { topic_id: ORDERS, reason }).unwrap();
    let resume = MirrorUpdate { paused: Some(false), ..MirrorUpdate::default() };
    cluster.update(resume.clone()).unwrap();
    assert!(cluster.image.fetching_mirror(ORDERS).is_none());
    cluster.update(MirrorUpdate { resumed_topics: vec!["orders".to_owned()], ..resume }).unwrap();
    assert!(cluster.image.fetching_mirror(ORDERS).is_some());
}

#[test]
fn a_copy_applies_the_retention_of_its_source_only_once_it_is_promoted() {
    let mut cluster = Cluster::with_mirror();
    cluster.sync(&orders());
    assert_eq!(cluster.image.applied_retention(ORDERS, "retention.ms", 5), -1);
    cluster.promote();
    assert_eq!(cluster.image.applied_retention(ORDERS, "retention.ms", 5), 5);
}

#[test]
fn only_copied_acls_are_deleted_with_those_of_the_source() {
    let mut cluster = Cluster::with_mirror();
    let id = Uuid::from_u128(99);
    cluster.apply(&[MetadataRecord::Acl { id, acl: Arc::new(acl("local")) }]);
    for (users, count) in [(&["local", "copied"][..], 2), (&[], 1)] {
        let acls = users.iter().map(|user| acl(user)).collect();
        cluster.change(MirrorChange::SyncAcls { mirror: mirror(), acls }).unwrap();
        assert_eq!(cluster.image.acls().count(), count);
        assert!(cluster.image.acls().contains(id));
    }
}

#[test]
fn a_stored_password_is_neither_printed_nor_sent_to_another_address() {
    let mut cluster = Cluster::with_mirror();
    assert!(!format!("{:?}", cluster.image.to_records()).contains("hunter2"));
    let from = Some("localhost:9092".to_owned());
    assert!(cluster.update(MirrorUpdate { from, ..MirrorUpdate::default() }).is_err());
}

/// The recovery of `orders` from the point `sequence`, with one partition on `replicas`.
fn recovery(sequence: u64, replicas: &[i32]) -> MirrorChange {
    let point = ReportedPoint { sequence, time_ms: 5, timeline: 1 };
    let partition =
        SavedPartition { replicas: ids(replicas), leader_epoch: LeaderEpoch(4), end: Offset(9) };
    let topic = SavedTopic {
        name: "orders".into(),
        id: ORDERS,
        source: BackupSource { topic: "orders".to_owned(), point, bytes: 7 },
        settings: settings(&[("retention.ms", "5")]),
        partitions: vec![partition],
    };
    MirrorChange::BeginRecovery { topic: Box::new(topic), dry_run: false }
}

#[test]
fn a_recovered_topic_is_hidden_until_its_current_leaders_have_finished() {
    let mut cluster = Cluster::with_mirror();
    cluster.change(recovery(3, &[2, 1])).unwrap();
    let topic_id = cluster.image.topic("orders").unwrap().id;
    assert_eq!(cluster.image.partition("orders", 0).unwrap().replicas, ids(&[2, 1]));
    let epoch = cluster.epoch();
    let finish = |epoch| MirrorChange::FinishRecovery { topic_id, epochs: vec![epoch] };
    cluster.change(finish(LeaderEpoch(epoch.0 - 1))).unwrap();
    assert!(cluster.image.is_being_recovered(topic_id));
    cluster.change(finish(epoch)).unwrap();
    assert!(!cluster.image.is_being_recovered(topic_id) && cluster.epoch() > epoch);

    let finished = cluster.image.clone();
    cluster.change(recovery(3, &[2, 1])).unwrap();
    cluster.change(recovery(4, &[2, 1])).unwrap_err();
    cluster.change(MirrorChange::CancelRecovery("orders".to_owned())).unwrap_err();
    assert_eq!(cluster.image, finished);
}

#[test]
fn a_recovery_uses_the_remaining_brokers_and_can_be_cancelled() {
    let mut cluster = Cluster::with_mirror();
    let empty = cluster.image.clone();
    assert_eq!(cluster.change(recovery(3, &[1, 7, 8])).unwrap().topics[0].replication_factor, 2);
    let running = cluster.image.clone();
    cluster.change(MirrorChange::CancelRecovery("orders".to_owned())).unwrap();
    let image = &cluster.image;
    assert_eq!(image.topics_being_recovered().count(), 0);
    assert!(image.may_have_deleted("orders", &running) && image.may_have_deleted("other", &empty));
    assert!(!image.may_have_deleted("other", &running) && !image.may_have_deleted("orders", image));
}
