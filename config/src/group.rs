//! A group's effective settings: its overrides, then the broker's `group.<name>`, then the
//! defaults. Also the topic settings that concern share groups.

use std::collections::BTreeMap;

use crate::definition::Scope;
use crate::error::SettingError;
use crate::offset_reset::ShareOffsetReset;
use crate::settings::Settings;
use crate::stored::Holder;
use crate::table::lookup;
use crate::topic::{TopicConfig, read};

type Overrides = BTreeMap<String, String>;

/// The group key that names the dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The topic key that lets groups write dead letters to the topic.
pub const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The topic key that limits the records which queues keep beyond the retention.
pub const MAX_EXPIRED_BYTES: &str = "ottla.queue.max.expired.bytes";
/// The value with which a topic takes that limit from its broker.
const AS_ON_BROKER: i64 = -2;
/// The default of `retention.ms`. No shorter retention waits for queues.
pub const DEFAULT_RETENTION_MS: i64 = 7 * 86_400_000;
const RETENTION_MS: &str = "retention.ms";
const DELAYED_DELIVERY: &str = "ottla.delayed.delivery.enable";
/// What the keys of Ottla's own group settings start with.
const OWN_PREFIX: &str = "ottla.share.";

/// The effective delivery settings of one share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    /// `share.auto.offset.reset`
    pub offset_reset: ShareOffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`
    pub renew_enable: bool,
    /// `share.record.lock.duration.ms`
    pub lock_duration_ms: i32,
    /// `share.delivery.count.limit`
    pub delivery_count_limit: i32,
    /// `share.partition.max.record.locks`
    pub max_record_locks: i32,
    /// `ottla.share.backoff.ms`; 0 redelivers at once.
    pub backoff_ms: i32,
    /// `ottla.share.backoff.max.ms`, but at least `backoff_ms`.
    pub backoff_max_ms: i32,
    /// `ottla.share.key.order.enable`
    pub order_by_key: bool,
    /// The broker's `ottla.share.partition.max.delayed.records`.
    pub max_delayed_records: i32,
    /// `errors.deadletterqueue.topic.name`, unless it is empty.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`
    pub dead_letter_copy: bool,
}

impl ShareConfig {
    /// Resolves the settings of a group with these overrides. An invalid override is ignored.
    #[must_use]
    pub fn of(settings: &Settings, overrides: &Overrides) -> Self {
        let text = |key| own(overrides, key).unwrap_or_else(|| default(key));
        let flag = |key| text(key).eq_ignore_ascii_case("true");
        let number = |key| i32::try_from(effective(settings, overrides, key)).unwrap_or(i32::MAX);
        let backoff_ms = number("ottla.share.backoff.ms");
        Self {
            offset_reset: ShareOffsetReset::parse(text("share.auto.offset.reset"))
                .unwrap_or(ShareOffsetReset::Latest),
            read_committed: text("share.isolation.level") == "read_committed",
            renew_enable: flag("share.renew.acknowledge.enable"),
            lock_duration_ms: number("share.record.lock.duration.ms"),
            delivery_count_limit: number("share.delivery.count.limit"),
            max_record_locks: number("share.partition.max.record.locks"),
            backoff_ms,
            backoff_max_ms: number("ottla.share.backoff.max.ms").max(backoff_ms),
            order_by_key: flag("ottla.share.key.order.enable"),
            max_delayed_records: settings.ottla_share_partition_max_delayed_records,
            dead_letter_topic: dead_letter_topic(overrides).map(str::to_owned),
            dead_letter_copy: copies_to_dead_letters(overrides),
        }
    }
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self::of(&Settings::defaults(), &Overrides::new())
    }
}

/// The value that was set explicitly for a numeric key such as `share.session.timeout.ms`: by the
/// group, or else by the broker. The group's is clamped, because the bounds may have changed.
#[must_use]
pub fn group_number(settings: &Settings, overrides: &Overrides, key: &str) -> Option<i64> {
    let Some(number) = own(overrides, key).and_then(|text| text.parse::<i64>().ok()) else {
        return settings.values().given(&format!("group.{key}"))?.0.trim().parse().ok();
    };
    let number = bound(settings, key, "min").map_or(number, |min| number.max(min.value));
    Some(bound(settings, key, "max").map_or(number, |max| number.min(max.value)))
}

