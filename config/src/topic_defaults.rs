//! The values that topics inherit from a broker. A restore point saves them, because the broker
//! that gets the topics back may have other ones.

use std::collections::BTreeMap;

use crate::group::keep_retention_waiting;
use crate::settings::Settings;
use crate::table;
use crate::topic::inherited_text;

/// The keys whose cluster-wide defaults the metadata decides, by rules of their own.
pub(crate) const STORED_IN_METADATA: [&str; 2] =
    ["min.insync.replicas", "unclean.leader.election.enable"];

/// The value of each inheritable topic key for a topic without overrides.
#[must_use]
pub fn topic_defaults(settings: &Settings) -> BTreeMap<String, String> {
    let inheritable = table::topic_definitions().iter().filter(|it| !it.synonyms.is_empty());
    let values = inheritable.filter_map(|definition| {
        let valid = inherited_text(settings, definition);
        Some((definition.name.to_owned(), valid.as_deref().or(definition.default)?.to_owned()))
    });
    values.collect()
}

/// Those of the `saved` [`topic_defaults`] that a topic would not inherit under `settings`.
#[must_use]
pub fn differing_topic_defaults(
    settings: &Settings,
    saved: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut kept = differing(settings, saved);
    keep_retention_waiting(&mut kept);
    kept
}

fn differing(settings: &Settings, saved: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let differing = topic_defaults(settings).into_iter().filter_map(|(key, own)| {
        let definition = table::topic(&key)?;
        let text = saved.get(&key)?;
        (definition.parse(text).ok()? != definition.parse(&own).ok()?).then(|| (key, text.clone()))
    });
    differing.collect()
}

/// Those of the `saved` [`topic_defaults`] that become overrides of the topics when a restored
/// broker starts with `settings`.
#[must_use]
pub fn restored_topic_defaults(
    settings: &Settings,
    saved: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut kept = differing(settings, saved);
    kept.retain(|key, text| {
        !STORED_IN_METADATA.contains(&key.as_str()) && !raises_retention(settings, key, text)
    });
    keep_retention_waiting(&mut kept);
    kept
}

/// Whether `settings` explicitly retain more than `saved`. That is how an operator keeps records
/// that have expired since the restore point.
fn raises_retention(settings: &Settings, key: &str, saved: &str) -> bool {
    // A negative number means no limit.
    let limit = |text: &str| text.trim().parse().unwrap_or(u64::MAX);
    let own = table::topic(key).and_then(|definition| inherited_text(settings, definition));
    matches!(key, "retention.ms" | "retention.bytes")
        && own.is_some_and(|text| limit(&text) > limit(saved))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(original: &[(&str, &str)], own: &[(&str, &str)]) -> Vec<String> {
        let saved = topic_defaults(&Settings::with(original.iter().copied()).unwrap());
        let kept = restored_topic_defaults(&Settings::with(own.iter().copied()).unwrap(), &saved);
        kept.iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    #[test]
    fn only_differing_values_become_overrides() {
        let hour = [("log.retention.hours", "1")];
        assert!(restored(&hour, &[("log.retention.minutes", "60")]).is_empty());
        assert_eq!(restored(&hour, &[]), ["retention.ms=3600000"]);
        assert_eq!(restored(&[], &[("log.cleanup.policy", "compact")]), ["cleanup.policy=delete"]);
    }

    #[test]
    fn a_restored_default_retention_still_waits_for_queues() {
        let kept = restored(&[], &[("log.retention.hours", "72")]);
        assert_eq!(kept, ["ottla.queue.max.expired.bytes=-2", "retention.ms=604800000"]);
    }

    #[test]
    fn a_restored_broker_may_raise_the_retention_but_not_lower_it() {
        let hour = [("log.retention.hours", "1")];
        let for_ever = [("log.retention.ms", "-1")];
        assert!(restored(&hour, &for_ever).is_empty());
        assert_eq!(restored(&for_ever, &hour), ["retention.ms=-1"]);
    }
}
