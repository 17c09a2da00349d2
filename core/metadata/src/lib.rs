//! The controller: metadata records, the metadata image, replica placement and limits.
//!
//! [`MetadataRecord`] is the persisted form; [`MetadataImage::apply`] is the only code that turns
//! records into state, both live and on replay. Requests are validated against an image, and the
//! resulting decision is a list of records.

pub mod acl;
mod alter_configs;
mod api_error;
mod apply;
mod assignment;
mod balancer;
mod brokers;
mod bucket_use;
mod bucket_writer;
mod candidates;
mod cluster_defaults;
mod codec;
mod copied_dirs;
mod cordon;
mod create_partitions;
mod create_topics;
mod damage;
mod decision;
mod delete_topics;
mod disk_pressure;
mod elr;
mod entry;
mod image;
mod import;
mod internal_topics;
mod invariants;
mod leaders;
mod level;
mod lineage;
mod log_bound;
mod log_extent;
mod loss;
mod loss_rules;
mod merge;
mod migration;
mod min_isr;
pub mod mirror;
mod names;
mod nodes;
mod partition_ref;
mod pipeline;
mod placement;
mod producer_ids;
pub mod quota;
mod reassignment;
mod receipt;
mod record;
mod record_codec;
mod recovery;
pub mod reports;
mod restored;
mod rules;
mod saved_topics;
mod scram;
mod settings;
mod shared_map;
mod snapshot;
mod successor;
mod takeover;
mod tiered;
mod timeline;
mod unclean;
mod update_features;
mod view;

pub use alter_configs::{
    ConfigAlteration, ConfigOperation, ResourceAlteration, SESSION_SECRET, alter_configs,
    altered_settings, read_incremental, read_replace,
};
pub use api_error::ApiError;
pub use apply::{ApplyError, ImageDelta};
pub use balancer::{
    BalancerChange, COMMAND_RATE, MoveMark, MoveReason, PartitionVersion, apply_balancer_changes,
    initial_balancer_mode,
};
pub use brokers::{
    DirectoryAssignment, PRODUCER_ID_BLOCK, allocate_producer_ids, assign_directories,
    log_dirs_failed, register_broker, resign_in_dirs, resign_user_topics_in_dirs,
    unregister_broker,
};
pub use bucket_use::BucketUse;
pub use bucket_writer::{
    Announcement, BucketFence, BucketTakeover, BucketWriter, CommitId, WriterChange,
};
pub use codec::{CodecError, Writer};
pub use copied_dirs::skip_leader_epochs;
pub use cordon::{CORDONED_LOG_DIRS, cordons_all};
pub use create_partitions::create_partitions;
pub use create_topics::{create_topics, too_many_partitions};
pub use damage::{DamageMark, mark_damaged_replicas};
pub use decision::{Decision, DecisionContext, MAX_PARTITIONS_PER_REQUEST};
pub use delete_topics::{delete_topics, deletion_disabled};
pub use disk_pressure::{DiskPressure, cancel_copies, report_disk_pressure};
pub use entry::{
    EntryError, LogEntry, Membership, SnapshotContent, decode_entry, decode_snapshot, encode_entry,
    encode_snapshot,
};
pub use image::{
    BrokerImage, ConfigResource, MetadataImage, PartitionImage, QuotaEntity, Quotas, ResourceType,
    TopicImage,
};
pub use import::{ImportedTopic, MetadataImport, import_metadata};
pub use internal_topics::grow_internal_topic;
pub use leaders::{
    Handover, IsrChange, alter_isr, controlled_shutdown, elect_preferred_leaders, fence_brokers,
    hand_over,
};
pub use level::{METADATA_LEVEL_FEATURE, MetadataLevel, finish_forming, upgrade_level};
pub use lineage::Lineage;
pub use log_bound::{BoundReport, BoundRequest, LogBound, record_log_bounds};
pub use log_extent::{EpochRange, EpochStart, LogExtent};
pub use loss::{KnownPartitions, LogCondition, LossReport, register_with_losses};
pub use merge::{PendingMerge, end_merges};
pub use migration::raise_to_floor;
pub use min_isr::{DEFAULT_MIN_ISR, SAFE_REPLICAS, update_min_isr};
pub use names::{
    CLUSTER_METADATA, CONNECT_CONFIGS, CONSUMER_OFFSETS, INTERNAL_TOPICS, InternalTopic,
    InvalidTopicName, SCHEMAS, SERVICE_TOPICS, SHARE_GROUP_STATE, TRANSACTION_STATE,
    is_internal_topic, is_own_registry, validate_topic_name,
};
pub use nodes::NodeDirectory;
pub use pipeline::{Pipeline, PipelineOutput};
pub use placement::RandomSource;
pub use producer_ids::{replace_ids_after_election, skip_past_producer_ids};
pub use reassignment::{PartitionAlteration, PartitionOperation, alter_partitions};
pub use receipt::Receipt;
pub use record::{
    BrokerEndpoint, BrokerRegistrationChangeRecord, ClientQuotaRecord, ConfigRecord, IsrExit,
    MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, Suspect,
    TopicRecord,
};
pub use record_codec::{decode_records, encode_records};
pub use recovery::{
    AbsentReplica, LogReport, ReplicaRecovery, ReplicaReport, ReportRequest, recover_replicas,
};
pub use restored::{ABANDONED_TIMELINES_TAG, MetadataRestore};
pub use rules::{ConfigRules, TopicDefaults};
pub use saved_topics::{BACKUP_EXCLUDE, excludes_from_backup};
pub use scram::{ScramChange, ScramUser, StoredCredential, alter_scram, bootstrap_scram};
pub use successor::{raise_leader_epoch, skip_producer_ids};
pub use takeover::{KafkaCluster, KafkaPartition, KafkaTopic, take_over};
pub use tiered::{TieredChange, TieredRange, change_tiered_ranges};
pub use timeline::Timeline;
pub use update_features::{Feature, FeatureUpdate, FeatureUpdates, UpgradeType, update_features};
pub use view::{OPERATIONS_OMITTED, PartitionView};

#[cfg(test)]
mod golden_tests;
#[cfg(test)]
#[path = "replay_tests.rs"]
mod replay_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
#[path = "topics_tests.rs"]
mod topics_tests;