/// Like [`group_number`], for a list. It is empty unless it is set.
#[must_use]
pub fn group_list(settings: &Settings, overrides: &Overrides, key: &str) -> Vec<String> {
    let text = own(overrides, key).or_else(|| settings.get(&format!("group.{key}")));
    let items = text.unwrap_or_default().split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn effective(settings: &Settings, overrides: &Overrides, key: &str) -> i64 {
    group_number(settings, overrides, key).or_else(|| default(key).parse().ok()).unwrap_or(0)
}

/// The group's own value, if it is valid.
fn own<'a>(overrides: &'a Overrides, key: &str) -> Option<&'a str> {
    let text = overrides.get(key)?;
    lookup(Scope::Group, key)?.parse(text).is_ok().then(|| text.trim())
}

fn default(key: &str) -> &'static str {
    lookup(Scope::Group, key).and_then(|it| it.default).unwrap_or_default()
}

/// A broker setting that limits a group key.
struct Bound {
    key: String,
    value: i64,
}

/// The limit of `key` on one `side`, `min` or `max`.
fn bound(settings: &Settings, key: &str, side: &str) -> Option<Bound> {
    let (kind, rest) = key.split_once('.')?;
    let key = format!("group.{kind}.{side}.{}", rest.trim_start_matches("num."));
    Some(Bound { value: settings.get(&key)?.trim().parse().ok()?, key })
}

/// Validates a group's proposed overrides, like Kafka's `GroupConfig.validate`.
///
/// # Errors
/// [`SettingError`] for an unknown key, or a value that is invalid or that the broker rules out.
pub fn validate_group(settings: &Settings, overrides: &Overrides) -> Result<(), SettingError> {
    for (key, text) in overrides {
        let unknown = || SettingError::Unknown { scope: "group", key: key.clone() };
        lookup(Scope::Group, key).ok_or_else(unknown)?.parse(text)?;
    }
    for (key, text) in overrides {
        let reason = if key == DEAD_LETTER_TOPIC {
            dead_letter_conflict(settings, text.trim())
        } else {
            bound_conflict(settings, key, text)
                .or_else(|| timing_conflict(settings, overrides, key))
        };
        if let Some(reason) = reason {
            return Err(SettingError::conflict(key, text, reason));
        }
    }
    Ok(())
}

fn bound_conflict(settings: &Settings, key: &str, text: &str) -> Option<String> {
    let number: i64 = text.trim().parse().ok()?;
    let (min, max) = (bound(settings, key, "min"), bound(settings, key, "max"));
    let is_within = min.as_ref().is_none_or(|it| number >= it.value)
        && max.as_ref().is_none_or(|it| number <= it.value);
    let limits = min.iter().chain(&max).map(|it| format!("{}={}", it.key, it.value));
    let limits = Vec::from_iter(limits).join(", ");
    (!is_within).then(|| format!("{key} is outside the limits that the broker has: {limits}"))
}

/// Only an explicit heartbeat interval can conflict: otherwise the coordinator chooses one.
fn timing_conflict(settings: &Settings, overrides: &Overrides, key: &str) -> Option<String> {
    let names = [".heartbeat.interval.ms", ".session.timeout.ms"];
    let kind = names.iter().find_map(|name| key.strip_suffix(name))?;
    let [heartbeat, session] = names.map(|name| format!("{kind}{name}"));
    (group_number(settings, overrides, &heartbeat)? >= effective(settings, overrides, &session))
        .then(|| format!("{heartbeat} must be shorter than {session}"))
}

fn dead_letter_conflict(settings: &Settings, topic: &str) -> Option<String> {
    let prefix = &settings.errors_deadletterqueue_topic_name_prefix;
    if topic.starts_with("__") {
        return Some(format!("{DEAD_LETTER_TOPIC} cannot start with __, like internal topics"));
    }
    (!topic.is_empty() && !topic.starts_with(prefix)).then(|| {
        format!("{DEAD_LETTER_TOPIC} must start with '{prefix}' ({DEAD_LETTER_TOPIC}.prefix)")
    })
}

/// Whether a share group with these overrides is a queue: it has a dead-letter topic or one of
/// Ottla's own settings. Any other keeps Kafka's behaviour, which its client expects.
#[must_use]
pub fn is_queue(group: &Overrides) -> bool {
    dead_letter_topic(group).is_some() || group.keys().any(|key| key.starts_with(OWN_PREFIX))
}

