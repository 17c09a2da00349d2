//! Typed settings under Kafka's property names.
//!
//! [`definitions`] is the table of all keys, [`Settings`] holds a broker's effective settings, and
//! [`topic_config`] resolves those of a topic. In rising precedence, the layers are: defaults,
//! property file, environment, dynamic settings, `--override`.

mod cluster_defaults;
mod definition;
mod error;
mod files;
mod group;
mod layers;
mod listener;
mod load;
mod log_level;
mod offset_reset;
mod placeholder;
#[cfg(test)]
mod provider_tests;
mod schema_rules;
mod settings;
#[doc(hidden)]
pub mod spelling;
mod stored;
mod table;
mod text;
mod tiering;
mod topic;
mod topic_defaults;
mod value;
mod values;

#[doc(hidden)]
pub use cluster_defaults::{ClusterDefaults, declared_defaults};
pub use definition::{
    Definition, Importance, Kind, MayBeEmpty, Rule, Scope, Standing, Synonym, Update,
};
pub use error::SettingError;
#[doc(hidden)]
pub use error::{shown_value, without_credentials};
pub use files::{
    line_of, read_client_properties, read_properties, read_properties_as_utf8, read_text,
};
#[doc(hidden)]
pub use group::{
    DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, DEFAULT_RETENTION_MS, MAX_EXPIRED_BYTES, ShareConfig,
    accepts_dead_letters, copies_to_dead_letters, dead_letter_topic, delays_delivery, group_list,
    group_number, honours_delays, is_queue, is_queue_extension, keep_retention_waiting,
    max_expired_bytes, max_letter_bytes, redrive_group, redriven_group, validate_group,
};
pub use listener::{Listener, ProtocolMap, SecurityProtocol};
pub use load::providers::resolve_client_property;
pub use load::{
    Beside, LoadError, Loaded, Notice, Sources, SystemProperty, closest, jaas_file,
    meant_broker_key, system_properties,
};
#[doc(hidden)]
pub use load::{dotted, edits_within, is_ottla_image};
pub use log_level::{log_filter, log_level};
#[doc(hidden)]
pub use offset_reset::{ShareOffsetReset, iso_duration_ms};
#[doc(hidden)]
pub use schema_rules::{SchemaRule, SchemaRules, SubjectStrategy};
#[doc(hidden)]
pub use settings::RemoteUrl;
pub use settings::{
    AuthorizerSettings, QuorumSettings, Settings, Voter, ZooKeeperSettings, definition_of,
};
#[doc(hidden)]
pub use stored::{Holder, Remark, UNCLEAN_ELECTION, check_change, stored_items};
pub use table::{broker, definitions, lookup, resource_definitions, topic, topic_definitions};
pub use text::utf8_reader;
#[doc(hidden)]
pub use tiering::{TieringConfig, validate_tiered_topic, validate_tiering};
pub use topic::{
    CleanupPolicy, CompressionType, TimestampType, TopicConfig, topic_config, validate_topic,
};
#[doc(hidden)]
pub use topic::{FSYNC_ENABLE, inherited_value, is_fsync_enabled};
#[doc(hidden)]
pub use topic_defaults::{differing_topic_defaults, restored_topic_defaults, topic_defaults};
pub use value::Value;
#[doc(hidden)]
pub use values::FromValue;
pub use values::{Given, Layer, Values};
