//! Tests of the resolution and validation of group settings.

use super::*;

fn overrides(text: &str) -> Overrides {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[test]
fn only_explicit_numbers_are_reported() {
    let key = "consumer.heartbeat.interval.ms";
    assert_eq!(group_number(&Settings::defaults(), &overrides(""), key), None);
    let broker = Settings::with([("group.consumer.heartbeat.interval.ms", "200")]).unwrap();
    for (own, expected) in [("6000", 6000), ("1", 5000), ("99999", 15000), ("soon", 200)] {
        let group = overrides(&format!("{key}={own}"));
        assert_eq!(group_number(&broker, &group, key), Some(expected), "{own}");
    }
}

#[test]
fn a_share_group_inherits_what_it_does_not_set() {
    let broker = Settings::with([("group.share.delivery.count.limit", "3")]).unwrap();
    let group = overrides(
        "share.auto.offset.reset=by_duration:PT1M share.record.lock.duration.ms=43200000 \
         ottla.share.backoff.ms=1000000 errors.deadletterqueue.topic.name=dlq.jobs",
    );
    validate_group(&broker, &group).unwrap();
    let expected = ShareConfig {
        offset_reset: ShareOffsetReset::ByDuration(60_000),
        lock_duration_ms: 43_200_000,
        delivery_count_limit: 3,
        max_record_locks: 2000,
        renew_enable: true,
        backoff_ms: 1_000_000,
        backoff_max_ms: 1_000_000,
        dead_letter_topic: Some("dlq.jobs".to_owned()),
        ..ShareConfig::default()
    };
    assert_eq!(ShareConfig::of(&broker, &group), expected);
}

#[test]
fn invalid_overrides_name_their_cause() {
    let broker = Settings::with([("group.share.session.timeout.ms", "6000")]).unwrap();
    for (group, cause) in [
        ("nothing=1", "nothing"),
        ("share.auto.offset.reset=by_duration:Pizza", "PnDT"),
        ("share.auto.offset.reset=by_duration:PT-1S", "PnDT"),
        ("share.record.lock.duration.ms=2000", "group.share.min.record.lock.duration.ms"),
        ("streams.num.standby.replicas=3", "group.streams.max.standby.replicas"),
        ("share.heartbeat.interval.ms=6000", "shorter than share.session.timeout.ms"),
        ("errors.deadletterqueue.topic.name=jobs", "'dlq.'"),
        ("errors.deadletterqueue.topic.name=__consumer_offsets", "internal"),
    ] {
        let error = validate_group(&broker, &overrides(group)).unwrap_err().to_string();
        assert!(error.contains(cause), "{group}: {error}");
    }
}

#[test]
fn retention_waits_for_queues_unless_it_is_short_or_the_topics_own() {
    let waits = |broker: &[(&str, &str)], topic: &[(&str, &str)]| {
        let settings = Settings::with(broker.iter().copied()).unwrap();
        let own = topic.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        max_expired_bytes(&settings, &own, &crate::topic::topic_config(&settings, &own)).is_some()
    };
    assert!(waits(&[], &[]));
    assert!(waits(&[("log.retention.hours", "168")], &[]), "as in Kafka's example files");
    assert!(waits(&[("log.retention.hours", "336")], &[]));
    assert!(!waits(&[("log.retention.hours", "24")], &[]));
    assert!(!waits(&[], &[("retention.ms", "604800000")]));
    assert!(!waits(&[], &[("retention.ms", "1000"), (MAX_EXPIRED_BYTES, "1")]));
}

#[test]
fn an_inherited_default_retention_still_waits_as_an_override() {
    let broker = [("log.retention.hours", "1"), (MAX_EXPIRED_BYTES, "500")];
    let settings = Settings::with(broker).unwrap();
    let mut copied = Overrides::from([("retention.ms".to_owned(), "604800000".to_owned())]);
    keep_retention_waiting(&mut copied);
    let topic = crate::topic::topic_config(&settings, &copied);
    assert_eq!(max_expired_bytes(&settings, &copied, &topic), Some(500));
}

#[test]
fn only_a_dead_letter_topic_that_asks_for_it_is_limited_without_a_retention() {
    let settings = Settings::defaults();
    let limit = |topic: &[(&str, &str)]| {
        let own = topic.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        max_letter_bytes(&settings, &own, &crate::topic::topic_config(&settings, &own))
    };
    let keys = [(DEAD_LETTER_ENABLE, "true"), ("retention.ms", "-1"), (MAX_EXPIRED_BYTES, "-2")];
    assert_eq!(limit(&keys), Some(4 << 30));
    for pair in [[0, 1], [0, 2], [1, 2]] {
        assert_eq!(limit(&pair.map(|index| keys[index])), None);
    }
}