/// The dead-letter topic of a group with these overrides.
#[must_use]
pub fn dead_letter_topic(group: &Overrides) -> Option<&str> {
    own(group, DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())
}

/// Whether the dead letters of a group with these overrides have their record's key and value.
#[must_use]
pub fn copies_to_dead_letters(group: &Overrides) -> bool {
    let value = own(group, "errors.deadletterqueue.copy.record.enable");
    value.is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

const REDRIVE_SUFFIX: &str = ".redrive";

/// The consumer group whose offsets record how far the dead letters of `group` were redriven.
#[must_use]
pub fn redrive_group(group: &str) -> String {
    format!("{group}{REDRIVE_SUFFIX}")
}

/// The group whose [`redrive_group`] is `name`, if it is one. A redrive also has that name as its
/// transactional id.
#[must_use]
pub fn redriven_group(name: &str) -> Option<&str> {
    name.strip_suffix(REDRIVE_SUFFIX)
}

/// Whether every share group treats a topic with these overrides as a queue does.
#[must_use]
pub fn delays_delivery(topic: &Overrides) -> bool {
    Holder::Topic.is_on(topic, DELAYED_DELIVERY)
}

/// Whether a share group holds back a topic's records until the time in their header.
#[must_use]
pub fn honours_delays(group: &Overrides, topic: &Overrides) -> bool {
    Holder::Topic.value(topic, DELAYED_DELIVERY).unwrap_or_else(|| is_queue(group))
}

/// The value of [`MAX_EXPIRED_BYTES`], if the retention of a topic with these overrides waits for
/// queues. It does unless somebody has set a limit: a shorter retention than the default, or one on
/// the topic itself without [`MAX_EXPIRED_BYTES`] beside it. Whoever lengthens the retention of a
/// whole broker wants to keep more, not less.
#[must_use]
pub fn max_expired_bytes(
    settings: &Settings,
    overrides: &Overrides,
    topic: &TopicConfig,
) -> Option<u64> {
    let waits = topic.cleanup_policy.delete
        && topic.retention_ms >= DEFAULT_RETENTION_MS
        && (!overrides.contains_key(RETENTION_MS) || overrides.contains_key(MAX_EXPIRED_BYTES));
    waits.then(|| queue_limit(settings, overrides))
}

/// The value of [`MAX_EXPIRED_BYTES`], if it limits the whole size of a partition: in a dead-letter
/// topic that has that key and no retention, as `ensure_dead_letter_topic` of our client asks.
#[must_use]
pub fn max_letter_bytes(
    settings: &Settings,
    overrides: &Overrides,
    topic: &TopicConfig,
) -> Option<u64> {
    let is_limited = topic.retention_ms < 0
        && overrides.contains_key(MAX_EXPIRED_BYTES)
        && accepts_dead_letters(overrides);
    is_limited.then(|| queue_limit(settings, overrides))
}

fn queue_limit(settings: &Settings, overrides: &Overrides) -> u64 {
    let limit = match read(settings, overrides, MAX_EXPIRED_BYTES) {
        AS_ON_BROKER => read(settings, &Overrides::new(), MAX_EXPIRED_BYTES),
        limit => limit,
    };
    u64::try_from(limit).unwrap_or(u64::MAX)
}

/// Completes `inherited`, values that a topic has inherited and is to get as overrides. Its
/// retention would otherwise count as a limit that somebody has set, and delete waiting jobs.
pub fn keep_retention_waiting(inherited: &mut Overrides) {
    let retention_ms = inherited.get(RETENTION_MS).and_then(|it| it.trim().parse().ok());
    if retention_ms >= Some(DEFAULT_RETENTION_MS) {
        inherited.entry(MAX_EXPIRED_BYTES.to_owned()).or_insert_with(|| AS_ON_BROKER.to_string());
    }
}

/// Whether share groups may write dead letters to a topic with these overrides.
#[must_use]
pub fn accepts_dead_letters(topic: &Overrides) -> bool {
    Holder::Topic.is_on(topic, DEAD_LETTER_ENABLE)
}

/// Whether `key` is a setting of queues that Kafka does not know.
#[must_use]
pub fn is_queue_extension(key: &str) -> bool {
    [DELAYED_DELIVERY, MAX_EXPIRED_BYTES].contains(&key) || key.starts_with(OWN_PREFIX)
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;
